//! libFuzzer with the target that `CARILLON_FUZZ_TARGET` names. `scripts/test/fuzz.py` runs it.
//!
//! With `CARILLON_FUZZ_EXPORT=DIRECTORY` it only writes the known inputs of all targets there.
#![no_main]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, io, process};

use carillon_fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("CARILLON_FUZZ_TARGET").unwrap_or_default();
    let target = TARGETS.iter().find(|target| target.name == name);
    target.expect("CARILLON_FUZZ_TARGET must name a target of tests/fuzz/src/lib.rs")
});

fn export(directory: &Path) -> io::Result<()> {
    for target in TARGETS {
        for (kind, inputs) in [
            ("seeds", (target.seeds)()),
            ("corpus", target.corpus()),
            ("regressions", target.regressions()),
        ] {
            let directory = directory.join(target.name).join(kind);
            fs::create_dir_all(&directory)?;
            for (number, input) in inputs.iter().enumerate() {
                fs::write(directory.join(number.to_string()), input)?;
            }
        }
    }
    Ok(())
}

libfuzzer_sys::fuzz_target!(
    init: {
        if let Some(directory) = env::var_os("CARILLON_FUZZ_EXPORT") {
            export(Path::new(&directory)).expect("a writable directory");
            process::exit(0);
        }
    },
    |input: &[u8]| {
        (TARGET.run)(input);
    }
);
