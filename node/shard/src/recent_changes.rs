//! Which users and conversations of a shard have changed since a log index. With it a new leader
//! tells a node what the node may have missed, and reads no state for that.
//!
//! Every replica notes the keys that it writes, so no command has to report its changes. The table
//! has a fixed size: ids share its buckets, and an id may count as changed because another one has.
//!
//! Owner of the state: the replica, in memory. Invariant: an id that has changed after an index never
//! counts as unchanged since that index.

use carillon_core::keys::{self, SlotKeys};
use carillon_routing::pushes::PushPosition;
use xxhash_rust::xxh3::xxh3_64;

/// Number of buckets. If 1,000 ids change during an election, 3 % of the others count as changed.
const BUCKETS: usize = 1 << 15;

/// The bucket of a user or a conversation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bucket(u16);

impl Bucket {
    fn of(id: &[u8]) -> Self {
        Self((xxh3_64(id) % BUCKETS as u64) as u16)
    }

    /// The bucket of a key's owner; `None` for the keys of a slot.
    pub fn of_key(key: &[u8]) -> Option<Self> {
        // A key begins with two bytes for its slot, and one byte for its kind. Some kinds
        // belong to the whole slot. This runs for each written key, so it uses a table.
        const IS_OF_SLOT: [bool; 256] = {
            let (mut table, mut at) = ([false; 256], 0);
            while at < SlotKeys::KINDS.len() {
                table[SlotKeys::KINDS[at].number as usize] = true;
                at += 1;
            }
            table
        };
        if IS_OF_SLOT[usize::from(keys::kind_of(key)?)] {
            return None;
        }
        // The id follows the slot and the kind, and ends at a zero.
        key[3..].split(|byte| *byte == 0).next().map(Self::of)
    }
}

/// The last change of each bucket.
#[derive(Default)]
pub struct RecentChanges {
    /// The log index for each bucket. Empty until the first change.
    changed_at: Vec<u64>,
    /// The table has all changes after this index. `None` before the first entry.
    complete_after: Option<u64>,
    /// The last applied entry.
    applied: PushPosition,
}

impl RecentChanges {
    /// Notes a batch of entries, from the index `first` through `last`, that has changed these buckets.
    pub(crate) fn note(&mut self, first: u64, last: PushPosition, changed: &[Bucket]) {
        self.complete_after.get_or_insert(first.saturating_sub(1));
        self.applied = last;
        if !changed.is_empty() && self.changed_at.is_empty() {
            self.changed_at = vec![0; BUCKETS];
        }
        // The batch's last index stands for all of its entries, which errs towards changed.
        for bucket in changed {
            self.changed_at[usize::from(bucket.0)] = last.index;
        }
    }

    /// Starts over, because a snapshot or a merge has changed the state without writing its keys.
    pub(crate) fn start_over(&mut self) {
        // The buckets can stay: their indexes are not later than the next `complete_after`.
        self.complete_after = None;
    }

    /// The last applied entry.
    pub(crate) fn applied(&self) -> PushPosition {
        self.applied
    }

    /// Whether a user or a conversation may have changed after a log index.
    pub(crate) fn may_have_changed(&self, id: &[u8], since: u64) -> bool {
        // Nothing is known of changes before the table began, so each id counts as changed then.
        let is_covered = self.complete_after.is_some_and(|after| after <= since);
        let changed_at = self.changed_at.get(usize::from(Bucket::of(id).0));
        // An index beyond the log is from a history that was rewound. Only a recovery with data
        // loss does that.
        !is_covered || since > self.applied.index || changed_at.is_some_and(|at| *at > since)
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::keys::{ConversationKeys, UserKeys};
    use carillon_core::{ConversationId, Slot, UserId};

    use super::*;

    fn apply(changes: &mut RecentChanges, index: u64, keys: &[&[u8]]) {
        let buckets = Vec::from_iter(keys.iter().filter_map(|key| Bucket::of_key(key)));
        changes.note(index, PushPosition { term: 1, index }, &buckets);
    }

    #[test]
    fn owners_of_written_keys_have_changed() {
        let ann = UserId::copied("ann").expect("an id");
        let team = ConversationId::copied("team").expect("an id");
        let mut changes = RecentChanges::default();
        apply(&mut changes, 5, &[&UserKeys::new(&ann).settings()]);
        apply(&mut changes, 6, &[&ConversationKeys::new(&team).head()]);
        let changed = |id: &str, since| changes.may_have_changed(id.as_bytes(), since);
        assert!(changed("ann", 4) && !changed("ann", 5));
        assert!(changed("team", 5) && !changed("team", 6));
        assert!(!changed("bob", 4));
        assert!(Bucket::of_key(&SlotKeys(Slot(1)).role()).is_none());
    }

    #[test]
    fn everything_may_have_changed_outside_of_the_noted_entries() {
        let mut changes = RecentChanges::default();
        assert!(changes.may_have_changed(b"bob", 0));
        apply(&mut changes, 5, &[]);
        assert!(changes.may_have_changed(b"bob", 3) && changes.may_have_changed(b"bob", 6));
        changes.start_over();
        assert!(changes.may_have_changed(b"bob", 5));
        apply(&mut changes, 9, &[]);
        assert!(changes.may_have_changed(b"bob", 5) && !changes.may_have_changed(b"bob", 8));
    }
}
