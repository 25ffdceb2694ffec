//! The Rust SDK of Carillon. It connects a user's device to a cluster, and stores nothing. Apps that
//! need a store, an outbox and live views use `carillon-sdk`, which builds on it.
//!
//! * [`Client`]: a session. A send is acknowledged when a majority of the replicas has it on disk,
//!   and it survives reconnects with the same id. Inbox entries arrive as [`Event`]s, once each, in
//!   order and without gaps. They start after a cursor that the application stores.
//! * [`Api`]: the unary calls without a session. [`Client::api`] returns them for a session.
//! * [`BackendClient`]: the API for application backends.
//! * [`AdminClient`]: the API for operators.
//!
//! ```no_run
//! use carillon_client::{Client, ClientError, ConversationId, Event, FileCursor, text};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), ClientError> {
//! let client = Client::builder(["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"])
//!     .user("alice")
//!     .device("laptop")
//!     .cursor_store(FileCursor::new("alice.cursor"))
//!     .connect()
//!     .await?;
//!
//! let to_bob = ConversationId::direct("alice", "bob");
//! let sent = client.send(&to_bob, text("hello")).await?;
//! println!("stored as number {}", sent.seq);
//!
//! let mut events = client.events().expect("taken once");
//! while let Some(event) = events.next().await {
//!     match event {
//!         Event::Message(entry) => {
//!             let message = entry.message.unwrap_or_default();
//!             println!("{}: {:?}", message.sender_id, message.content());
//!             client.api().mark_read(message.conversation_id, message.seq).await?;
//!         }
//!         Event::Disconnected { error, .. } => println!("reconnecting: {error}"),
//!         _ => {}
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A user's inbox numbers everything new for that user, and the cursor is the last entry that the
//! application has processed. A `seq` is the position of a message in its conversation.
//!
//! # Guarantees
//! * A send that returned `Ok` is stored. After [`ClientError::Timeout`] it may or may not be
//!   stored. Send it again with the same [`ClientMessageId`] to find out; it is never stored twice.
//! * The messages of a conversation are stored in the order of the `send` calls. See
//!   [`Client::start_send`] for the order of many sends in flight.
//! * Every inbox entry after the cursor is delivered once, in order. If the process dies after
//!   receiving a message and before requesting the next event, the message is delivered again.
//! * A restore from a backup can undo both. [`Event::HistoryChanged`] then tells the application to
//!   read again. Until it has processed that event, its changes at a `seq` and its messages to
//!   threads fail with the reason `HISTORY_CHANGED`, and its replies become ordinary messages.
//! * Messages of large groups are in no inbox. Every message after the first
//!   [`Event::TimelineHead`] is delivered once, in order.
//! * The session keeps watching conversations and users across reconnects ([`Client::watch`]).
//! * The session follows a node that sends it to another one, without [`Event::Disconnected`].
//! * All queues are bounded, and sends have back-pressure. A slow reader of events uses no
//!   additional memory and loses no entries.

mod admin;
mod api;
mod backend;
mod caller;
mod client;
mod clock;
mod connection;
mod credentials;
mod cursor;
mod diagnosis;
mod endpoints;
mod error;
mod events;
mod extra_time;
mod groups;
mod history;
mod idempotency;
mod ids;
mod inbox;
mod media;
mod pending;
mod proximity;
mod range;
mod reconnect;
mod session;
mod transport;
mod watch;

pub use admin::{AdminClient, Progress};
pub use api::Api;
pub use backend::BackendClient;
pub use carillon_proto::client::{
    AdminRequest, BackendRequest, ChatRequest, Rpc, StreamingAdminRequest,
};
pub use client::{Client, ClientBuilder, EVENT_QUEUE_MAX, PendingSend};
pub use connection::SENDS_IN_FLIGHT_MAX;
pub use credentials::Credentials;
pub use cursor::{CursorStore, FileCursor, MemoryCursor};
pub use endpoints::ENDPOINTS_MAX;
pub use error::{ApiError, ClientError};
pub use events::{Event, Events};
pub use idempotency::IdempotencyKey;
pub use ids::{ClientMessageId, ConversationId, attaching, mentioning, reply, text};
pub use media::send_file;
pub use pending::SentMessage;
pub use range::Range;

/// The generated types of the protocol.
pub use carillon_proto::{admin as admin_proto, v1 as proto};
