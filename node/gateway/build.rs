//! Tells the gateway whether it is optimized. Cargo gives the level only to build scripts.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=OPT_LEVEL={}", std::env::var("OPT_LEVEL")?);
    Ok(())
}
