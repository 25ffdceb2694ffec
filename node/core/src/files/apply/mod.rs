//! The rules that change uploaded files.

pub(crate) mod lifecycle;
pub(crate) mod uses;
