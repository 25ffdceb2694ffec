//! Groups and their members.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod joining;
pub mod permissions;
pub(crate) mod read;
pub(crate) mod records;
pub mod settings;
