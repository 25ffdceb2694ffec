//! The Carillon SDK for apps. It keeps a user's conversations in SQLite, sends through an outbox,
//! and offers live views. The SDKs for Kotlin, Swift and Python wrap it.
//!
//! * [`Chat`] opens from its store without a network, and connects in the background.
//! * [`ConversationList`], [`Timeline`], [`Feed`] and [`PresenceList`] are live views. Each has its
//!   present content, and [`Updates`] with [`Diff`]s.
//! * [`Incoming`] gives a bot each message of other users, until the bot acknowledges it.
//! * [`decrypt_notification`] reads the payload of a notification without opening the store.
//!
//! Only [`Chat::open`] needs a tokio runtime. All other futures run on any executor.
//! `docs/sdks/rust.md` is the guide.
//!
//! # Guarantees
//! * A call that writes returns when the outbox has the entry on disk. The message is stored once,
//!   in the order of the calls, also if the process is killed.
//! * A timeline never shows messages on both sides of a gap, and no item twice.
//! * A slow reader of updates gets fewer and larger batches, and uses no additional memory.
//!
//! # Structure
//! `engine` decides: it owns the `store`, takes answers and events, and returns requests. It has no
//! network and no clock. `worker` runs it on a thread of its own, and `network` executes its
//! requests on the runtime. `push` has the files of the push target, which are not in the store.

mod chat;
mod diff;
mod engine;
mod error;
mod feed;
mod files;
mod incoming;
mod list;
mod lock;
mod messenger;
mod model;
mod network;
mod options;
mod picture;
mod preview;
mod push;
mod store;
mod timeline;
mod updates;
mod video;
mod worker;

pub use carillon_client::{ChatRequest, ConversationId, Credentials};
/// The JSON form of the contract's types.
pub use carillon_proto::json;
/// The types of the contract, `carillon.v1`.
pub use carillon_proto::v1 as proto;
pub use chat::Chat;
pub use diff::{Diff, Keyed};
pub use error::Error;
pub use feed::Feed;
pub use incoming::{Incoming, IncomingMessage};
pub use list::{ConversationList, PresenceList};
pub use messenger::{
    MemberPermissions, MessagePermissions, Page, Permissions, SendDenied, invite_link,
    parse_invite_link,
};
pub use model::{
    ChatEvent, ConversationRow, Delivery, FeedState, ItemKind, ListFilter, ListState, NewFile,
    NewMessage, NewReport, PartialProgress, PartialState, PushStatus, PushTarget, PushTransport,
    Reaction, Status, TimelineItem, TimelineState, Unsent, User,
};
pub use options::{Limits, Options, TokenSource};
pub use preview::preview_of;
pub use push::decrypt_notification;
pub use timeline::{Events, Timeline};
pub use updates::{StatusUpdates, Update, Updates};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/sdks/rust.md")]
struct Guide;
