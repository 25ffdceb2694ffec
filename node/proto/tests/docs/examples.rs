//! Checks the JSON examples of the pages about the protocol against the contract.
//!
//! A line such as `// SendMessageRequest from alice` begins an example and names its type.
//! `tests/compatibility/test_protocol_page.py` sends the same examples to a node.

use carillon_proto::errors::{Reason, code_name};
use carillon_proto::json;
use prost_reflect::DynamicMessage;
use serde_json::Value;

use crate::page;

const FOLDERS: [&str; 3] = ["chat", "sdks/protocol", "reference"];

/// Returns the type and the value of each example.
fn examples(page: &str) -> Vec<(&str, Value)> {
    let mut examples = Vec::new();
    for block in page.split("```json").skip(1) {
        let (block, _) = block.split_once("```").expect("the end of the block");
        let Some(block) = block.strip_prefix("c\n// ") else {
            panic!("mark this block as jsonc, and name its type in a comment:\n{block}");
        };
        for example in block.split("\n// ") {
            let (label, text) = example.split_once('\n').expect("JSON after the comment");
            let name = label.split([' ', ',']).next().unwrap_or_default();
            let value = serde_json::from_str(text);
            let value = value.unwrap_or_else(|error| panic!("{error}:\n{example}"));
            examples.push((name, value));
        }
    }
    examples
}

/// Parsers also accept names in camel case, numbers in strings and default values. An example must
/// have none of these, so it has to equal what a node writes.
fn assert_message(name: &str, example: &Value) {
    let message = DynamicMessage::deserialize(json::descriptor(name), example);
    let message = message.unwrap_or_else(|error| panic!("no {name}: {error}: {example}"));
    let written = json::write(&message).expect("a JSON form");
    let written: Value = serde_json::from_slice(&written).expect("valid JSON");
    assert_eq!(&written, example, "nodes write this {name} differently");
}

fn assert_error(example: &Value) {
    let name = &example["details"][0]["debug"]["reason"];
    let reason = Reason::CLIENT.iter().find(|reason| name == reason.name());
    let reason = reason.unwrap_or_else(|| panic!("unknown reason: {example}"));
    assert_eq!(example["code"], code_name(reason.code()).to_lowercase());
}

#[test]
fn examples_in_protocol_pages_match_their_types() {
    let pages = FOLDERS.map(page::read_folder).concat();
    let examples = examples(&pages);
    assert!(!examples.is_empty(), "{FOLDERS:?} have no examples");
    for (name, example) in &examples {
        match *name {
            "Error" => assert_error(example),
            _ => assert_message(name, example),
        }
    }
}
