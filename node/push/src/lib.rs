//! The clients of the providers of notifications: APNs, FCM, Web Push with UnifiedPush, and the
//! webhook event `notification_created`.
//!
//! A provider makes single attempts. The [`worker`] finds the pending notifications, and retries them.
//!
//! A *target* is the address and the keys of one device at a provider. An *upstream* is a server
//! that may fail as a whole, such as APNs for one app.
//!
//! Code map:
//! - `providers`: [`Providers`], the entry point. `target`: the validation of push targets.
//! - `payload`: the JSON of a notification, and its encryption.
//! - `apns`, `fcm`, `web`, `webhook`: the request of each transport, and the meaning of its answers.
//!   `outcome`: the form of that meaning.
//! - `limiter`: requests in flight, and back-offs. `keys`: key files and their problems.
//! - `client`: HTTP. `address`: the URLs and addresses that a user may name.
//!
//! Invariants: no upstream or target waits for another one. No message or log line has a token,
//! a Web Push URL or a key. Users read the result of an attempt, so it has no path of a file.

mod address;
mod apns;
mod client;
mod fcm;
mod keys;
mod limiter;
mod outcome;
mod payload;
mod providers;
mod target;
mod web;
mod webhook;
pub mod worker;

pub use crate::keys::KeyProblem;
pub use crate::limiter::Wait;
pub use crate::providers::{Permit, Providers};
pub use crate::target::{TargetError, Upstream};
