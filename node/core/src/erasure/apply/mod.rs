//! The rules that change an erased user's traces.

pub(crate) mod consent_records;
pub(crate) mod text_authors;
