//! Tests of the batches of deliveries, without other shards.

mod buffered;
mod load;

use super::*;
use carillon_core::ids::{MessageId, TimestampMs};
use carillon_routing::operation::{BufferId, RunNumber};

struct FixedRecipients(Recipients);

impl Source for FixedRecipients {
    fn message(&self, _: ShardId, _: &ConversationId, _: Seq) -> Option<MessageRecord> {
        Some(record(true))
    }
    fn recipients(&self, _: ShardId, _: &ConversationId, _: Seq) -> Option<Recipients> {
        Some(self.0.clone())
    }
    fn encode(&self, _: ShardId, _: &ConversationId, _: Seq, _: &MessageRecord) -> Option<Bytes> {
        Some(Bytes::from_static(b"m"))
    }
    fn encode_concealed(
        &self,
        _: ShardId,
        _: &ConversationId,
        _: (Seq, &MessageRecord),
        _: &Recipients,
    ) -> Option<BTreeMap<UserId, Bytes>> {
        Some(BTreeMap::new())
    }
}

impl FanoutState {
    /// Handles a batch of which nothing is buffered.
    fn delivered(&mut self, to: ShardId, latency: BatchLatency) {
        let answer = BatchAnswer::Accepted {
            buffer: BufferId(1),
            last_run: None,
            first_pending: RunNumber(0),
        };
        assert_eq!(self.answered(to, answer, latency), None);
    }

    /// Does the work of the readers after a round.
    fn fill(&mut self, source: &impl Source) {
        self.unblock();
        for _ in 0..self.start_readers() {
            while let Some(read) = self.next_read() {
                let found = read.run(source);
                self.finish_read(read, found);
            }
        }
    }

    fn store(
        &mut self,
        shard: ShardId,
        id: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
        source: &impl Source,
    ) {
        self.stored(shard, id, seq, record, &LiveRecipients::default(), source);
        self.fill(source);
    }
}

fn record(countable: bool) -> MessageRecord {
    MessageRecord {
        message_id: MessageId(1),
        sender: UserId::parse("alice").expect("an id"),
        client_message_id: None,
        at: TimestampMs(1),
        countable,
        content: Bytes::new(),
        changes: None,
        deletes: None,
        reads: None,
        is_withheld: false,
        reached: None,
        expires: None,
        is_unlisted: false,
        changed: None,
        last_message: None,
    }
}

fn two_shards() -> FixedRecipients {
    let user = |id: &'static str| UserId::parse(id).expect("an id");
    FixedRecipients(Recipients {
        shards: vec![
            (ShardId(1), vec![user("alice")], vec![]),
            (ShardId(2), vec![user("bob")], vec![]),
        ],
    })
}

fn group() -> ConversationId {
    ConversationId::parse("g").expect("an id")
}

/// An outbox with the group's entries after `delivered`, up to `last`.
fn outbox(delivered: u64, last: u64) -> Vec<(ConversationId, Seq, Seq)> {
    vec![(group(), Seq(delivered), Seq(last))]
}

fn numbered(number: usize) -> ConversationId {
    ConversationId::copied(&format!("g{number}")).expect("an id")
}

/// An outbox of light conversations, of which one finds the batches full.
fn more_than_a_batch() -> Vec<(ConversationId, Seq, Seq)> {
    let numbers = 0..=crate::fanout::batch::BATCH_ITEMS_MAX as usize;
    Vec::from_iter(numbers.map(|number| (numbered(number), Seq(0), Seq(1))))
}

/// Makes this node lead shard 7, with this outbox.
fn recover(state: &mut FanoutState, undelivered: Vec<(ConversationId, Seq, Seq)>) {
    let generation = state.begin_recovery(ShardId(7));
    state.finish_recovery(ShardId(7), generation, undelivered, SlotRange::ALL);
}

/// Returns a state that leads shard 7 with an empty outbox, and the recipients of all entries.
fn leading() -> (FanoutState, FixedRecipients) {
    let mut state = FanoutState::default();
    recover(&mut state, vec![]);
    (state, two_shards())
}

/// Lets both destinations accept their batches.
fn deliver_both(state: &mut FanoutState) {
    state.delivered(ShardId(1), BatchLatency::Low);
    state.delivered(ShardId(2), BatchLatency::Low);
}

#[test]
fn outbox_advances_after_all_destinations() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    state.delivered(ShardId(1), BatchLatency::Low);
    assert!(state.take_advanced().is_empty());
    state.delivered(ShardId(2), BatchLatency::Low);
    assert_eq!(state.take_advanced()[&ShardId(7)][&group()], Seq(1));
    assert_eq!(state.undelivered(), 0);
}

#[test]
fn only_a_batch_that_missed_its_round_is_sent_before_the_next() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    state.delivered(ShardId(1), BatchLatency::Low);
    state.store(ShardId(7), &group(), Seq(2), &record(true), &source);
    assert!(state.overdue_batches().is_empty());
    assert_eq!(state.batches().len(), 1);
    state.delivered(ShardId(2), BatchLatency::Low);
    assert!(state.is_overdue(ShardId(2)) && !state.is_overdue(ShardId(1)));
    assert_eq!(state.overdue_batches().len(), 1);
}

#[test]
fn backlog_drains_without_waiting_for_rounds() {
    let (mut state, mut source) = (FanoutState::default(), two_shards());
    source.0.shards.truncate(1);
    recover(&mut state, more_than_a_batch());
    state.fill(&source);
    let mut batches = state.batches();
    while !batches.is_empty() {
        state.delivered(ShardId(1), BatchLatency::Low);
        assert!(state.is_overdue(ShardId(1)) || state.undelivered() == 0);
        state.fill(&source);
        batches = state.overdue_batches();
    }
    assert_eq!(state.undelivered(), 0);
}

#[test]
fn each_destination_has_one_batch_in_flight() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    state.store(ShardId(7), &group(), Seq(2), &record(true), &source);
    assert!(state.batches().is_empty());
    state.delivered(ShardId(2), BatchLatency::Low);
    let next: Vec<ShardId> = state
        .batches()
        .into_iter()
        .map(|(shard, _)| shard)
        .collect();
    assert_eq!(next, [ShardId(2)]);
}

#[test]
fn new_leader_continues_from_outbox() {
    let (mut state, source) = (FanoutState::default(), two_shards());
    recover(&mut state, outbox(3, 5));
    state.store(ShardId(7), &group(), Seq(5), &record(true), &source);
    state.store(ShardId(7), &group(), Seq(6), &record(true), &source);
    state.fill(&source);
    assert_eq!(state.batches().len(), 2);
    deliver_both(&mut state);
    assert_eq!(state.take_advanced()[&ShardId(7)][&group()], Seq(6));
}

#[test]
fn entries_stored_during_recovery_are_delivered() {
    let (mut state, source) = (FanoutState::default(), two_shards());
    let other = ConversationId::parse("other").expect("an id");
    let outdated = state.begin_recovery(ShardId(7));
    let generation = state.begin_recovery(ShardId(7));
    state.store(ShardId(7), &group(), Seq(6), &record(true), &source);
    state.store(ShardId(7), &other, Seq(9), &record(true), &source);
    state.finish_recovery(ShardId(7), outdated, vec![], SlotRange::ALL);
    assert_eq!(state.undelivered(), 0, "the outbox is not read yet");
    // The outbox was read before or after the sixth entry was stored.
    state.finish_recovery(ShardId(7), generation, outbox(3, 5), SlotRange::ALL);
    assert_eq!(state.undelivered(), 4);
    state.fill(&source);
    assert_eq!(state.batches().len(), 2);
    deliver_both(&mut state);
    let advanced = state.take_advanced();
    assert_eq!(advanced[&ShardId(7)][&group()], Seq(6));
    assert_eq!(advanced[&ShardId(7)][&other], Seq(9));
}

#[test]
fn answer_for_earlier_leadership_is_ignored() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    state.stop_leading(ShardId(7));
    recover(&mut state, outbox(0, 1));
    state.fill(&source);
    deliver_both(&mut state);
    assert!(state.take_advanced().is_empty());
    assert_eq!(state.batches().len(), 2);
    deliver_both(&mut state);
    assert_eq!(state.take_advanced()[&ShardId(7)][&group()], Seq(1));
}

#[test]
fn reroute_keeps_entries_in_order() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    let [(shard, generation)] = state.reroute()[..] else {
        panic!("one shard is led");
    };
    state.store(ShardId(7), &group(), Seq(2), &record(true), &source);
    assert!(
        state.batches().is_empty(),
        "the first entry must be sent first"
    );
    state.finish_recovery(shard, generation, outbox(0, 1), SlotRange::ALL);
    state.fill(&source);
    assert_eq!(state.batches().len(), 2);
    deliver_both(&mut state);
    assert_eq!(state.take_advanced()[&ShardId(7)][&group()], Seq(2));
}

#[test]
fn rejected_batch_is_sent_again_after_reroute() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    state.moved(ShardId(1));
    let [(shard, generation)] = state.reroute()[..] else {
        panic!("one shard is led");
    };
    // The other destination rejects its batch after the reroute.
    state.moved(ShardId(2));
    state.finish_recovery(shard, generation, outbox(0, 1), SlotRange::ALL);
    state.fill(&source);
    assert_eq!(
        state.batches().len(),
        2,
        "both destinations get batches again"
    );
}

#[test]
fn absorbing_shard_continues_from_merged_outbox() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    state.end(ShardId(7));
    let generation = state.begin_recovery(ShardId(6));
    // Stored by the absorbing shard while the outbox is read.
    state.store(ShardId(6), &group(), Seq(2), &record(true), &source);
    assert!(
        state.batches().is_empty(),
        "the first entry must be sent first"
    );
    state.finish_recovery(ShardId(6), generation, outbox(0, 1), SlotRange::ALL);
    state.fill(&source);
    deliver_both(&mut state);
    assert!(
        state.take_advanced().is_empty(),
        "the merged shard does not advance"
    );
    assert_eq!(state.batches().len(), 2);
    deliver_both(&mut state);
    assert_eq!(state.take_advanced()[&ShardId(6)][&group()], Seq(2));
    assert!(state.has_ended(ShardId(7)) && !state.has_ended(ShardId(6)));
}

#[test]
fn split_moves_pending_deliveries_to_new_shard() {
    let (mut state, source) = (FanoutState::default(), two_shards());
    let slot = group().slot();
    let (before, _) = SlotRange::ALL.split(slot).expect("not the first slot");
    // The outbox had entries up to the third, but belongs to the other shard when it is read.
    let generation = state.begin_recovery(ShardId(7));
    state.store(ShardId(7), &group(), Seq(4), &record(true), &source);
    state.finish_recovery(ShardId(7), generation, vec![], before);
    assert_eq!(state.undelivered(), 0);
    // The same if the outbox was read before the split.
    let generation = state.begin_recovery(ShardId(7));
    let undelivered = outbox(0, 4);
    state.finish_recovery(ShardId(7), generation, undelivered.clone(), before);
    assert_eq!(state.undelivered(), 0);
    let generation = state.begin_recovery(ShardId(8));
    state.finish_recovery(ShardId(8), generation, undelivered, SlotRange::ALL);
    state.fill(&source);
    assert_eq!(state.batches().len(), 2);
    deliver_both(&mut state);
    assert_eq!(state.take_advanced()[&ShardId(8)][&group()], Seq(4));
}

#[test]
fn moved_conversation_is_delivered_by_its_new_shard() {
    let (mut state, source) = leading();
    state.store(ShardId(7), &group(), Seq(1), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    deliver_both(&mut state);
    // A split has moved the conversation to shard 8. Everything is delivered, so the outbox is
    // empty.
    let generation = state.begin_recovery(ShardId(8));
    state.finish_recovery(ShardId(8), generation, vec![], SlotRange::ALL);
    state.store(ShardId(8), &group(), Seq(2), &record(true), &source);
    assert_eq!(state.batches().len(), 2);
    // The original shard gets another leader, which has no effect here.
    state.stop_leading(ShardId(7));
    deliver_both(&mut state);
    assert_eq!(state.take_advanced()[&ShardId(8)][&group()], Seq(2));
}

#[test]
fn unknown_recipients_are_read_again() {
    struct UnknownRecipients;
    impl Source for UnknownRecipients {
        fn message(&self, _: ShardId, _: &ConversationId, _: Seq) -> Option<MessageRecord> {
            Some(record(true))
        }
        fn recipients(&self, _: ShardId, _: &ConversationId, _: Seq) -> Option<Recipients> {
            None
        }
        fn encode(
            &self,
            _: ShardId,
            _: &ConversationId,
            _: Seq,
            _: &MessageRecord,
        ) -> Option<Bytes> {
            Some(Bytes::new())
        }
        fn encode_concealed(
            &self,
            _: ShardId,
            _: &ConversationId,
            _: (Seq, &MessageRecord),
            _: &Recipients,
        ) -> Option<BTreeMap<UserId, Bytes>> {
            Some(BTreeMap::new())
        }
    }
    let mut state = FanoutState::default();
    recover(&mut state, vec![]);
    state.store(
        ShardId(7),
        &group(),
        Seq(1),
        &record(true),
        &UnknownRecipients,
    );
    state.fill(&UnknownRecipients);
    assert!(state.take_advanced().is_empty(), "not delivered");
    state.fill(&two_shards());
    assert_eq!(state.batches().len(), 2);
}

#[test]
fn full_destination_loses_no_entries() {
    let (mut state, source) = leading();
    let last = u64::from(crate::fanout::batch::BATCH_ITEMS_MAX) + 100;
    for seq in 1..=last {
        state.store(ShardId(7), &group(), Seq(seq), &record(true), &source);
    }
    for _ in 0..10 {
        state.fill(&source);
        for (shard, _) in state.batches() {
            state.delivered(shard, BatchLatency::Low);
        }
    }
    assert_eq!(state.undelivered(), 0);
    assert_eq!(state.take_advanced()[&ShardId(7)][&group()], Seq(last));
}

#[test]
fn read_is_exclusive_and_is_repeated_after_a_reroute() {
    let (mut state, source) = leading();
    assert!(!state.stored(
        ShardId(7),
        &group(),
        Seq(1),
        &record(true),
        &LiveRecipients::default(),
        &source
    ));
    assert_eq!(state.start_readers(), 1);
    let read = state.next_read().expect("the recipients are unknown");
    assert!(!state.stored(
        ShardId(7),
        &group(),
        Seq(2),
        &record(true),
        &LiveRecipients::default(),
        &source
    ));
    assert_eq!(state.start_readers(), 0);
    let found = read.run(&source);
    for (shard, generation) in state.reroute() {
        state.finish_recovery(shard, generation, outbox(0, 2), SlotRange::ALL);
    }
    assert!(!state.finish_read(read, found));
    assert_eq!(state.next_read().map(|read| read.item.seq), Some(Seq(1)));
}

#[test]
fn full_cache_keeps_the_recipients_of_recent_conversations() {
    let (mut state, source) = leading();
    let id = |number: i64| ConversationId::copied(&format!("g{number}")).expect("an id");
    for number in 0..40 {
        let mut record = record(true);
        record.at = TimestampMs(number);
        for seq in [1, 2] {
            state.store(ShardId(7), &id(number), Seq(seq), &record, &source);
        }
    }
    state.shrink(state.cached_bytes / 40 * 32);
    let is_cached = |number: &i64| {
        state.stored(
            ShardId(7),
            &id(*number),
            Seq(3),
            &record(true),
            &LiveRecipients::default(),
            &source,
        )
    };
    assert!((0..40).filter(is_cached).eq(10..40));
}

#[test]
fn cache_does_not_keep_the_log_entry_of_an_id() {
    let (mut state, source) = leading();
    let entry = Bytes::from(vec![b'g'; 1 << 20]);
    let id = ConversationId::parse(entry.slice(..4)).expect("an id");
    state.store(ShardId(7), &id, Seq(1), &record(true), &source);
    let (cached, _) = state.conversations.get_key_value(&id).expect("cached");
    assert!(!entry.as_ptr_range().contains(&cached.as_bytes().as_ptr()));
}

#[test]
fn blocked_conversation_continues_after_a_reroute_without_a_round() {
    let (mut state, source) = (FanoutState::default(), two_shards());
    recover(&mut state, more_than_a_batch());
    state.fill(&source);
    let blocked = vec![(state.blocked[0].clone(), Seq(0), Seq(1))];
    for (shard, generation) in state.reroute() {
        state.finish_recovery(shard, generation, blocked.clone(), SlotRange::ALL);
    }
    assert_eq!(state.start_readers(), 1);
    assert_eq!(state.next_read().map(|read| read.item.seq), Some(Seq(1)));
}
