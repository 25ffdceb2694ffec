//! How a field of a query selects the shard.
//!
//! Each id hashes to a *slot*, and a shard has a range of slots. The router sends a query to the
//! shard of its first slot. That shard checks [`Subject::is_within`], because a split may have
//! moved some slots. The router then resends a query about one slot. One about several returns to
//! its caller, which must divide it.

use carillon_core::files::{Holder, MediaId};
use carillon_core::notifications::{SourceQuery, SummaryQuery};
use carillon_core::version::ClusterVersion;
use carillon_core::{ConversationId, ParseIdError, Slot, SlotRange, UserId};

use super::parts::{MessageRef, SearchScope, Topic, TopicRequest, Topics};

/// The field of a query that selects the shard.
pub trait Subject: Sync {
    /// The smallest range with the slots of all that the field names.
    fn span(&self) -> SlotRange;

    /// Whether the type can name several slots, which a split may separate. It depends only on the
    /// type, so it is also true for a list with one item.
    fn is_several(&self) -> bool {
        true
    }

    /// The user, if the field is the id of one.
    /// The shard applies that user's buffered deliveries before it answers, so the query sees them.
    fn user(&self) -> Option<&UserId> {
        None
    }

    /// The oldest cluster version that knows the kind of the conversation that the field names.
    /// While the cluster's version is lower, the router rejects the query: `UPGRADE_NOT_FINALIZED`.
    fn required_version(&self) -> ClusterVersion {
        ClusterVersion::MIN
    }

    /// Checks an id that is still the text of a client.
    fn check(&self) -> Result<(), ParseIdError> {
        Ok(())
    }

    /// Whether a shard with these slots has all that the field names.
    fn is_within(&self, slots: SlotRange) -> bool {
        let span = self.span();
        slots.contains(span.first) && slots.contains(span.last)
    }
}

macro_rules! of_one_slot {
    ($($value:ident: $subject:ty => $slot:expr,)+) => {$(
        impl Subject for $subject {
            fn span(&self) -> SlotRange {
                let $value = self;
                $slot.into()
            }

            fn is_several(&self) -> bool {
                false
            }
        }
    )+};
}

of_one_slot! {
    slot: Slot => *slot,
    id: MediaId => id.slot(),
    holder: Holder => holder.slot(),
    // The use of a file is stored with its holder, the owner of the referring records.
    used: (MediaId, Holder) => used.1.slot(),
    message: MessageRef => message.0.slot(),
    topic: Topic => topic.slot(),
    request: TopicRequest => request.topic.slot(),
    query: SourceQuery => query.conversation.slot(),
    query: SummaryQuery => query.conversation.slot(),
}

impl Subject for ConversationId {
    fn span(&self) -> SlotRange {
        self.slot().into()
    }

    fn is_several(&self) -> bool {
        false
    }

    fn required_version(&self) -> ClusterVersion {
        ConversationId::required_version(self)
    }
}

impl Subject for UserId {
    fn span(&self) -> SlotRange {
        self.slot().into()
    }

    fn is_several(&self) -> bool {
        false
    }

    fn user(&self) -> Option<&UserId> {
        Some(self)
    }
}

/// The id of a conversation in a client's request.
impl Subject for String {
    fn span(&self) -> SlotRange {
        Slot::of(self.as_bytes()).into()
    }

    fn is_several(&self) -> bool {
        false
    }

    fn required_version(&self) -> ClusterVersion {
        // An invalid id needs no version: `check` rejects it.
        ConversationId::copied(self).map_or(ClusterVersion::MIN, |id| id.required_version())
    }

    fn check(&self) -> Result<(), ParseIdError> {
        ConversationId::copied(self).map(drop)
    }
}

impl Subject for SlotRange {
    fn span(&self) -> SlotRange {
        *self
    }
}

/// The shard of the first slot answers for an empty list.
impl<T: Subject> Subject for Vec<T> {
    fn span(&self) -> SlotRange {
        let both = |one: SlotRange, other: SlotRange| SlotRange {
            first: one.first.min(other.first),
            last: one.last.max(other.last),
        };
        self.iter()
            .map(T::span)
            .reduce(both)
            .unwrap_or(Slot(0).into())
    }

    fn required_version(&self) -> ClusterVersion {
        let versions = self.iter().map(T::required_version);
        versions.fold(ClusterVersion::MIN, Ord::max)
    }
}

impl Subject for SearchScope {
    fn span(&self) -> SlotRange {
        match self {
            SearchScope::Slots(slots) => *slots,
            SearchScope::Conversations(ids) => ids.span(),
        }
    }

    fn required_version(&self) -> ClusterVersion {
        match self {
            SearchScope::Slots(_) => ClusterVersion::MIN,
            SearchScope::Conversations(ids) => ids.required_version(),
        }
    }
}

/// Only the needed topics must be in the shard. The ended ones select it if none is needed.
impl Subject for Topics {
    fn span(&self) -> SlotRange {
        if self.needed.is_empty() {
            self.ended.span()
        } else {
            self.needed.span()
        }
    }

    /// A split has already ended the subscriptions in the slots that it has moved.
    fn is_within(&self, slots: SlotRange) -> bool {
        self.needed.iter().all(|topic| topic.is_within(slots))
    }
}
