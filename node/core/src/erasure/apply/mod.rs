//! The rules that remove what an erased user has left, and that record the progress.

pub(crate) mod consent_records;
pub(crate) mod footprint_index;
pub(crate) mod progress;
pub(crate) mod text_authors;
