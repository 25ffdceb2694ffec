//! The queries on timelines.

pub(crate) mod access;
pub(crate) mod activity;
pub(crate) mod annotations;
pub(crate) mod conversations;
pub(crate) mod entries;
pub(crate) mod live;
pub(crate) mod pages;
pub(crate) mod readers;
