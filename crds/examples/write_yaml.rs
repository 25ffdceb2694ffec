//! Writes the CustomResourceDefinitions beside this crate, and their reference pages to `docs/`.

use carillon_crds::reference::reference;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Cargo sets it. The binary may have been compiled in another clone.
    let here = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| "crds".to_owned());
    for crd in carillon_crds::definitions() {
        let name = crd.spec.names.kind.to_lowercase();
        for (path, text) in [
            (format!("{name}.yaml"), serde_norway::to_string(&crd)?),
            (format!("../docs/reference/{name}.md"), reference(crd)),
        ] {
            let path = format!("{here}/{path}");
            std::fs::write(&path, text)?;
            println!("wrote {path}");
        }
    }
    Ok(())
}
