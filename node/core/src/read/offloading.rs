//! Queries on the cold tier: the messages that can be offloaded, the locations of offloaded ones,
//! and [`TieredView`], a view that combines the state with rehydrated ranges.

use std::cell::RefCell;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::{slots, used_slots};
use crate::ids::{ConversationId, MessageId, Seq, SlotRange, TimestampMs, UserId};
use crate::keys::{ConversationKeys, EDIT_RECORD, KeyRange, MESSAGE, kind_of, slot_of};
use crate::offloading::{
    MESSAGE_RANGE_BYTES, MESSAGE_RANGE_MESSAGES_MAX, MessageRange, MessageRangeValue,
    OffloadedRange, SegmentId,
};
use crate::records::{
    ConversationHead, Deletion, MessageChanges, MessageRecord, OffloadedRangeRecord, Record as _,
};
use crate::view::{ReadView, ScanCallback, intact};

/// The last entry through which all entries were delivered and, if webhooks are enabled, sent to
/// the webhook.
pub(crate) fn processed_through(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    webhooks_enabled: bool,
) -> Seq {
    let webhook = keys.webhook().get(view);
    // When webhooks are disabled, unsent events hold nothing up.
    let webhook = webhook.filter(|_| webhooks_enabled);
    let webhook = webhook.map_or(head.last_seq, |webhook| Seq(webhook.sent_through));
    let delivered = keys.outbox().get(view);
    webhook.min(delivered.map_or(head.last_seq, |marker| marker.delivered_through))
}

/// At most `limit` conversations of a slot range, after `after`.
pub fn conversations(
    view: &impl ReadView,
    slots: SlotRange,
    after: Option<&ConversationId>,
    limit: usize,
) -> Vec<ConversationId> {
    let heads = |slot| ConversationKeys::in_slot(slot, ConversationKeys::head);
    let after = after.map(|after| (after.slot(), (after.clone(), ())));
    slots::select(view, slots, heads, after, limit, |entry| entry.id().0)
}

/// Passes each offloaded range of a slot range to `visit`, with its number of messages.
pub fn each_offloaded(
    view: &impl ReadView,
    slots: SlotRange,
    visit: &mut dyn FnMut(OffloadedRange, u32),
) {
    for slot in used_slots(view, slots, slots.first) {
        let ranges = ConversationKeys::in_slot(slot, ConversationKeys::offloaded);
        ranges.all().for_each(view, |entry| {
            let ((conversation, last), record) = (entry.id(), entry.record());
            let messages = record.messages;
            visit(offloaded(conversation, last, record), messages);
        });
    }
}

/// The number of messages that a conversation has in a segment, counting offloaded ranges that end
/// from `first` through `last`.
pub fn offloaded_to(
    view: &impl ReadView,
    conversation: &ConversationId,
    (first, last): (Seq, Seq),
    segment: SegmentId,
) -> u64 {
    let ranges = ConversationKeys::new(conversation).offloaded();
    let mut messages = 0;
    ranges.between(first, last).for_each(view, |entry| {
        let record = entry.record();
        if record.location.segment == segment {
            messages += u64::from(record.messages);
        }
    });
    messages
}

/// The last trimmed entry of a conversation; 0: none.
pub fn trimmed_through(view: &impl ReadView, conversation: &ConversationId) -> Seq {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view);
    head.map_or(Seq(0), |head| head.trimmed_through)
}

/// The last entry of a conversation that is in the cold tier; 0: none.
pub fn offloaded_through(view: &impl ReadView, conversation: &ConversationId) -> Seq {
    let ranges = ConversationKeys::new(conversation).offloaded().all();
    let last = ranges.reversed(true).find(view, |entry| Some(entry.id()));
    last.unwrap_or_default()
}

/// Combines a key and its record.
fn offloaded(
    conversation: ConversationId,
    last: Seq,
    record: OffloadedRangeRecord,
) -> OffloadedRange {
    OffloadedRange {
        conversation,
        first: record.first,
        last,
        location: record.location,
    }
}

/// The criteria for messages to offload.
#[derive(Clone, Copy, Debug)]
pub struct OffloadCriteria {
    /// Offload only messages that were sent before this time.
    pub before: TimestampMs,
    /// The number of newest entries of a conversation that always stay, at least 1. So
    /// conversations and lists open without a read from the object store.
    pub hot_entries_min: u64,
    /// Webhooks are enabled, so entries stay until their events were sent.
    pub webhooks_enabled: bool,
}

/// The next range of a conversation after `after` that can be offloaded.
pub fn next_offloadable(
    view: &impl ReadView,
    conversation: &ConversationId,
    after: Seq,
    which: &OffloadCriteria,
) -> Option<MessageRange> {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view)?;
    if head.rules.retention.entries > 0 {
        // The conversation keeps only a few entries, and will soon trim these.
        return None;
    }
    let end = Seq(head.last_seq.0.saturating_sub(which.hot_entries_min));
    let end = end.min(processed_through(
        view,
        &keys,
        &head,
        which.webhooks_enabled,
    ));
    // Conversation lists show the last message, however many system messages follow it.
    let end = match head.last_message.seq {
        Seq(0) => end,
        seq => end.min(seq.previous()),
    };
    let mut next = after.max(head.trimmed_through).next();
    loop {
        let (first, last) = run(
            view,
            &keys,
            (next, end),
            which.before,
            head.imported_through,
        )?;
        if let Some(offloaded) = offloaded_range_at(view, conversation, first) {
            // These messages stayed when the range around them was offloaded.
            next = offloaded.last.next();
            continue;
        }
        let message_range = message_range(view, &keys, first, last);
        if !message_range.values.is_empty() {
            return Some(message_range);
        }
        next = last.next();
    }
}

/// The first consecutive messages of a range, up to the size limits of an offloaded range.
fn run(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    (from, end): (Seq, Seq),
    before: TimestampMs,
    imported_through: Seq,
) -> Option<(Seq, Seq)> {
    let mut found: Option<(Seq, Seq)> = None;
    let (mut bytes, mut messages) = (0, 0);
    let range = keys.messages().between(from, end.max(from.previous()));
    range.scan(view, |entry| {
        let (seq, message) = (entry.id(), entry.record_without_contents());
        if message.at >= before && found.is_none() && seq <= imported_through {
            // The system message that created the group is newer than the imported messages after
            // it. Skip it.
            return ControlFlow::Continue(());
        }
        let follows = found.is_none_or(|(_, last)| last.next() == seq);
        let is_full = bytes >= MESSAGE_RANGE_BYTES || messages >= MESSAGE_RANGE_MESSAGES_MAX;
        if !follows || is_full || message.at >= before {
            return ControlFlow::Break(());
        }
        found = Some((found.map_or(seq, |(first, _)| first), seq));
        bytes += entry.value.len();
        messages += 1;
        ControlFlow::Continue(())
    });
    found
}

/// The values of these messages that can be offloaded: all except messages that will expire.
pub(crate) fn message_range(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    first: Seq,
    last: Seq,
) -> MessageRange {
    let mut values = Vec::new();
    let mut edited = Vec::new();
    let range = keys.messages().between(first, last);
    range.for_each(view, |entry| {
        let (seq, message) = (entry.id(), entry.record());
        let changes = message.changes();
        if message.expires.is_some() && changes.deleted.is_none() {
            return;
        }
        if changes.edits > 0 && changes.deleted.is_none() {
            edited.push((seq, changes.edits));
        }
        values.push(MessageRangeValue {
            seq,
            part: 0,
            value: Bytes::copy_from_slice(entry.value),
        });
    });
    for (seq, edits) in edited {
        for edit in 0..edits {
            if let Some(value) = view.get(&keys.edit_records().key((seq, edit))) {
                values.push(MessageRangeValue {
                    seq,
                    part: edit + 1,
                    value,
                });
            }
        }
    }
    values.sort_by_key(|value| (value.seq, value.part));
    MessageRange {
        first,
        last,
        values,
    }
}

/// The offloaded range whose bounds include `seq`.
pub fn offloaded_range_at(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
) -> Option<OffloadedRange> {
    one_of(view, conversation, (seq, seq), false)
}

/// The sender of the messages that replace lost ones, whose senders are lost, too.
const UNKNOWN_SENDER: &str = "unknown";

/// Messages that were deleted at `now`, in place of those of a range that the cold tier has lost.
/// `next_at` is the time of the message after the range.
pub fn tombstones(
    view: &impl ReadView,
    lost: &OffloadedRange,
    mut next_at: TimestampMs,
    now: TimestampMs,
) -> Vec<MessageRangeValue> {
    let first = lost
        .first
        .max(trimmed_through(view, &lost.conversation).next());
    let mut values = Vec::new();
    for seq in (first.0..=lost.last.0).rev().map(Seq) {
        if let Some(kept) = super::message(view, &lost.conversation, seq) {
            next_at = kept.at;
            continue;
        }
        let record = MessageRecord {
            message_id: MessageId(0),
            sender: UserId::copied(UNKNOWN_SENDER).expect("the id is valid"),
            client_message_id: None,
            at: next_at,
            countable: true,
            content: Bytes::new(),
            changes: Some(Box::new(MessageChanges {
                deleted: Some(Deletion {
                    by: None,
                    at: now,
                    is_moderated: false,
                }),
                ..MessageChanges::default()
            })),
            deletes: None,
            is_withheld: false,
            expires: None,
            reads: None,
            is_unlisted: false,
            changed: None,
            last_message: None,
        };
        let (part, value) = (0, record.encoded());
        values.push(MessageRangeValue { seq, part, value });
    }
    values.reverse();
    values
}

/// The first offloaded range that ends at `first` or later.
pub fn next_offloaded_range(
    view: &impl ReadView,
    conversation: &ConversationId,
    first: Seq,
) -> Option<OffloadedRange> {
    one_of(view, conversation, (first, Seq(u64::MAX)), false)
}

/// The first or last offloaded range that overlaps the given range.
fn one_of(
    view: &impl ReadView,
    conversation: &ConversationId,
    (first, last): (Seq, Seq),
    reverse: bool,
) -> Option<OffloadedRange> {
    let keys = ConversationKeys::new(conversation);
    let look = |range: KeyRange<Seq, OffloadedRangeRecord>| {
        range.find(view, |entry| {
            Some(offloaded(conversation.clone(), entry.id(), entry.record()))
        })
    };
    // Look for the range that contains `end`, or else the next one after it.
    let end = if reverse { last } else { first };
    let found = look(keys.offloaded().starting_at(end)).filter(|range| range.first <= last);
    if found.is_some() || !reverse {
        return found;
    }
    look(keys.offloaded().range(first, last).reversed(true))
}

/// The conversation, the message and the [`MessageRangeValue::part`] in the key of a message or of
/// a former content; none for other keys.
fn position(key: &[u8]) -> Option<(ConversationId, Seq, u32)> {
    let slot = slot_of(key)?;
    match kind_of(key)? {
        MESSAGE => {
            let messages = ConversationKeys::in_slot(slot, ConversationKeys::messages);
            let (conversation, seq) = intact(key, messages.parse(key));
            Some((conversation, seq, 0))
        }
        EDIT_RECORD => {
            let edits = ConversationKeys::in_slot(slot, ConversationKeys::edit_records);
            let (conversation, (seq, edit)) = intact(key, edits.parse(key));
            Some((conversation, seq, edit + 1))
        }
        _ => None,
    }
}

/// The ranges that were rehydrated for one query.
#[derive(Debug, Default)]
pub struct RehydratedRanges(Vec<(OffloadedRange, Vec<MessageRangeValue>)>);

impl RehydratedRanges {
    /// Adds a range with all its values, ordered by message and part.
    pub fn add(&mut self, message_range: OffloadedRange, values: Vec<MessageRangeValue>) {
        self.0.push((message_range, values));
    }

    fn values(&self, message_range: &OffloadedRange) -> Option<&[MessageRangeValue]> {
        let mut all = self.0.iter();
        let found = all.find(|(one, _)| one == message_range);
        found.map(|(_, values)| values.as_slice())
    }
}

/// A view of the state as if no message were in the cold tier.
///
/// A read that needs a missing range leaves it out and records it in [`TieredView::missing`]. The
/// caller must then discard the result, fetch the missing ranges, and read again.
pub struct TieredView<'a, V> {
    hot: &'a V,
    rehydrated: &'a RehydratedRanges,
    missing: RefCell<Vec<OffloadedRange>>,
}

impl<'a, V: ReadView> TieredView<'a, V> {
    /// Creates a view of the state with rehydrated ranges.
    pub fn new(hot: &'a V, rehydrated: &'a RehydratedRanges) -> Self {
        TieredView {
            hot,
            rehydrated,
            missing: RefCell::default(),
        }
    }

    /// The ranges that were missing. If there are any, all results read from this view are invalid.
    pub fn missing(self) -> Vec<OffloadedRange> {
        self.missing.into_inner()
    }

    fn add_missing(&self, message_range: OffloadedRange) {
        let mut missing = self.missing.borrow_mut();
        if !missing.contains(&message_range) {
            missing.push(message_range);
        }
    }

    /// Reads a value that is not in the state.
    #[cold]
    fn cold(&self, key: &[u8]) -> Option<Bytes> {
        let (conversation, seq, part) = position(key)?;
        let Some(message_range) = offloaded_range_at(self.hot, &conversation, seq) else {
            // The range may have been rehydrated into the state since.
            return self.hot.get(key);
        };
        let Some(values) = self.rehydrated.values(&message_range) else {
            self.add_missing(message_range);
            return None;
        };
        let is_it = |value: &&MessageRangeValue| (value.seq, value.part) == (seq, part);
        values.iter().find(is_it).map(|value| value.value.clone())
    }

    /// Passes the offloaded messages of a range to `f`. False if the cold tier has none, either.
    fn scan_cold(
        &self,
        conversation: &ConversationId,
        (mut first, mut last): (Seq, Seq),
        reverse: bool,
        f: ScanCallback<'_>,
    ) -> ControlFlow<(), bool> {
        let keys = ConversationKeys::new(conversation);
        let mut is_any = false;
        while first <= last {
            let Some(message_range) = one_of(self.hot, conversation, (first, last), reverse) else {
                break;
            };
            is_any = true;
            let Some(values) = self.rehydrated.values(&message_range) else {
                // A user who scrolls will need the following range soon.
                let beyond = if reverse {
                    (Seq(1), message_range.first.previous())
                } else {
                    (message_range.last.next(), Seq(u64::MAX))
                };
                let next = one_of(self.hot, conversation, beyond, reverse);
                self.add_missing(message_range);
                next.into_iter().for_each(|next| self.add_missing(next));
                return ControlFlow::Break(());
            };
            let is_included =
                |value: &&MessageRangeValue| value.part == 0 && (first..=last).contains(&value.seq);
            let mut included = values.iter().filter(is_included);
            while let Some(value) = if reverse {
                included.next_back()
            } else {
                included.next()
            } {
                f(&keys.messages().key(value.seq), &value.value)?;
            }
            if reverse {
                last = message_range.first.previous()
            } else {
                first = message_range.last.next()
            }
        }
        ControlFlow::Continue(is_any)
    }

    /// Scans messages in the state and in the cold tier. Timelines have no gaps: a message that is
    /// not in the state was offloaded or trimmed.
    fn scan_messages(
        &self,
        conversation: &ConversationId,
        (mut first, mut last): (Seq, Seq),
        reverse: bool,
        f: ScanCallback<'_>,
    ) -> ControlFlow<()> {
        let keys = ConversationKeys::new(conversation);
        let mut last_empty_gap = None;
        while first <= last {
            let range = keys.messages().between(first, last);
            let (mut beyond, mut flow) = (None, ControlFlow::Continue(()));
            range.reversed(reverse).scan(self.hot, |entry| {
                let seq = entry.id();
                if seq != if reverse { last } else { first } {
                    beyond = Some(seq);
                    return ControlFlow::Break(());
                }
                if reverse {
                    last = seq.previous()
                } else {
                    first = seq.next()
                }
                flow = f(entry.key, entry.value);
                flow
            });
            flow?;
            if first > last {
                break;
            }
            let gap = match (beyond, reverse) {
                (None, _) => (first, last),
                (Some(seq), false) => (first, seq.previous()),
                (Some(seq), true) => (seq.next(), last),
            };
            let is_any = self.scan_cold(conversation, gap, reverse, f);
            let ControlFlow::Continue(is_any) = is_any else {
                return ControlFlow::Break(());
            };
            if !is_any && last_empty_gap != Some(gap) {
                // The messages may have been rehydrated between the two scans. Try once more.
                last_empty_gap = Some(gap);
                continue;
            }
            match (reverse, gap.1.0.checked_add(1)) {
                (true, _) => last = gap.0.previous(),
                (false, Some(next)) => first = Seq(next),
                (false, None) => break,
            }
        }
        ControlFlow::Continue(())
    }
}

impl<V: ReadView> ReadView for TieredView<'_, V> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.hot.get(key).or_else(|| self.cold(key))
    }

    fn get_many(&self, keys: &[&[u8]]) -> Vec<Option<Bytes>> {
        let hot = self.hot.get_many(keys).into_iter().zip(keys);
        hot.map(|(value, key)| value.or_else(|| self.cold(key)))
            .collect()
    }

    fn last_byte(&self, key: &[u8]) -> Option<u8> {
        self.hot.last_byte(key)
    }

    fn peek(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) {
        let mut is_hot = false;
        self.hot.peek(key, &mut |value| {
            is_hot = true;
            visit(value);
        });
        if !is_hot {
            self.cold(key).iter().for_each(|value| visit(value));
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
        let start = match kind_of(from) {
            Some(MESSAGE) => position(from),
            _ => None,
        };
        let Some((conversation, first, _)) = start else {
            return self.hot.scan(from, to, reverse, f);
        };
        // The end of an open range is shorter than a key.
        let end = (to.len() == from.len()).then(|| position(to)).flatten();
        let last = end.map_or(Seq(u64::MAX), |(_, end, _)| end.previous());
        // The result only says whether the callback stopped the scan.
        _ = self.scan_messages(&conversation, (first, last), reverse, f);
    }

    fn scan_ranges(&self, ranges: &[(&[u8], &[u8])], f: ScanCallback<'_>) {
        self.hot.scan_ranges(ranges, f);
    }
}
