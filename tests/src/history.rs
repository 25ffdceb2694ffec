//! What the clients of a cluster saw: the input of the checker.
//!
//! Each device writes its own [`DeviceHistory`] while the load runs. Afterwards, [`FinalState`] is
//! read from the healthy cluster. All times are microseconds since the start of the run, from one
//! clock, so that the checker can order the events of different devices.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use carillon_proto::v1;
use carillon_proto::v1::message::Body;
use carillon_proto::v1::system_message::Change;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Returns the id as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl<T: Into<Arc<str>>> From<T> for $name {
            fn from(text: T) -> Self {
                Self(text.into())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

id! {
    /// The id of a conversation.
    ConversationId
}
id! {
    /// The id of a user.
    UserId
}
id! {
    /// The id that the sender has given a message.
    ClientMessageId
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the next number.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A position in a conversation's timeline.
    Seq
}
number! {
    /// A position in a user's inbox.
    InboxSeq
}
number! {
    /// The number of a device's `Connect` stream.
    StreamNumber
}
number! {
    /// Microseconds since the start of the run.
    At
}

/// The clock of one run, which all devices share.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started: Instant,
}

impl Clock {
    /// Starts a clock at 0.
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
        }
    }

    /// Returns the start of the clock.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Returns the current time.
    pub fn now(&self) -> At {
        At(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }
}

/// A hash of a message's content, to detect changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    /// Computes the fingerprint of a content.
    pub fn of(content: &impl prost::Message) -> Self {
        let mut hasher = DefaultHasher::new();
        content.encode_to_vec().hash(&mut hasher);
        Self(hasher.finish())
    }

    /// Computes the fingerprint of a system message, without the changed message that only the
    /// copies in inboxes carry.
    fn of_system(system: &v1::SystemMessage) -> Self {
        let mut system = system.clone();
        match &mut system.change {
            Some(Change::MessageEdited(edited)) => edited.message = None,
            Some(Change::MessageDeleted(deleted)) => deleted.message = None,
            _ => {}
        }
        Self::of(&system)
    }
}

/// An entry of a timeline, as a client saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The conversation of the entry.
    pub conversation: ConversationId,
    /// The position in the timeline.
    pub seq: Seq,
    /// The sender.
    pub sender: UserId,
    /// The id that the sender has given the message; `None` for a system message.
    pub client_message_id: Option<ClientMessageId>,
    /// When the leader accepted the message, in milliseconds since 1970.
    pub sent_at_ms: i64,
    /// The fingerprint of the content. A deleted message has none of its content.
    pub content: Fingerprint,
    /// Whether the message is deleted.
    pub deleted: bool,
    /// Whether pages leave out the entry.
    pub unlisted: bool,
    /// The position of the message whose edit or deletion the entry reports.
    pub changed_seq: Option<Seq>,
    /// That message. Only the copies in inboxes carry it.
    pub changed: Option<Box<Entry>>,
}

impl Entry {
    /// Returns the entry of a message.
    pub fn of(message: &v1::Message) -> Self {
        let client_message_id = Some(message.client_message_id.as_str())
            .filter(|id| !id.is_empty())
            .map(ClientMessageId::from);
        Self {
            conversation: message.conversation_id.as_str().into(),
            seq: Seq(message.seq),
            sender: message.sender_id.as_str().into(),
            client_message_id,
            sent_at_ms: message.sent_at_ms,
            content: match &message.body {
                Some(Body::Content(content)) => Fingerprint::of(content),
                Some(Body::System(system)) => Fingerprint::of_system(system),
                Some(Body::Deletion(_)) | None => Fingerprint(0),
            },
            deleted: message.deletion().is_some(),
            unlisted: message.unlisted,
            changed_seq: match message.system().and_then(|system| system.change.as_ref()) {
                Some(Change::MessageEdited(edited)) => Some(Seq(edited.seq)),
                Some(Change::MessageDeleted(deleted)) => Some(Seq(deleted.seq)),
                _ => None,
            },
            changed: message.changed_message().map(Self::of).map(Box::new),
        }
    }

    /// Returns an inbox entry with a user's conversation state, which has no message.
    pub fn of_state(state: &v1::ConversationState) -> Self {
        Self::of(&v1::Message {
            conversation_id: state.conversation_id.clone(),
            ..v1::Message::default()
        })
    }

    /// Whether this entry has a conversation state and no message.
    pub fn is_state(&self) -> bool {
        self.seq == Seq(0)
    }

    /// Whether both are copies of one entry, possibly from before and after its deletion.
    pub fn is_same(&self, other: &Entry) -> bool {
        let alike = self.content == other.content || self.deleted || other.deleted;
        let place = |entry: &Entry| (entry.seq, entry.sent_at_ms, entry.unlisted);
        alike
            && place(self) == place(other)
            && self.conversation == other.conversation
            && self.sender == other.sender
            && self.client_message_id == other.client_message_id
    }

    /// Whether the entry counts as unread for all users except its sender.
    pub fn is_countable(&self) -> bool {
        self.client_message_id.is_some()
    }
}

/// An event at a device.
#[derive(Debug, Clone)]
pub enum Event {
    /// The device tried to send a message.
    SendStarted {
        conversation: ConversationId,
        client_message_id: ClientMessageId,
        stream: StreamNumber,
        content: Fingerprint,
    },
    /// The server has stored the message.
    SendAcked {
        conversation: ConversationId,
        client_message_id: ClientMessageId,
        stream: StreamNumber,
        seq: Seq,
        sent_at_ms: i64,
        duplicate: bool,
    },
    /// An attempt has ended without an acknowledgement. The device repeats it.
    SendFailed {
        client_message_id: ClientMessageId,
        reason: String,
    },
    /// The server has rejected the message permanently.
    SendRejected {
        conversation: ConversationId,
        client_message_id: ClientMessageId,
        reason: String,
    },
    /// The device got a page of a timeline, in `seq` order.
    Read {
        started: At,
        conversation: ConversationId,
        entries: Vec<Entry>,
        /// The page must have exactly the listed entries at these positions.
        covered: RangeInclusive<Seq>,
        last_seq: Seq,
    },
    /// The device got a `Welcome`.
    StreamOpened {
        stream: StreamNumber,
        inbox_head: InboxSeq,
    },
    /// The stream pushed an inbox entry.
    Pushed {
        stream: StreamNumber,
        inbox_seq: InboxSeq,
        entry: Entry,
        unread: u32,
    },
    /// The watching stream of the device's user got a live message.
    Live { entry: Entry },
    /// The stream reported entries that it skipped.
    ResyncReceived {
        stream: StreamNumber,
        after: InboxSeq,
        to: InboxSeq,
    },
    /// The device got a page of its inbox.
    Synced {
        after: InboxSeq,
        entries: Vec<(InboxSeq, Entry)>,
    },
    /// The device sent a `MarkRead`.
    MarkReadStarted {
        conversation: ConversationId,
        requested: Seq,
    },
    /// The device got the answer to a `MarkRead`.
    MarkedRead {
        started: At,
        conversation: ConversationId,
        requested: Seq,
        read_seq: Seq,
        unread: u32,
    },
    /// The device asked to delete one of its own messages.
    DeletionStarted {
        conversation: ConversationId,
        seq: Seq,
    },
    /// The message is deleted.
    Deleted {
        conversation: ConversationId,
        seq: Seq,
    },
    /// The device saw something that the protocol does not allow.
    Anomaly { what: String },
}

/// An event, and when the device saw it.
#[derive(Debug, Clone)]
pub struct Record {
    /// The time of the event.
    pub at: At,
    /// The event.
    pub event: Event,
}

/// All events of one device, in order.
#[derive(Debug, Clone)]
pub struct DeviceHistory {
    /// The user of the device.
    pub user: UserId,
    /// The device's id.
    pub device: String,
    /// The events, ordered by `at`.
    pub records: Vec<Record>,
}

/// A full scan of a conversation after the run.
#[derive(Debug, Clone)]
pub struct Scan {
    /// The node that was asked, for messages.
    pub via: String,
    /// The conversation.
    pub conversation: ConversationId,
    /// All entries, also the unlisted ones, in order.
    pub entries: Vec<Entry>,
    /// The last `seq` that the server reported.
    pub last_seq: Seq,
}

/// A scan of an inbox to its end, after the run.
#[derive(Debug, Clone)]
pub struct InboxScan {
    /// The node that was asked, for messages.
    pub via: String,
    /// The owner of the inbox.
    pub user: UserId,
    /// The position after which the scan starts; 0 for a full scan.
    pub after: InboxSeq,
    /// The entries, in order.
    pub entries: Vec<(InboxSeq, Entry)>,
    /// The last position that the server reported.
    pub head: InboxSeq,
}

/// A user's conversation row after the run.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The owner of the row.
    pub user: UserId,
    /// The conversation of the row.
    pub conversation: ConversationId,
    /// The unread count that the server reported.
    pub unread: u32,
    /// The user's read position.
    pub read_seq: Seq,
    /// The position of the preview.
    pub preview: Option<Seq>,
}

/// The state of the healthy cluster after the run.
#[derive(Debug, Clone, Default)]
pub struct FinalState {
    /// Scans of conversations: at least one for each.
    pub scans: Vec<Scan>,
    /// Scans of inboxes. The first one of each user must be a full scan.
    pub inboxes: Vec<InboxScan>,
    /// Conversation rows: one for each member of each conversation.
    pub summaries: Vec<Summary>,
    /// The `unread_total` of each user.
    pub unread_totals: Vec<(UserId, u64)>,
}

/// The input of the checker.
#[derive(Debug, Clone)]
pub struct History {
    /// The members of each conversation. They do not change during a run.
    pub conversations: BTreeMap<ConversationId, BTreeSet<UserId>>,
    /// The events of all devices.
    pub devices: Vec<DeviceHistory>,
    /// The state after the run.
    pub last: FinalState,
}
