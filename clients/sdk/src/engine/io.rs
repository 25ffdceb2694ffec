//! What the engine asks of the network, and what it gets back.
//!
//! The engine holds a chat's state and makes all decisions, but has no network, so that tests can
//! drive it. It returns [`Effect`]s, and `network` executes them. Each result returns as an
//! [`Input`] with the id of its request or session. The engine ignores an id that it no longer
//! waits for.

use carillon_client::{Event, IdempotencyKey};
use carillon_proto::v1;

use crate::error::{Error, Result};
use crate::store::Action;

/// Identifies a request, or a session.
pub(crate) type CallId = u64;

/// A task for the network or the file system. It runs after the transaction that caused it.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Starts a session, which reconnects until it ends.
    Connect {
        session: CallId,
        /// The last inbox entry that the store has applied or skipped.
        inbox_cursor: u64,
        /// The generation of that cursor. It changes when the cluster's data is rewound, as by a
        /// restore.
        history_generation: String,
    },
    Disconnect,
    /// Asks the app's token callback for a token before the next use.
    RenewToken,
    Request(CallId, Request),
    /// Stops waiting for a response. The request may still take effect.
    Cancel(CallId),
    /// Sends an event that is not stored, such as typing. It has no result.
    Ephemeral {
        conversation: String,
        kind: v1::ephemeral_event::Kind,
    },
    /// Ends the outbox's use of its copy of a file. With `url`, the address of its upload, the copy
    /// moves into the file cache. Otherwise it is deleted.
    ReleaseFile {
        name: String,
        url: Option<String>,
    },
}

#[derive(Debug)]
pub(crate) enum Request {
    Conversations(v1::ListConversationsRequest),
    Messages(v1::ListMessagesRequest),
    Feed(v1::ListFeedRequest),
    Profiles(v1::GetProfilesRequest),
    Receipts(v1::ListReceiptsRequest),
    /// Names the conversations and users whose changes the stream must bring.
    Watch(v1::Watch),
    /// Uploads the file `name` of the outbox's directory.
    Upload {
        name: String,
        media: v1::Media,
    },
    /// Sends a write of the user. `key` is the same in all attempts, so that it takes effect once.
    Outbox {
        conversation: String,
        action: Action,
        key: IdempotencyKey,
        /// For a draft: the version that it replaces. Without one, it replaces any.
        replaces_draft_at_ms: Option<i64>,
    },
}

#[derive(Debug)]
pub(crate) enum Response {
    Conversations(v1::ListConversationsResponse),
    Messages(v1::ListMessagesResponse),
    Feed(v1::ListFeedResponse),
    Profiles(Vec<v1::Profile>),
    Receipts(Vec<v1::Receipt>),
    Watch(v1::WatchAck),
    Uploaded {
        url: String,
    },
    Sent(v1::SendMessageResponse),
    /// A message has this revision now.
    Changed {
        revision: u64,
    },
    /// The read position is stored.
    Stored,
    /// The draft that the cluster has after a write. It may be that of another device.
    Draft(Option<v1::Draft>),
}

#[derive(Debug)]
pub(crate) enum Input {
    /// An event of the session with this id.
    Event(CallId, Box<Event>),
    /// The session has ended, or could not start.
    Ended(CallId, Error),
    Response(CallId, Result<Box<Response>>),
    Progress {
        call: CallId,
        uploaded_bytes: u64,
    },
}
