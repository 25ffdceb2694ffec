//! The comments of the `.proto` files, and the reasons and limits that they name.

use std::collections::BTreeSet;

use carillon_proto::errors::Reason;
use carillon_proto::json::CONTRACT;
use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::source_code_info::Location;

use crate::page;

/// The comment before a declaration, in one line.
pub fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut locations = locations(file).iter();
    let location = locations.find(|location| location.path == path);
    let text = location.map_or("", Location::leading_comments);
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn locations(file: &FileDescriptor) -> &[Location] {
    let source = file.file_descriptor_proto().source_code_info.as_ref();
    &source.expect("the descriptors have comments").location
}

/// The words of all comments of `carillon.v1`, in their order.
fn words() -> Vec<String> {
    let mut words = Vec::new();
    for file in CONTRACT.files() {
        if file.package_name() != "carillon.v1" {
            continue;
        }
        for location in locations(&file) {
            let text = location.leading_comments();
            let parts = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            words.extend(parts.filter(|part| !part.is_empty()).map(str::to_owned));
        }
    }
    words
}

#[test]
fn limits_in_comments_are_in_limits_page() {
    let page = page::read("reference/limits.md");
    let mut missing: BTreeSet<_> = words().into_iter().collect();
    missing.retain(|word| word.ends_with("_max"));
    assert!(missing.contains("content_bytes_max"), "{missing:?}");
    missing.retain(|limit| !page.contains(&format!("`{limit}`")));
    assert!(
        missing.is_empty(),
        "add {missing:?} to the limits in docs/reference/limits.md"
    );
}

#[test]
fn reasons_in_comments_exist() {
    let words = words();
    let named = words.windows(2).filter(|pair| pair[0] == "reason");
    let mut unknown: BTreeSet<_> = named.map(|pair| pair[1].as_str()).collect();
    unknown.retain(|word| *word == word.to_uppercase());
    assert!(unknown.contains("TOO_LARGE"), "{unknown:?}");
    for reason in Reason::CLIENT {
        unknown.remove(reason.name());
    }
    let disconnects = CONTRACT.get_enum_by_name("carillon.v1.Disconnect.Reason");
    for reason in disconnects.expect("an enum of the contract").values() {
        unknown.remove(reason.name());
    }
    assert!(unknown.is_empty(), "errors.rs lacks {unknown:?}");
}
