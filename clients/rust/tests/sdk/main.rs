//! Tests the SDK with a cluster in memory, over real gRPC on the loopback interface.

mod calls;
mod fake;
mod reconnect;
mod session;
mod slow_network;
mod watch;
