//! The pages in `docs/`.

use std::path::PathBuf;

/// If this variable is set, the tests write the pages.
const WRITE: &str = "CARILLON_WRITE_DOCS";

/// Cargo runs tests in the directory of their crate.
fn path(name: &str) -> PathBuf {
    PathBuf::from("../../docs").join(name)
}

pub fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).expect("a page of this repository")
}

/// Returns the text of all pages in a folder, without its subfolders.
pub fn read_folder(name: &str) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(path(name)).expect("a folder of this repository") {
        let file = entry.expect("the folder can be read").path();
        if file.extension().is_some_and(|extension| extension == "md") {
            text += &std::fs::read_to_string(file).expect("the page can be read");
        }
    }
    text
}

pub fn assert_current(name: &str, expected: &str) {
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(path(name), expected).expect("the page can be written");
    }
    assert!(
        read(name) == expected,
        "docs/{name} is outdated; run {WRITE}=1 cargo test -p carillon-proto --test docs"
    );
}
