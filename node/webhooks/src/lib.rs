//! The HTTP client of the application backend: webhook events and message reviews.
//!
//! Code map:
//! - [`client`]: signed requests. [`events`]: the events and their JSON encoding.
//!   [`diagnosis`]: why requests fail, in words for developers.
//! - [`review`]: has the application backend review messages before they are accepted. [`probe`]:
//!   finds out whether a failed review means an outage. [`breaker`]: pauses a sender whose reviews
//!   fail. [`verdict`]: one request and its response.
//! - [`transient`]: events that are sent once and not stored, such as read positions.
//!
//! The gateway asks for reviews and sends transient events. `crate::worker` sends the
//! events of stored messages, and `carillon-push` those of notifications.

mod breaker;
pub mod client;
pub mod diagnosis;
pub mod events;
mod probe;
pub mod review;
pub mod transient;
mod verdict;
pub mod worker;
