//! Checks what clients send, before it becomes a command.

pub(crate) mod consent;
pub(crate) mod content;
pub(crate) mod direct;
pub(crate) mod direct_sends;
pub(crate) mod emoji;
pub(crate) mod media;
pub(crate) mod request_size;
pub(crate) mod reviews;
