//! The rules that change timelines.

pub(crate) mod annotations;
pub(crate) mod changes;
pub(crate) mod dedup;
pub(crate) mod entries;
pub(crate) mod importing;
pub(crate) mod readers;
pub(crate) mod revisions;
pub(crate) mod sending;
pub(crate) mod trim_timers;
pub(crate) mod trimming;
pub(crate) mod writer;
