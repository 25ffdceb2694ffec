//! The part of the index that a search covers.

use std::collections::HashMap;
use std::sync::Arc;

use tantivy::DocId;

use crate::SlotRange;
use crate::doc_ranges::DocSelector;
use crate::segment::{Segment, hash};

/// The messages that a search may return. Keep it for the next page, because it is expensive to
/// create.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The messages; none: all.
    pub(crate) selector: Option<Arc<DocSelector>>,
    /// The user who searches; none: the scope includes all withheld messages.
    pub(crate) reader: Option<String>,
    /// The seqs of the messages that it leaves out, in order, by the hash of their conversation.
    hidden: HashMap<u64, Vec<u64>>,
}

impl Scope {
    fn of(selector: Option<DocSelector>) -> Self {
        Self {
            selector: selector.map(Arc::new),
            reader: None,
            hidden: HashMap::new(),
        }
    }

    /// Leaves out the withheld messages that this user has not sent.
    #[must_use]
    pub fn for_reader(mut self, user: &str) -> Self {
        self.reader = Some(user.to_owned());
        self
    }

    /// Leaves out messages of a conversation. `seqs` must be ascending.
    pub fn hide(&mut self, conversation: &str, seqs: Vec<u64>) {
        self.hidden.insert(hash(conversation.as_bytes()), seqs);
    }

    /// Whether [`Self::hide`] has named a message.
    pub(crate) fn hides(&self, segment: &Segment, message: DocId) -> bool {
        if self.hidden.is_empty() {
            return false;
        }
        let seqs = self
            .hidden
            .get(&segment.hash_of(segment.number_of(message)));
        seqs.is_some_and(|seqs| seqs.binary_search(&segment.seqs.get_val(message)).is_ok())
    }

    /// All messages.
    pub fn everything() -> Self {
        Self::of(None)
    }

    /// All messages of a slot range.
    pub fn slots(slots: SlotRange) -> Self {
        Self::of(Some(DocSelector::Slots(slots)))
    }

    /// The messages of these conversations. In each, only messages after the given seq are visible;
    /// 0 makes all visible.
    pub fn conversations<'a>(conversations: impl IntoIterator<Item = (&'a str, u64)>) -> Self {
        let hashed = conversations.into_iter();
        let hashed = hashed.map(|(id, visible_after)| (hash(id.as_bytes()), visible_after));
        let mut hashed: Vec<_> = hashed.collect();
        hashed.sort_unstable();
        // If a conversation occurs twice, the stricter limit applies.
        hashed.reverse();
        hashed.dedup_by_key(|(hash, _)| *hash);
        Self::of(Some(DocSelector::Conversations(hashed)))
    }
}
