//! Queries on the cold tier: the messages that can be offloaded, the locations of offloaded ones,
//! and [`TieredView`], a view that combines the state with rehydrated ranges.
//!
//! The *cold tier* is an object store. An *offloaded range* is a run of old messages that has moved
//! there, into a file called a *segment*. The state keeps its location under the `seq` of its last
//! entry. To *rehydrate* a range is to fetch it again. Entries are *trimmed* when the retention
//! deletes them. Messages that will expire stay in the state, also inside a range.
//!
//! The *state* is the shard's own store, and a conversation's *head* its summary record. A value's
//! *part* is 0 for the message, and `n + 1` for its former content number `n`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::command::MoveOffloadTimer;
use crate::ids::{ConversationId, MessageId, Seq, SlotRange, TimestampMs, UserId};
use crate::keys::{ConversationKeys, EDIT_RECORD, KeyRange, MESSAGE, SlotKeys, kind_of, slot_of};
use crate::read::used_slots;
use crate::records::{
    ConversationHead, ConversationKind, Deletion, MessageChanges, MessageRecord,
    OffloadedRangeRecord, Record as _, SegmentUse,
};
use crate::shards::read as slots;
use crate::tiers::{
    MESSAGE_RANGE_BYTES, MESSAGE_RANGE_BYTES_MAX, MESSAGE_RANGE_ENTRIES, MessageRange,
    MessageRangeValue, OffloadedRange, SegmentId,
};
use crate::view::{ReadView, ScanCallback, intact};

/// The number of ranges with which a page ends. Each may need a request to the object store.
/// A query learns of both limits through `is_exhausted`, and names the start of its next page.
const PAGE_RANGES_MAX: usize = 32;
/// The size of their decompressed blocks with which a page ends, in bytes.
const PAGE_BLOCK_BYTES_MAX: u64 = 4 << 20;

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

/// The segments that a slot range refers to, and how much of each.
pub fn segment_uses(view: &impl ReadView, slots: SlotRange) -> BTreeMap<SegmentId, SegmentUse> {
    let mut all: BTreeMap<SegmentId, SegmentUse> = BTreeMap::new();
    for slot in used_slots(view, slots, slots.first) {
        SlotKeys(slot).segment_uses().all().for_each(view, |entry| {
            let (sums, of_slot) = (all.entry(entry.id()).or_default(), entry.record());
            sums.messages += of_slot.messages;
            sums.bytes += of_slot.bytes;
        });
    }
    all
}

/// The ranges of a conversation in a segment that begin from `first` through `last`, or contain
/// `first`: the last entry of each, and its number of messages.
pub fn offloaded_to(
    view: &impl ReadView,
    conversation: &ConversationId,
    (first, last): (Seq, Seq),
    segment: SegmentId,
) -> Vec<(Seq, u64)> {
    let ranges = ConversationKeys::new(conversation).offloaded();
    let mut found = Vec::new();
    ranges.starting_at(first).scan(view, |entry| {
        let record = entry.record();
        if record.first > last {
            return ControlFlow::Break(());
        }
        if record.location.segment == segment {
            found.push((entry.id(), record.messages.into()));
        }
        ControlFlow::Continue(())
    });
    found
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
    /// The minimum number of entries in a range, at least 1.
    pub range_entries_min: u64,
    /// Webhooks are enabled, so entries stay until their events were sent.
    pub webhooks_enabled: bool,
}

/// Says that a conversation may have messages to offload once a time is old enough. It does not
/// depend on the configured ages, so these may change at any time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffloadTimer {
    /// The conversation.
    pub conversation: ConversationId,
    /// Its kind, which selects the age.
    pub kind: ConversationKind,
    /// The time from which the age counts.
    pub at: TimestampMs,
}

/// At most `limit` offload timers of a slot range whose times are before that of their kind. Reads
/// one further key for each slot and kind, and no conversation.
pub fn due_offload_timers(
    view: &impl ReadView,
    slots: SlotRange,
    before: impl Fn(ConversationKind) -> Option<TimestampMs>,
    limit: usize,
) -> Vec<OffloadTimer> {
    let mut due = Vec::new();
    for slot in used_slots(view, slots, slots.first) {
        // Timers are ordered by kind and then by time. So the first one that is not due ends its
        // kind, and the scan continues after that kind's number. Kinds are numbered from 1.
        let mut after = Some(0);
        while let Some(done) = after.filter(|_| due.len() < limit) {
            after = SlotKeys(slot)
                .offload_timers_after(done)
                .find(view, |entry| {
                    let (kind, (at, conversation)) = entry.id();
                    if due.len() == limit || before(kind).is_none_or(|before| at >= before) {
                        return Some(kind as u8);
                    }
                    due.push(OffloadTimer {
                        conversation,
                        kind,
                        at,
                    });
                    None
                });
        }
    }
    due
}

/// The command that moves a due timer to the time of the entry that the next range waits for. None
/// if the timer stays due: a range is left, or old entries wait for their delivery.
pub fn next_offload_timer(
    view: &impl ReadView,
    timer: OffloadTimer,
    which: &OffloadCriteria,
) -> Option<MoveOffloadTimer> {
    let keys = ConversationKeys::new(&timer.conversation);
    // The head is read first, so the command notices all later changes.
    let head = keys.head().get(view).unwrap_or_default();
    let time = |seq: Seq| keys.messages().get(view, seq).map(|message| message.at);
    let processed = processed_through(view, &keys, &head, which.webhooks_enabled);
    // Imported entries, or the next old entry, still wait for their delivery; or a range is ready.
    if processed < head.imported_through
        || time(processed.next()).is_some_and(|at| at < which.before)
        || next_offloadable(view, &timer.conversation, Seq(0), which).is_some()
    {
        return None;
    }

    // The next range needs its own last entry to be old, and enough newer entries that stay. Wait
    // for the first of these positions that exists and is still young. With none, the timer is
    // deleted, and the next entry sets it again.
    let done = offloaded_through(view, &timer.conversation).max(head.trimmed_through);
    let whole = done.0 + which.range_entries_min;
    let awaited = [
        whole,
        whole.saturating_add(which.hot_entries_min),
        head.last_seq.0,
    ];
    let mut times = awaited.into_iter().map(Seq).filter_map(time);
    Some(MoveOffloadTimer {
        to: times.find(|at| *at >= which.before),
        from: head.offload_at.unwrap_or(timer.at),
        last_seq: head.last_seq,
        kind: timer.kind,
        conversation: timer.conversation,
    })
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
    let processed = processed_through(view, &keys, &head, which.webhooks_enabled);
    // A quiet conversation has only old messages, so waiting would not make its range longer.
    let is_quiet = head.last_message.at < which.before && processed >= head.last_message.seq;
    let end = end.min(processed);
    // Conversation lists show the last message, however many system messages follow it.
    let end = match head.last_message.seq {
        Seq(0) => end,
        seq => end.min(seq.previous()),
    };

    let mut next = after.max(head.trimmed_through).next();
    loop {
        // `is_whole` says that the run is long or large enough for a range.
        let run_in =
            |bounds: (Seq, Seq)| old_messages(view, &keys, bounds, which, head.imported_through);
        let (first, mut last, mut is_whole) = run_in((next, end))?;
        // Expiring messages stayed when the range around them was offloaded. They belong to no other.
        match next_offloaded_range(view, conversation, first) {
            Some(offloaded) if offloaded.first <= first => {
                next = offloaded.last.next();
                continue;
            }
            Some(offloaded) if offloaded.first <= last => {
                // The run reaches into an offloaded range, so it must end before that.
                (_, last, is_whole) = run_in((first, offloaded.first.previous()))?;
            }
            _ => {}
        }
        // Only the first range may be short, so no short range lies between two others.
        if is_whole || (is_quiet && after.max(offloaded_through(view, conversation)) == Seq(0)) {
            let message_range = message_range(view, &keys, first, last);
            if !message_range.values.is_empty() {
                return Some(message_range);
            }
        }
        next = last.next();
    }
}

/// The first consecutive old messages of a range, up to the size limits of an offloaded range, and
/// whether they are enough for one.
/// The result is the first seq, the last seq, and that flag.
fn old_messages(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    (from, end): (Seq, Seq),
    which: &OffloadCriteria,
    imported_through: Seq,
) -> Option<(Seq, Seq, bool)> {
    let mut found: Option<(Seq, Seq, bool)> = None;
    // `full_at` is the entry with which the range has its usual size. The scan continues beyond it,
    // so that a short rest joins this range.
    let (mut bytes, mut full_at) = (0, None::<Seq>);
    let range = keys.messages().between(from, end.max(from.previous()));
    range.scan(view, |entry| {
        let (seq, message) = (entry.id(), entry.record_without_contents());
        if message.at >= which.before && found.is_none() && seq <= imported_through {
            // The system message that created the group is newer than the imported messages after
            // it. Skip it.
            return ControlFlow::Continue(());
        }
        let follows = found.is_none_or(|(_, last, _)| last.next() == seq);
        if !follows || bytes >= MESSAGE_RANGE_BYTES_MAX || message.at >= which.before {
            return ControlFlow::Break(());
        }

        let first = found.map_or(seq, |(first, ..)| first);
        if let Some(last) = full_at.filter(|last| seq.0 - last.0 >= which.range_entries_min) {
            // The rest is enough for a range of its own.
            found = Some((first, last, true));
            return ControlFlow::Break(());
        }

        bytes += entry.value.len();
        for edit in 0..message.changes().edits {
            let key = keys.edit_records().key((seq, edit));
            view.peek(&key, &mut |former| bytes += former.len());
        }
        let entries = seq.0 - first.0 + 1;
        let is_whole = entries >= which.range_entries_min || bytes >= MESSAGE_RANGE_BYTES_MAX;
        if is_whole && (bytes >= MESSAGE_RANGE_BYTES || entries >= MESSAGE_RANGE_ENTRIES) {
            full_at.get_or_insert(seq);
        }
        found = Some((first, seq, is_whole));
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
    next_offloaded_range(view, conversation, seq).filter(|range| range.first <= seq)
}

/// The sender of the messages that replace lost ones, whose senders are lost, too.
const UNKNOWN_SENDER: &str = "unknown";

/// A deleted message in place of the one that is `distance` entries before the end of a range. Its
/// id and time keep it in order with the messages around the range. With `deleted_at` 0, it is a
/// placeholder for one query.
fn tombstone(range: &OffloadedRangeRecord, distance: u64, deleted_at: TimestampMs) -> Bytes {
    let record = MessageRecord {
        message_id: MessageId(range.last_id.0.saturating_sub(distance)),
        sender: UserId::copied(UNKNOWN_SENDER).expect("the id is valid"),
        client_message_id: None,
        at: range.last_at,
        countable: true,
        content: Bytes::new(),
        changes: Some(Box::new(MessageChanges {
            deleted: Some(Deletion {
                by: None,
                at: deleted_at,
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
        reached: None,
    };
    record.encoded()
}

/// Messages that were deleted at `now`, in place of those of a range that the cold tier has lost.
pub fn tombstones(
    view: &impl ReadView,
    lost: &OffloadedRange,
    now: TimestampMs,
) -> Vec<MessageRangeValue> {
    let keys = ConversationKeys::new(&lost.conversation);
    let Some(mut record) = keys.offloaded().get(view, lost.last) else {
        return Vec::new();
    };
    let first = lost
        .first
        .max(trimmed_through(view, &lost.conversation).next());
    let mut values = Vec::new();
    for seq in (first.0..=lost.last.0).rev().map(Seq) {
        if let Some(kept) = keys.messages().get(view, seq) {
            // This message has stayed in the state. Times never decrease along a timeline, so the
            // tombstones before it must not be later than it.
            record.last_at = kept.at;
            continue;
        }
        let (part, value) = (0, tombstone(&record, lost.last.0 - seq.0, now));
        values.push(MessageRangeValue { seq, part, value });
    }
    values.reverse();
    values
}

/// Whether the retention of its conversation keeps no message of a range.
pub fn is_past_retention(view: &impl ReadView, range: &OffloadedRange, now: TimestampMs) -> bool {
    let keys = ConversationKeys::new(&range.conversation);
    let (head, record) = (
        keys.head().get(view),
        keys.offloaded().get(view, range.last),
    );
    head.zip(record).is_some_and(|(head, record)| {
        let retention = head.rules.effective_retention();
        retention
            .ends(record.last_at)
            .is_some_and(|ends| ends <= now)
            || retention.outnumbers(range.last, head.retained_through)
    })
}

/// The first offloaded range that ends at `first` or later.
pub fn next_offloaded_range(
    view: &impl ReadView,
    conversation: &ConversationId,
    first: Seq,
) -> Option<OffloadedRange> {
    let (last, record) = overlapping_range(view, conversation, (first, Seq(u64::MAX)), false)?;
    Some(offloaded(conversation.clone(), last, record))
}

/// The first or last offloaded range that overlaps the given range, with its last entry.
/// `reverse` selects the last one.
fn overlapping_range(
    view: &impl ReadView,
    conversation: &ConversationId,
    (first, last): (Seq, Seq),
    reverse: bool,
) -> Option<(Seq, OffloadedRangeRecord)> {
    let keys = ConversationKeys::new(conversation);
    let look = |range: KeyRange<Seq, OffloadedRangeRecord>| range.records(view, 1).pop();
    // Look for the range that contains `end`, or else the next one after it.
    let end = if reverse { last } else { first };
    let found = look(keys.offloaded().starting_at(end)).filter(|(_, range)| range.first <= last);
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
    /// Adds a range with all its values, ordered by message and part. A lost range has none.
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
/// The messages of a range that is lost, or not fetched yet, are
/// [placeholders](MessageRecord::is_unavailable). So one run of a query finds all ranges of its page.
/// If some are [missing](TieredView::missing), the caller must discard the result, fetch them, and
/// read again.
pub struct TieredView<'a, V> {
    hot: &'a V,
    rehydrated: &'a RehydratedRanges,
    /// The ranges that the reads have needed.
    used: RefCell<Vec<OffloadedRange>>,
}

impl<'a, V: ReadView> TieredView<'a, V> {
    /// Creates a view of the state with rehydrated ranges, for one query.
    pub fn new(hot: &'a V, rehydrated: &'a RehydratedRanges) -> Self {
        TieredView {
            hot,
            rehydrated,
            used: RefCell::default(),
        }
    }

    /// The ranges that were missing. If there are any, all results read from this view are invalid.
    pub fn missing(self) -> Vec<OffloadedRange> {
        let mut ranges = self.used.into_inner();
        ranges.retain(|range| self.rehydrated.values(range).is_none());
        ranges
    }

    /// Records the use of a range. Returns the function that reads a part of one of its messages.
    fn open(
        &self,
        conversation: &ConversationId,
        (last, record): (Seq, OffloadedRangeRecord),
    ) -> impl Fn(Seq, u32) -> Option<Bytes> {
        let range = offloaded(conversation.clone(), last, record.clone());
        let values = self.rehydrated.values(&range).unwrap_or_default();
        if !self.used.borrow().contains(&range) {
            self.used.borrow_mut().push(range);
        }
        move |seq, part| {
            // The range is lost, or not fetched yet: return a placeholder.
            if values.is_empty() && part == 0 {
                return Some(tombstone(&record, last.0 - seq.0, TimestampMs(0)));
            }
            let found = values.binary_search_by_key(&(seq, part), |value| (value.seq, value.part));
            found.ok().map(|index| values[index].value.clone())
        }
    }

    /// Reads a value that is not in the state.
    #[cold]
    fn cold(&self, key: &[u8]) -> Option<Bytes> {
        let (conversation, seq, part) = position(key)?;
        match overlapping_range(self.hot, &conversation, (seq, seq), false) {
            Some(range) => self.open(&conversation, range)(seq, part),
            // The range may have been rehydrated into the state since.
            None => self.hot.get(key),
        }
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
            let Some((end, record)) =
                overlapping_range(self.hot, conversation, (first, last), reverse)
            else {
                break;
            };
            is_any = true;
            let start = record.first;
            let read = self.open(conversation, (end, record));
            let mut seqs = (start.max(first).0..=end.min(last).0).map(Seq);
            while let Some(seq) = if reverse {
                seqs.next_back()
            } else {
                seqs.next()
            } {
                if let Some(value) = read(seq, 0) {
                    f(&keys.messages().key(seq), &value)?;
                }
            }
            if reverse {
                last = start.previous()
            } else {
                first = end.next()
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
        // `first..=last` is the part that remains. It shrinks from the end at which the scan
        // begins.
        let mut last_empty_gap = None;
        while first <= last {
            // Pass on the messages in the state up to the first gap. `beyond` is the one after the gap.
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

            // Fill the gap from the cold tier.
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

            // Continue after the gap. An open range ends at `u64::MAX`, which nothing follows.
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
        // Only appended keys are read this way, and they are never offloaded.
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
        // `to` is exclusive, so `last` is the entry before it.
        let end = (to.len() == from.len()).then(|| position(to)).flatten();
        let last = end.map_or(Seq(u64::MAX), |(_, end, _)| end.previous());
        // The result only says whether the callback stopped the scan.
        _ = self.scan_messages(&conversation, (first, last), reverse, f);
    }

    fn scan_ranges(&self, ranges: &[(&[u8], &[u8])], f: ScanCallback<'_>) {
        // The callers of `scan_ranges` must not ask for messages, so the state has all these keys.
        self.hot.scan_ranges(ranges, f);
    }

    fn is_exhausted(&self) -> bool {
        let used = self.used.borrow();
        let bytes = used.iter().map(|range| range.location.content_bytes());
        used.len() >= PAGE_RANGES_MAX || bytes.sum::<u64>() >= PAGE_BLOCK_BYTES_MAX
    }
}
