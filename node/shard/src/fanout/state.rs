//! The decisions of the fan-out, without I/O: which entries are sent next to which inbox shards.
//!
//! The *outbox* in a shard's state has each conversation's last delivered entry. A new leader
//! *recovers* by reading it. A *generation* is a unique number of a recovery or of a conversation's
//! state, by which late reads and answers for an earlier one are ignored. A *round* sends the
//! collected batches.
//!
//! Each destination collects one batch while another is in flight. Beyond that, conversations lag,
//! and their entries are read from the store later. So is an entry whose recipients are not cached.
//! A [`Read`] runs without the mutex, and each conversation has at most one. Heavy conversations
//! also lag while the `window` is full, and a lasting `overload` throttles them.
//!
//! An entry is *dispatched* once it is in the batches for its recipients' shards, the *destinations*.
//! It is *accepted* when all of them have answered, and *delivered* when all have applied it. The
//! *head* is the last stored entry. A conversation *lags* while its head is not dispatched. It is
//! *heavy* if it has many recipients, or many deliveries that are not accepted.
//!
//! Owner of the state: [`FanoutState`], under the mutex of the fan-out. Invariants for each
//! conversation: delivered ≤ accepted ≤ dispatched ≤ head; entries go to a destination in the order of their
//! seq. A destination has at most one batch in flight, and keeps that order for each user (see
//! `destination`). Together with the idempotency of the inbox shards, each entry is delivered exactly once
//! and in order, even after crashes. Entries that a split has moved to another shard never count as
//! delivered here: the other shard has their outbox.

mod destination;
mod overload;
mod progress;
mod read;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::command::{DeliverRef, TypedCommand as _};
use carillon_core::ids::{ConversationId, Seq, ShardId, SlotRange, TimestampMs, UserId};
use carillon_core::records::MessageRecord;
use carillon_routing::operation::{BatchAnswer, Route};
use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};

use crate::fanout::batch::LiveRecipients;
use destination::Destination;
use overload::Overload;
use progress::Progress;
use read::is_for_all;
pub use read::{Prepared, Read, Recipients, Source};
pub use window::BatchLatency;
use window::{LIGHT_DELIVERIES_MAX, LIGHT_RECIPIENTS_MAX, Turn, Window};

/// Maximum number of threads that read entries of lagging conversations.
const READERS_MAX: usize = 32;
/// Number of lagging conversations for which one more thread starts.
const CONVERSATIONS_PER_READER: usize = 4;
/// The age from which an accepted entry is on the devices that waited for it, in milliseconds.
const ARRIVAL_MS: i64 = 100;
/// A full cache of recipients evicts one part in this many.
const EVICTED_PARTS: usize = 16;

struct Conversation {
    shard: ShardId,
    /// Distinguishes this state from an earlier one of the same conversation.
    generation: u64,
    /// The entries that are in all inboxes.
    delivered: Progress,
    /// Also those in delivery buffers.
    accepted: Progress,
    dispatched: Seq,
    head: Seq,
    /// The users who show all entries from this one through `head` as live messages.
    live: (Seq, LiveRecipients),
    /// Valid until the next entry that is not [`is_for_all`], such as a system message.
    recipients: Option<Arc<Recipients>>,
    /// The time of the last dispatched entry.
    used_at: TimestampMs,
    /// The number of recipients of the last entry that was read.
    recipient_count: usize,
    /// The destination whose full batch has stopped the next entry.
    full_destination: Option<ShardId>,
}

impl Conversation {
    fn new(shard: ShardId, generation: u64, delivered: Seq, head: Seq) -> Self {
        Self {
            shard,
            generation,
            delivered: Progress::new(delivered),
            accepted: Progress::new(delivered),
            dispatched: delivered,
            head,
            live: (head, LiveRecipients::default()),
            recipients: None,
            used_at: TimestampMs(0),
            recipient_count: 0,
            full_destination: None,
        }
    }

    /// Makes a new entry the head. `live` has the streams that got it directly, as a live message.
    /// Their users need not wait for the delivery, so its shard may buffer it.
    fn add_entry(&mut self, seq: Seq, at: TimestampMs, live: &LiveRecipients) {
        if self.live.1 != *live {
            // A device drops a live message while it lacks the entry before it. Unless that entry
            // has arrived by its delivery, only the streams that got both entries live count.
            let has_arrived =
                self.accepted.through == self.head && at > self.used_at.later(ARRIVAL_MS);
            let shown = if has_arrived {
                live.clone()
            } else {
                live.among(&self.live.1)
            };
            if shown != self.live.1 {
                self.live = (seq, shown);
            }
        }
        self.head = seq;
    }

    /// The deliveries that are not dispatched.
    fn backlog(&self) -> u64 {
        (self.head.0 - self.dispatched.0) * self.recipient_count as u64
    }

    fn is_heavy(&self) -> bool {
        let pending = (self.head.0 - self.accepted.through.0) * self.recipient_count as u64;
        self.recipient_count > LIGHT_RECIPIENTS_MAX || pending > LIGHT_DELIVERIES_MAX
    }

    fn next_read(&self, id: ConversationId, turn: Option<Turn>) -> Read {
        Read {
            shard: self.shard,
            item: ItemRef {
                conversation: id,
                generation: self.generation,
                seq: self.dispatched.next(),
            },
            cached: self.recipients.clone(),
            turn,
        }
    }
}

/// The entry to which a delivery in a batch belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ItemRef {
    conversation: ConversationId,
    generation: u64,
    seq: Seq,
}

/// Entries that are stored while the outbox is read: the first and last one of each conversation.
struct OutboxRecovery {
    generation: u64,
    stored: HashMap<ConversationId, (Seq, Seq)>,
}

/// What an entry waits for when it cannot be dispatched.
#[derive(PartialEq)]
enum Wait {
    /// The next round of batches: a batch is full, or the read has failed.
    Round,
    /// Its turn among the heavy conversations.
    Turn,
}

/// The deliveries from conversations led by this node to inbox shards. Decides which batches are
/// sent next.
#[derive(Default)]
pub struct FanoutState {
    leader_of: HashSet<ShardId>,
    recovering: HashMap<ShardId, OutboxRecovery>,
    conversations: HashMap<ConversationId, Conversation>,
    /// At least the memory of the cached recipients. [`Self::shrink`] makes it exact.
    cached_bytes: usize,
    destinations: BTreeMap<ShardId, Destination>,
    /// The lagging conversations that wait for a reader.
    lagging: VecDeque<ConversationId>,
    /// Those that wait for the next round, mostly because a batch is full.
    blocked: Vec<ConversationId>,
    /// Limits the deliveries of heavy conversations, and has those that wait for their turn.
    window: Window,
    /// The conversations in the three queues above or with a [`Read`], and the tick since which they lag.
    lagging_since: HashMap<ConversationId, u64>,
    overload: Overload,
    readers: usize,
    /// The last read was for a heavy conversation, so a light one comes next.
    last_read_had_turn: bool,
    /// The last delivered entries that the outboxes do not have yet.
    advanced: BTreeMap<ShardId, HashMap<ConversationId, Seq>>,
    /// The last generation that was assigned.
    generation: u64,
    /// Shards that were merged into their neighbours, together with their outboxes.
    merged_away: HashSet<ShardId>,
}

impl FanoutState {
    /// Starts leading a shard, whose outbox must be read now. Returns the number for
    /// [`FanoutState::finish_recovery`].
    pub fn begin_recovery(&mut self, shard: ShardId) -> u64 {
        self.stop_leading(shard);
        self.generation += 1;
        let recovery = OutboxRecovery {
            generation: self.generation,
            stored: HashMap::new(),
        };
        self.recovering.insert(shard, recovery);
        self.generation
    }

    /// Handles new routing: drops unsent batches, because they were grouped by the old routing, and
    /// restarts the recovery of all shards led here, as in [`FanoutState::begin_recovery`]. So
    /// nothing is sent after a dropped entry.
    pub fn reroute(&mut self) -> Vec<(ShardId, u64)> {
        self.destinations
            .values_mut()
            .for_each(Destination::reroute);
        let recovering = self.recovering.keys();
        let shards: Vec<ShardId> = self.leader_of.iter().chain(recovering).copied().collect();
        shards
            .into_iter()
            .map(|shard| (shard, self.begin_recovery(shard)))
            .collect()
    }

    /// Handles a batch that was rejected because some of its users are in another shard.
    pub fn moved(&mut self, to: ShardId) {
        if let Some(destination) = self.destinations.get_mut(&to) {
            destination.moved();
        }
    }

    /// Adds the outbox of a shard: conversation, last delivered entry, last entry. `slots` are the
    /// slots that the shard still has, since a split may have moved others during the read. Does
    /// nothing if the shard is no longer led here, or a newer recovery has started.
    pub fn finish_recovery(
        &mut self,
        shard: ShardId,
        generation: u64,
        undelivered: Vec<(ConversationId, Seq, Seq)>,
        slots: SlotRange,
    ) {
        let known = self.recovering.get(&shard);
        if known.is_none_or(|known| known.generation != generation) {
            return;
        }
        let mut stored = self
            .recovering
            .remove(&shard)
            .map_or_else(HashMap::new, |known| known.stored);
        self.leader_of.insert(shard);
        // No round may follow: a reroute has dropped the full batches that blocked them.
        self.unblock();

        // Entries that were stored during the read may be later than the head that it found.
        let mut all: Vec<(ConversationId, Seq, Seq)> = undelivered
            .into_iter()
            .map(|(conversation, delivered, head)| {
                let newer = stored.remove(&conversation).map_or(head, |(_, last)| last);
                (conversation, delivered, head.max(newer))
            })
            .collect();
        // If the outbox has no entry of a conversation, everything before the newly stored entries
        // is delivered.
        let rest = stored.into_iter();
        all.extend(
            rest.map(|(conversation, (first, last))| (conversation, Seq(first.0 - 1), last)),
        );
        // For conversations that a split has moved away, a missing outbox does not mean that
        // everything is delivered.
        all.retain(|(conversation, _, _)| slots.contains(conversation.slot()));

        for (conversation, delivered, head) in all {
            self.generation += 1;
            let state = Conversation::new(shard, self.generation, delivered, head);
            self.conversations.insert(conversation.clone(), state);
            self.mark_lagging(&conversation);
        }
    }

    /// Stops leading a shard. Its new leader continues from the outbox.
    pub fn stop_leading(&mut self, shard: ShardId) {
        self.recovering.remove(&shard);

        // The queues keep the ids of the removed conversations. `enqueue` drops each when it comes
        // up.
        if self.leader_of.remove(&shard) {
            self.conversations
                .retain(|_, conversation| conversation.shard != shard);
            self.advanced.remove(&shard);
        }
    }

    /// Ends a shard that was merged into its neighbour. It never has a leader again.
    pub fn end(&mut self, shard: ShardId) {
        self.stop_leading(shard);
        self.merged_away.insert(shard);
    }

    /// Whether the shard was merged into its neighbour.
    pub fn has_ended(&self, shard: ShardId) -> bool {
        self.merged_away.contains(&shard)
    }

    /// Handles an entry stored in a shard led here, which still has the conversation. Returns
    /// whether it is dispatched. Does not read the store.
    /// Entries must come in the order of their seq. After a recovery, all conversations with
    /// undelivered entries have a state here. So one without a state is delivered up to `seq`.
    pub fn stored(
        &mut self,
        shard: ShardId,
        id: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
        live: &LiveRecipients,
        source: &impl Source,
    ) -> bool {
        if let Some(recovery) = self.recovering.get_mut(&shard) {
            let known = recovery.stored.entry(id.clone()).or_insert((seq, seq));
            known.1 = seq;
            return false;
        }
        if !self.leader_of.contains(&shard) {
            return false;
        }

        let generation = &mut self.generation;
        let mut new_state = || {
            *generation += 1;
            let before = Seq(seq.0 - 1);
            Conversation::new(shard, *generation, before, before)
        };
        let conversation = match self.conversations.entry(id.clone()) {
            Entry::Vacant(_) => {
                // The id may be a slice of a log entry, which the cache must not keep.
                let id = ConversationId::copied(id.as_str()).unwrap_or_else(|_| id.clone());
                self.conversations.entry(id).or_insert(new_state())
            }
            Entry::Occupied(occupied) => {
                let conversation = occupied.into_mut();
                if conversation.shard != shard {
                    // The conversation belonged to another shard, and its outbox was empty when it
                    // moved.
                    *conversation = new_state();
                }
                conversation
            }
        };
        if seq <= conversation.head {
            return false; // already read from the outbox
        }

        // The usual case needs no read: all earlier entries are dispatched, and the recipients are cached.
        let next_in_line =
            conversation.dispatched.0 + 1 == seq.0 && conversation.head == conversation.dispatched;
        conversation.add_entry(seq, record.at, live);
        if next_in_line && conversation.recipients.is_some() && is_for_all(record) {
            let prepared = conversation
                .next_read(id.clone(), None)
                .prepare(record, source);
            if prepared
                .is_some_and(|prepared| self.dispatch(id, seq, record, prepared, None).is_ok())
            {
                return true;
            }
        }

        self.mark_lagging(id);
        false
    }

    fn is_full(&self, to: &ShardId) -> bool {
        let destination = self.destinations.get(to);
        destination.is_some_and(|destination| destination.writer.is_full())
    }

    /// The deliveries in the window. Those to an unavailable destination do not count: they would
    /// stop all others.
    fn heavy_deliveries(&self) -> usize {
        self.destinations
            .values()
            .filter(|destination| destination.is_available())
            .flat_map(|destination| destination.in_flight.iter().chain([&destination.collected]))
            .map(|batch| batch.heavy_deliveries)
            .sum()
    }

    /// Adds the next entry of a conversation to the batches of its destinations.
    fn dispatch(
        &mut self,
        id: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
        prepared: Prepared,
        turn: Option<&Turn>,
    ) -> Result<(), Wait> {
        let recipients = &prepared.recipients;
        let mut shards = recipients.shards.iter().map(|(shard, ..)| *shard);
        let full_destination = shards.find(|shard| self.is_full(shard));
        let Some(conversation) = self.conversations.get_mut(id) else {
            return Ok(());
        };
        debug_assert!(
            seq == conversation.dispatched.next() && seq <= conversation.head,
            "the entries of a conversation are dispatched once and in order"
        );

        // Keep what the read has found, also if the entry must wait.
        if conversation.recipients.is_none() {
            self.cached_bytes += recipients.cached_bytes();
        }
        // Keep the recipients only if the next message has the same. A system message may change
        // them. Those of a thread depend on its parent, and replies add members.
        let is_cached = is_for_all(record) && !id.is_thread();
        conversation.recipients = is_cached.then(|| recipients.clone());
        conversation.used_at = record.at;
        conversation.recipient_count = recipients.count();
        conversation.full_destination = full_destination;
        let (generation, is_heavy) = (conversation.generation, conversation.is_heavy());
        let live = match &conversation.live {
            (since, live) if *since <= seq => live.clone(),
            _ => LiveRecipients::default(),
        };

        if full_destination.is_some() {
            return Err(Wait::Round);
        }

        // A `turn` is the window's permission for this read, so the entry need not ask again.
        if is_heavy && turn.is_none() && !self.window.is_open(self.heavy_deliveries()) {
            return Err(Wait::Turn);
        }

        let item = ItemRef {
            conversation: id.clone(),
            generation,
            seq,
        };
        let items = self.add_to_batches(&item, record, &prepared, &live, is_heavy);
        self.advance(id, generation, |conversation| {
            conversation.dispatched = seq;
            conversation.accepted.outstanding.push_back(items);
            conversation.delivered.outstanding.push_back(items);
        });
        Ok(())
    }

    /// Adds the deliveries of an entry to the open batch of each destination, and returns their number.
    fn add_to_batches(
        &mut self,
        item: &ItemRef,
        record: &MessageRecord,
        prepared: &Prepared,
        live: &LiveRecipients,
        is_heavy: bool,
    ) -> usize {
        let Prepared {
            recipients,
            message,
            concealed,
            traits,
        } = prepared;
        let mut items = 0;

        // `leaving` are those of `users` whom this entry removes from the conversation.
        for (shard, users, leaving) in &recipients.shards {
            let destination = self.destinations.entry(*shard).or_default();
            if is_heavy {
                destination.collected.heavy_deliveries += users.len();
            }
            let mut add = |message: &[u8], users: &[UserId], leaving: &[UserId]| {
                // Details about single users, such as mentions, are cut to those of this delivery.
                let here = traits.among(users);
                let entry = DeliverRef {
                    conversation: &item.conversation,
                    seq: item.seq,
                    at: record.at,
                    sender: &record.sender,
                    countable: record.countable,
                    delivery_info: here.as_ref().unwrap_or(traits),
                    users,
                    leaving,
                };
                destination
                    .writer
                    .add(message, live, |buffer| entry.encode(buffer));
                destination.collected.items.push(item.clone());
                items += 1;
            };

            if concealed.is_empty() {
                add(&message[..], &users[..], &leaving[..]);
                continue;
            }

            // Some users may not see the members whom the entry names, and get another form of it.
            // A delivery has only one form, so each form needs its own.
            let mut forms: BTreeMap<&Bytes, Vec<UserId>> = BTreeMap::new();
            for user in users {
                let form = concealed.get(user).unwrap_or(message);
                forms.entry(form).or_default().push(user.clone());
            }
            for (form, users) in forms {
                let mut leaving_here = users.clone();
                leaving_here.retain(|user| leaving.contains(user));
                add(&form[..], &users[..], &leaving_here[..]);
            }
        }
        items
    }

    /// Lets the blocked conversations try again, after batches were taken.
    pub fn unblock(&mut self) {
        for id in std::mem::take(&mut self.blocked) {
            self.enqueue(id);
        }
    }

    /// Returns the number of readers to start. Each calls [`Self::next_read`] until it gets `None`.
    pub fn start_readers(&mut self) -> usize {
        let mut ready = self.lagging.len();
        if self.window.has_queue() {
            ready += self.window.ready_turns(self.heavy_deliveries());
        }
        let wanted = ready.div_ceil(CONVERSATIONS_PER_READER);
        let started = wanted.min(READERS_MAX - self.readers);
        self.readers += started;
        started
    }

    /// Returns the next work of a reader, which must end with [`Self::finish_read`].
    pub fn next_read(&mut self) -> Option<Read> {
        while let Some((id, turn)) = self.next_lagging() {
            if let Some(conversation) = self.readable(&id) {
                return Some(conversation.next_read(id, turn));
            }
            // The conversation has caught up, is gone, or waits for a full batch.
            self.window.end_turn(turn);
            self.enqueue(id);
        }
        self.readers -= 1;
        None
    }

    /// Heavy and light conversations alternate: either kind could fill all batches or readers.
    fn next_lagging(&mut self) -> Option<(ConversationId, Option<Turn>)> {
        let prefers_light =
            std::mem::take(&mut self.last_read_had_turn) && !self.lagging.is_empty();
        if !prefers_light
            && self.window.has_queue()
            && let Some((id, turn)) = self.window.start_turn(self.heavy_deliveries())
        {
            self.last_read_had_turn = true;
            return Some((id, Some(turn)));
        }
        Some((self.lagging.pop_front()?, None))
    }

    /// Handles the result of a read. Returns whether the entry is dispatched.
    pub fn finish_read(&mut self, read: Read, found: Option<(MessageRecord, Prepared)>) -> bool {
        let ItemRef {
            conversation: id,
            generation,
            seq,
        } = read.item;
        let known = self.conversations.get(&id);
        // The leader or the routing may have changed during the read.
        let is_current = known.is_some_and(|known| known.generation == generation);
        let result = is_current.then(|| {
            let (record, prepared) = found.ok_or(Wait::Round)?;
            self.dispatch(&id, seq, &record, prepared, read.turn.as_ref())
        });
        self.window.end_turn(read.turn);
        if result == Some(Err(Wait::Round)) {
            self.blocked.push(id);
        } else {
            self.enqueue(id);
        }
        result == Some(Ok(()))
    }

    /// The batches of a round: at most one for each destination.
    pub fn batches(&mut self) -> Vec<(ShardId, Bytes)> {
        for destination in self.destinations.values_mut() {
            destination.is_overdue = destination.writer.items() > 0;
        }
        self.overdue_batches()
    }

    /// The batches that wait for no round, and can be sent now.
    pub fn overdue_batches(&mut self) -> Vec<(ShardId, Bytes)> {
        let all = self.destinations.iter_mut();
        all.filter_map(|(shard, to)| Some((*shard, to.send_overdue(&self.overload)?)))
            .collect()
    }

    /// The shards whose delivery buffers may have entries from here.
    pub fn buffering_shards(&self) -> Vec<ShardId> {
        let buffering = self.destinations.iter().filter(|(_, to)| to.has_kept());
        buffering.map(|(shard, _)| *shard).collect()
    }

    /// Must be called for each of these about four times a second. It may make a batch overdue.
    pub fn check_buffered(&mut self, to: ShardId, leader: Option<Route>) {
        if let Some(destination) = self.destinations.get_mut(&to) {
            destination.check_kept(leader);
        }
    }

    /// Whether the next batch of a destination waits for no round.
    pub fn is_overdue(&self, to: ShardId) -> bool {
        let destination = self.destinations.get(&to);
        destination.is_some_and(|destination| destination.is_overdue)
    }

    /// Handles the answer to a batch. Returns a batch that must be sent in its place.
    pub fn answered(
        &mut self,
        to: ShardId,
        answer: BatchAnswer,
        latency: BatchLatency,
    ) -> Option<Bytes> {
        let used = self.heavy_deliveries();
        let destination = self.destinations.get_mut(&to)?;
        // The only other answer says that the shard has lost its delivery buffer.
        let BatchAnswer::Accepted {
            buffer,
            last_run,
            first_pending,
        } = answer
        else {
            return destination.repeat(&self.overload);
        };
        let batch = destination.in_flight.take()?;
        // More waits than the next batch can take: the batch is full, or the window is the limit.
        self.overload.is_busy |=
            self.is_full(&to) || (batch.heavy_deliveries > 0 && self.window.is_limiting(used));
        // The latency of a batch that has waited for an unavailable shard says nothing about load.
        if !batch.is_stuck {
            self.window.adapt(batch.heavy_deliveries, latency, used);
        }
        // Repeated items were counted as accepted the first time.
        self.count_items(&batch.items[batch.repeated..], |of| &mut of.accepted);
        let destination = self.destinations.get_mut(&to)?;
        for applied in destination.accepted(batch, buffer, last_run, first_pending) {
            self.count_items(&applied.items, |of| &mut of.delivered);
        }
        None
    }

    fn count_items(&mut self, items: &[ItemRef], step: fn(&mut Conversation) -> &mut Progress) {
        for item in items {
            self.advance(&item.conversation, item.generation, |of| {
                step(of).count_item(item.seq)
            });
        }
    }

    /// Changes the progress of a conversation, unless its state is another one by now.
    fn advance(
        &mut self,
        id: &ConversationId,
        generation: u64,
        change: impl FnOnce(&mut Conversation),
    ) {
        let known = self.conversations.get_mut(id);
        let Some(conversation) = known.filter(|known| known.generation == generation) else {
            return;
        };
        change(conversation);
        debug_assert!(
            [&conversation.accepted, &conversation.delivered]
                .iter()
                .all(|step| step.through.0 + step.outstanding.len() as u64
                    == conversation.dispatched.0),
            "each dispatched entry is counted until it is accepted and delivered"
        );

        conversation.accepted.advance();
        if conversation.delivered.advance() {
            self.advanced
                .entry(conversation.shard)
                .or_default()
                .insert(id.clone(), conversation.delivered.through);
        }
    }

    /// The conversations whose outbox can be advanced, by shard. Fully delivered conversations are
    /// removed from memory, unless they have cached recipients.
    pub fn take_advanced(&mut self) -> BTreeMap<ShardId, HashMap<ConversationId, Seq>> {
        let advanced = std::mem::take(&mut self.advanced);
        for id in advanced.values().flat_map(HashMap::keys) {
            if self.conversations.get(id).is_some_and(|conversation| {
                conversation.delivered.through == conversation.head
                    && conversation.recipients.is_none()
            }) {
                self.conversations.remove(id);
            }
        }
        advanced
    }

    /// If the recipients need more than `bytes_max`, evicts those of the least recently used
    /// conversations, and removes those of them that are fully delivered.
    pub fn shrink(&mut self, bytes_max: usize) {
        if self.cached_bytes <= bytes_max {
            return;
        }
        let size =
            |one: &Conversation| Some((one.used_at, one.recipients.as_ref()?.cached_bytes()));
        let mut sizes = Vec::from_iter(self.conversations.values().filter_map(size));
        sizes.sort_unstable();
        // Keep the newest ones up to a little below the limit, so that the next call need not sort.
        self.cached_bytes = 0;
        let mut last_evicted = TimestampMs(0);
        for (used_at, bytes) in sizes.into_iter().rev() {
            if self.cached_bytes + bytes > bytes_max - bytes_max / EVICTED_PARTS {
                last_evicted = used_at;
                break;
            }
            self.cached_bytes += bytes;
        }
        self.conversations.retain(|_, conversation| {
            if conversation.used_at > last_evicted {
                return true;
            }
            conversation.recipients = None;
            conversation.delivered.through < conversation.head
        });
    }

    /// Number of entries stored here that not all inbox shards have accepted.
    pub fn undelivered(&self) -> u64 {
        self.conversations
            .values()
            .map(|conversation| conversation.head.0 - conversation.accepted.through.0)
            .sum()
    }

    /// Number of accepted entries that may still be in a delivery buffer.
    pub fn buffered(&self) -> u64 {
        self.conversations
            .values()
            .map(|of| of.accepted.through.0.saturating_sub(of.delivered.through.0))
            .sum()
    }

    /// Whether a batch can be sent or a conversation waits for a round.
    pub fn has_work(&self) -> bool {
        !self.blocked.is_empty()
            || self.destinations.values().any(|destination| {
                destination.in_flight.is_none() && destination.writer.items() > 0
            })
    }

    /// Queues a conversation for a read, unless it is queued or being read already.
    fn mark_lagging(&mut self, id: &ConversationId) {
        // The caller's id may be a slice of a log entry.
        if let Some((id, _)) = self.conversations.get_key_value(id)
            && let Entry::Vacant(vacant) = self.lagging_since.entry(id.clone())
        {
            vacant.insert(self.overload.now);
            self.enqueue(id.clone());
        }
    }

    /// A conversation, if it has a next entry that is not known to wait for a full batch.
    fn readable(&self, id: &ConversationId) -> Option<&Conversation> {
        self.conversations.get(id).filter(|known| {
            known.dispatched < known.head
                && !known.full_destination.is_some_and(|to| self.is_full(&to))
        })
    }

    /// Puts a lagging conversation into the queue for what it needs next, or notes that it has caught up.
    fn enqueue(&mut self, id: ConversationId) {
        let lags = |known: &Conversation| known.dispatched < known.head;
        match self.readable(&id) {
            Some(known) if known.is_heavy() => self.window.enqueue(id, known.recipient_count),
            Some(_) => self.lagging.push_back(id),
            None if self.conversations.get(&id).is_some_and(lags) => self.blocked.push(id),
            None => drop(self.lagging_since.remove(&id)),
        }
    }
}

#[cfg(test)]
mod tests;
