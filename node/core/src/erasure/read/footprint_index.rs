//! Reads the [footprint index](crate::erasure::footprints), and finds the keys that it lacks or no longer needs.
//!
//! Data from before cluster version 2 has no footprints, so a pass adds them once. Another pass regularly
//! prunes the footprints of data that is gone. Both ask [`stale_footprints`], and send its result as
//! [`UpdateFootprints`](crate::command::UpdateFootprints).

use std::ops::ControlFlow;

use carillon_codec::{Decode, Encode};

use super::outside_timelines::{authors_of_texts, follower_batches, names_user};
use super::record_footprints::{INDEXED_KINDS, footprints_of, has_footprint};
use super::sent::MessagesBySenderPage;
use crate::erasure::footprints::{Footprint, block_seqs};
use crate::ids::{ConversationId, Seq, Slot, SlotRange, UserId};
use crate::keys::{self, ConversationKeys, Entry, RawKey, SlotKeys};
use crate::moderation::read::reports::has_data_of;
use crate::page::Page;
use crate::read::report;
use crate::shards::read as slots;
use crate::tiers::read::conversations;
use crate::view::ReadView;

/// The maximum number of footprints on a page of [`footprints`].
const FOOTPRINTS_MAX: usize = 256;
/// A page of [`stale_footprints`] ends after this many records. Each may need a key in one command.
const RECORDS_MAX: usize = 512;
/// It also ends after records of this size, in bytes, which limits the reads from the cold tier.
const BYTES_MAX: u64 = 512 << 10;

/// The footprints of a user in a range of slots, in the order of their slots, after `after`.
pub fn footprints(
    view: &impl ReadView,
    range: SlotRange,
    user: &UserId,
    after: Option<Footprint>,
) -> Page<Footprint, Footprint> {
    let after = after.map(|footprint| (footprint.slot(), footprint));
    // After a split, the position may belong to another shard.
    let after = after.filter(|(slot, _)| range.contains(*slot));
    let table = |slot| SlotKeys(slot).footprints(user);
    let items = slots::select(view, range, table, after, FOOTPRINTS_MAX, |entry| {
        entry.id()
    });
    let next = items
        .last()
        .filter(|_| items.len() == FOOTPRINTS_MAX)
        .cloned();
    Page { items, next }
}

/// Finds what a user has left at a footprint. `from` is the `next` of the previous page.
pub fn left_at(
    view: &impl ReadView,
    user: &UserId,
    footprint: &Footprint,
    from: Option<Seq>,
) -> MessagesBySenderPage {
    let mut page = MessagesBySenderPage::default();
    match footprint {
        Footprint::Entries(conversation, block) => {
            let (first, last) = block_seqs(*block);
            let head = ConversationKeys::new(conversation).head().get(view);
            let seqs = (from.unwrap_or(first), last);
            page.scan(view, conversation, &head.unwrap_or_default(), seqs, &[user]);
        }
        Footprint::Texts(conversation) => {
            let users = [user];
            let authors = authors_of_texts(view, conversation, &users);
            let text = |user: &UserId| (user.clone(), (conversation.clone(), None));
            page.texts.extend(authors.map(text));
        }
        Footprint::Consent(_) if *footprint == Footprint::of_followers(user) => {
            let batches = follower_batches(view, user).into_iter();
            (page.record_owners).extend(batches.map(|batch| (user.clone(), batch)));
        }
        Footprint::Consent(owner) if names_user(view, owner, user) => {
            page.record_owners.push((user.clone(), owner.clone()));
        }
        Footprint::Report(id)
            if report(view, *id).is_some_and(|of| has_data_of(view, *id, &of, user)) =>
        {
            page.reports.push((user.clone(), *id));
        }
        Footprint::Consent(_) | Footprint::Report(_) => {}
    }
    page
}

/// Whether the index needs a footprint. It reads no entry of a timeline, and so not the cold tier.
pub(crate) fn is_needed(view: &impl ReadView, user: &UserId, footprint: &Footprint) -> bool {
    match footprint {
        Footprint::Entries(conversation, block) => {
            let head = ConversationKeys::new(conversation).head().get(view);
            head.is_some_and(|head| head.trimmed_through < block_seqs(*block).1.min(head.last_seq))
        }
        // A later statement of a filter may quote the user, and stores no footprint.
        Footprint::Report(id) => report(view, *id).is_some(),
        _ => left_at(view, user, footprint, None) != MessagesBySenderPage::default(),
    }
}

/// Where the search for stale footprints continues in a slot.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum FootprintCursor {
    /// At this key, among the records that may lack a footprint. The entries follow.
    #[codec(tag = 1)]
    Records(Vec<u8>),
    /// At this entry of a timeline.
    #[codec(tag = 2)]
    Entries(ConversationId, Seq),
    /// At this key, among the footprints that may be needless.
    #[codec(tag = 3)]
    Index(Vec<u8>),
}

/// A page of the footprints that the index lacks, or no longer needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct StaleFootprints {
    /// The footprints, each with its user.
    pub footprints: Vec<(UserId, Footprint)>,
    /// The number of records that were read.
    pub records: usize,
    /// Their size, in bytes.
    pub bytes: u64,
    /// The ranges of the cold tier that were left out, because they are lost.
    pub ranges_lost: u64,
    /// The start of the next page; none at the end of the slot.
    pub next: Option<FootprintCursor>,
}

/// Finds the footprints of a slot that the index lacks. From [`FootprintCursor::Index`] on, it finds
/// the needless ones instead. An empty key is the beginning.
pub fn stale_footprints(
    view: &impl ReadView,
    slot: Slot,
    from: &FootprintCursor,
) -> StaleFootprints {
    let mut page = StaleFootprints::default();
    page.next = match from {
        FootprintCursor::Records(key) => page.read_records(view, slot, key),
        FootprintCursor::Entries(conversation, seq) => page.read_entries(view, conversation, *seq),
        FootprintCursor::Index(key) => page.read_index(view, slot, key),
    };

    let is_pruning = matches!(from, FootprintCursor::Index(_));
    page.footprints.retain(|(user, footprint)| {
        if is_pruning {
            return !is_needed(view, user, footprint);
        }
        let key = SlotKeys(slot).footprints(user).key(footprint);
        view.get(&key).is_none() && is_needed(view, user, footprint)
    });
    page
}

impl StaleFootprints {
    fn is_full(&self) -> bool {
        self.records >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    fn add(
        &mut self,
        key: &[u8],
        value: &[u8],
        footprints: impl IntoIterator<Item = (UserId, Footprint)>,
    ) {
        self.records += 1;
        self.bytes += (key.len() + value.len()) as u64;
        for footprint in footprints {
            if !self.footprints.contains(&footprint) {
                self.footprints.push(footprint);
            }
        }
    }

    /// Reads the keys of a kind from `from` on, and returns the one at which the page is full.
    fn read_kind(
        &mut self,
        view: &impl ReadView,
        (slot, kind): (Slot, u8),
        from: &[u8],
        footprints_of: impl Fn(&[u8], &[u8]) -> Vec<(UserId, Footprint)>,
    ) -> Option<Vec<u8>> {
        let (first, end, mut next) = (RawKey::new(slot, kind), RawKey::new(slot, kind + 1), None);
        if *from >= *end {
            return None;
        }
        view.scan(from.max(&first), &end, false, &mut |key, value| {
            let footprints = footprints_of(key, value);
            // The meta group stores the cursor, so it must have ids and no text of a user.
            let has_text =
                kind == keys::AUTHOR || (kind == keys::REACTION && footprints.is_empty());
            if self.is_full() && !has_text {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            self.add(key, value, footprints);
            ControlFlow::Continue(())
        });
        next
    }

    fn read_index(
        &mut self,
        view: &impl ReadView,
        slot: Slot,
        from: &[u8],
    ) -> Option<FootprintCursor> {
        let own = |key: &[u8], value: &[u8]| vec![Entry::<_, ()>::after_kind(key, value).id()];
        let next = self.read_kind(view, (slot, keys::FOOTPRINT), from, own);
        next.map(FootprintCursor::Index)
    }

    fn read_records(
        &mut self,
        view: &impl ReadView,
        slot: Slot,
        from: &[u8],
    ) -> Option<FootprintCursor> {
        for kind in INDEXED_KINDS {
            if let Some(next) = self.read_kind(view, (slot, kind), from, footprints_of) {
                return Some(FootprintCursor::Records(next));
            }
        }
        let first = next_conversation(view, slot, None)?;
        Some(FootprintCursor::Entries(first, Seq(1)))
    }

    fn read_entries(
        &mut self,
        view: &impl ReadView,
        conversation: &ConversationId,
        from: Seq,
    ) -> Option<FootprintCursor> {
        let (mut conversation, mut from) = (conversation.clone(), from);
        while !self.is_full() {
            let keys = ConversationKeys::new(&conversation);
            let (head, mut next) = (keys.head().get(view).unwrap_or_default(), None);
            if from <= head.last_seq {
                keys.messages()
                    .between(from, head.last_seq)
                    .scan(view, |entry| {
                        // An exhausted view has read enough from the cold tier. One entry ensures progress.
                        if self.is_full() || (self.records > 0 && view.is_exhausted()) {
                            next = Some(entry.id());
                            return ControlFlow::Break(());
                        }
                        let footprint = Footprint::of_entry(conversation.clone(), entry.id());
                        let sender = Some(entry.record())
                            .filter(has_footprint)
                            .map(|of| of.sender);
                        self.add(entry.key, entry.value, sender.map(|user| (user, footprint)));
                        ControlFlow::Continue(())
                    });
            }
            if let Some(next) = next {
                return Some(FootprintCursor::Entries(conversation, next));
            }

            // The head counts, so that a page of empty timelines ends, too.
            self.records += 1;
            conversation = next_conversation(view, conversation.slot(), Some(&conversation))?;
            from = Seq(1);
        }
        Some(FootprintCursor::Entries(conversation, from))
    }
}

fn next_conversation(
    view: &impl ReadView,
    slot: Slot,
    after: Option<&ConversationId>,
) -> Option<ConversationId> {
    let only = SlotRange {
        first: slot,
        last: slot,
    };
    conversations(view, only, after, 1).pop()
}
