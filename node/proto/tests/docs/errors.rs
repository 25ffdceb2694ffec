//! Compares the list of errors with the tables in `docs/reference/errors.md`.

use std::fmt::Write as _;

use carillon_proto::errors::{Reason, Retry, code_name};

use crate::page;

const BEGIN: &str = "<!-- Generated from node/proto/src/errors.rs. -->\n";
const END: &str = "<!-- End of the generated part. -->\n";

fn table(reasons: &[Reason]) -> String {
    let mut table = "| code | reason | when (metadata) | retry? |\n|---|---|---|---|\n".to_owned();
    for reason in reasons {
        let (code, name) = (code_name(reason.code()), reason.name());
        let retry = match reason.retry() {
            Retry::No => "no".to_owned(),
            Retry::After(_) => "yes".to_owned(),
            Retry::Once(condition) => format!("once {condition}"),
        };
        let when = reason.when();
        writeln!(table, "| `{code}` | `{name}` | {when} | {retry} |")
            .expect("writing to a string cannot fail");
    }
    table
}

#[test]
fn tables_in_errors_page_are_current() {
    let page = page::read("reference/errors.md");
    let mut parts = page.split(BEGIN);
    let mut current = parts.next().unwrap_or_default().to_owned();
    let mut lists = [Reason::CLIENT, Reason::ADMIN].into_iter();
    for part in parts {
        let (_, rest) = part.split_once(END).expect("the end of the table");
        let reasons = lists.next().expect("two tables");
        current.extend([BEGIN, &table(reasons), END, rest]);
    }
    assert!(
        lists.next().is_none(),
        "docs/reference/errors.md lacks a table"
    );
    page::assert_current("reference/errors.md", &current);
}
