//! What the handlers of calls share.
//!
//! - [`error`]: errors for clients
//! - [`limits`]: the limits of the client contract
//! - [`pages`]: page sizes and page tokens
//! - [`rpc`]: the table of handlers, and the framing of answers
//! - [`convert`]: core records as messages of the API
//! - [`reports`]: reports as messages of the API
//! - [`webhook_entry`]: timeline entries for webhooks
//! - [`concealment`]: system messages for readers who may not see the members
//! - [`quiet_hours`]: whether a user wants no sound now
//! - [`recent_errors`]: the log behind `ListRecentErrors`

pub mod concealment;
pub mod convert;
pub mod error;
pub mod limits;
pub mod pages;
pub mod quiet_hours;
pub mod recent_errors;
pub mod reports;
pub mod rpc;
pub mod webhook_entry;
