//! The ports of a node: who may connect, and how much they may send.
//!
//! - `http`: binds ports
//! - [`listen`]: accepts connections
//! - [`connections`]: limits their number
//! - [`proxies`]: the addresses of clients behind proxies
//! - `credit`: limits floods on them
//! - [`cork`]: batches their writes
//! - [`overload`]: load shedding
//! - [`security`]: certificates, tokens and API keys
//! - [`console_links`]: links that sign in to the console

mod accept;
pub mod connections;
pub mod console_links;
pub mod cork;
mod credit;
pub mod http;
pub mod listen;
pub mod overload;
pub mod proxies;
pub mod security;
