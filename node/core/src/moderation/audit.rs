//! The audit log: who has called what, on which target, and why.
//!
//! A record stands for the equal calls that one node got within a window of time. It is in the slot
//! of its target, and has no content of users. The setting `audit.window` sets that window, up to
//! [`WINDOW_MS_MAX`]. Calls are equal if they have the same [`AuditedCall`].
//!
//! A *slot* is the hash of an id, and selects the shard. So the records about one user or
//! conversation are together, and all others share slot 0.

use std::fmt;

use carillon_codec::{Decode, Encode};
pub use carillon_types::configured::WINDOW_MS_MAX;

use crate::ids::{ConversationId, NodeId, ShardId, Slot, TimestampMs, UserId};
use crate::text::Text;

/// The maximum length of a name in a record, in bytes.
pub const AUDIT_NAME_BYTES_MAX: usize = 160;
/// The maximum length of a reason, and of the arguments of a call, in bytes.
pub const AUDIT_TEXT_BYTES_MAX: usize = 512;

/// The name of an actor, a method or a result, or an address.
pub type AuditName = Text<AUDIT_NAME_BYTES_MAX>;
/// A reason, or the arguments of a call.
pub type AuditText = Text<AUDIT_TEXT_BYTES_MAX>;
/// Identifies a record and orders it: the time of its first call, and a random number.
pub type AuditId = (TimestampMs, u64);

/// What a call is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub enum AuditTarget {
    /// The call names none of the other targets.
    #[codec(tag = 1)]
    Cluster,
    /// A user.
    #[codec(tag = 2)]
    User(UserId),
    /// A conversation.
    #[codec(tag = 3)]
    Conversation(ConversationId),
    /// A node.
    #[codec(tag = 4)]
    Node(NodeId),
    /// A shard.
    #[codec(tag = 5)]
    Shard(ShardId),
    /// Stands for all further targets once the calls would need more records than a limit allows.
    #[codec(tag = 6)]
    Many,
}

impl AuditTarget {
    /// Parses the form that [`fmt::Display`] writes; none if the text is no target.
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_once('/') {
            Some(("user", id)) => id.parse().ok().map(Self::User),
            Some(("conversation", id)) => id.parse().ok().map(Self::Conversation),
            Some(("node", id)) => id.parse().ok().map(NodeId).map(Self::Node),
            Some(("shard", id)) => id.parse().ok().map(ShardId).map(Self::Shard),
            None if text == "cluster" => Some(Self::Cluster),
            None if text == "many" => Some(Self::Many),
            _ => None,
        }
    }

    /// The slot of the target's records.
    pub fn slot(&self) -> Slot {
        match self {
            Self::User(user) => user.slot(),
            Self::Conversation(conversation) => conversation.slot(),
            Self::Cluster | Self::Node(_) | Self::Shard(_) | Self::Many => Slot(0),
        }
    }
}

impl fmt::Display for AuditTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::User(user) => write!(f, "user/{user}"),
            Self::Conversation(conversation) => write!(f, "conversation/{conversation}"),
            Self::Node(node) => write!(f, "node/{node}"),
            Self::Shard(shard) => write!(f, "shard/{shard}"),
            Self::Many => f.write_str("many"),
        }
    }
}

/// What the calls of one record have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub struct AuditedCall {
    /// The caller as its credential proves it, such as `api-key/bot`.
    pub actor: AuditName,
    /// The person whom the caller has named. It is not verified.
    pub on_behalf_of: AuditName,
    /// The service and the method, such as `Backend.BanUser`.
    pub method: AuditName,
    /// What the call is about.
    pub target: AuditTarget,
    /// The ids, numbers and options of a change.
    pub arguments: AuditText,
    /// The reason that the caller has given.
    pub reason: AuditText,
    /// The IP address of the caller's connection.
    pub address: AuditName,
}

impl AuditedCall {
    /// Whether `name` is the actor, its name without the kind, or the person whom it has named.
    pub fn is_by(&self, name: &str) -> bool {
        let actor = self.actor.as_str();
        // An actor is `KIND/NAME`, or for the web console `console/KIND/NAME`.
        let of_login = actor.strip_prefix("console/").unwrap_or(actor);
        let has_name = |text: &str| text.split_once('/').is_some_and(|(_, own)| own == name);
        actor == name || has_name(actor) || has_name(of_login) || self.on_behalf_of.as_str() == name
    }
}
