//! Merges of a shard into its left neighbour. A shard that is prepared for a merge changes nothing.
//! After the merge, the neighbour continues with its conversations and inboxes.

use carillon_core::command::{
    AckCursor, AddMembers, AdvanceOutbox, Checksum, CommitMerge, CreateGroup, Deliver,
    PrepareMerge, RemoveMembers, RollbackMerge, Split,
};
use carillon_core::memory::MemoryView;
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::read;
use carillon_core::records::{ConversationKind, InboxEntry, ShardClock};
use carillon_core::reply::MessageSent;
use carillon_core::*;

use crate::baseline;
use crate::rules::chat::{START, conversation, hello, read_through, user, users};

const LEFT: ShardId = ShardId(1);
const RIGHT: ShardId = ShardId(2);

/// The state of a shard that is not in its keys.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Shard {
    id: ShardId,
    slots: SlotRange,
    clock: ShardClock,
    merges: MergeState,
}

/// Two adjacent shards on one node. Their keys are in one store, as in a real node.
struct Pair {
    view: MemoryView,
    now: TimestampMs,
    left: Shard,
    right: Shard,
}

/// Returns the slots of two shards of equal size.
pub fn halves() -> (SlotRange, SlotRange) {
    let at = SlotRange::ALL
        .middle()
        .expect("the range has several slots");
    SlotRange::ALL.split(at).expect("the slots can be split")
}

impl Pair {
    fn new() -> Pair {
        let (before, after) = halves();
        let shard = |id, slots| Shard {
            id,
            slots,
            clock: ShardClock {
                cluster_version: version::ClusterVersion::MAX,
                ..ShardClock::default()
            },
            merges: MergeState::default(),
        };
        Pair {
            view: MemoryView::new(),
            now: START,
            left: shard(LEFT, before),
            right: shard(RIGHT, after),
        }
    }

    fn on(&mut self, id: ShardId, command: impl Into<Command>) -> Effects {
        let shard = if id == LEFT {
            &mut self.left
        } else {
            &mut self.right
        };
        let command = command.into();
        let before = baseline::Shard {
            id: shard.id,
            slots: shard.slots,
            merges: shard.merges,
            clock: shard.clock,
        };
        baseline::record(
            &self.view,
            before,
            (crate::newest_batch(), self.now),
            &command,
        );
        let mut cx = ApplyContext::new(shard.id, shard.slots, self.now, &mut shard.clock)
            .with_batch_context(crate::newest_batch())
            .with_merge_state(shard.merges);
        let effects = apply(&mut self.view, &mut cx, command);
        shard.merges = cx.merge_state();
        effects
    }

    fn prepare_merge(&mut self, id: u64) -> Option<MergeId> {
        let effects = self.on(RIGHT, prepare_merge(id));
        assert_eq!((effects.reply, effects.side_effect), (Reply::Done, None));
        self.right.merges.prepared_by
    }

    fn rollback_merge(&mut self, id: u64) -> Option<MergeId> {
        let effects = self.on(RIGHT, rollback_merge(id));
        assert_eq!((effects.reply, effects.side_effect), (Reply::Done, None));
        self.right.merges.prepared_by
    }

    /// Commits a merge, and applies its side effect like the store. Returns false if there is none.
    fn commit_merge(&mut self, id: u64) -> bool {
        let event = self.on(LEFT, commit_merge(id)).side_effect;
        let Some(SideEffect::CommitMerge {
            merge_id,
            shard,
            slots,
        }) = event
        else {
            assert_eq!(event, None);
            return false;
        };
        assert_eq!((merge_id, shard), (MergeId(id), RIGHT));
        self.left.slots = self
            .left
            .slots
            .joined(slots)
            .expect("the shards are adjacent");
        self.left.clock = self.left.clock.after(self.right.clock);
        true
    }

    fn sent(&mut self, shard: ShardId, to: &str, id: &str) -> (u64, MessageId, bool) {
        match self.on(shard, send(to, id)).reply {
            Reply::Sent(MessageSent {
                seq,
                message_id,
                duplicate,
                ..
            }) => (seq.0, message_id, duplicate),
            other => panic!("the message was not sent: {other:?}"),
        }
    }

    fn deliver(&mut self, shard: ShardId, of: &str, seq: u64, to: &str) -> Reply {
        let of = conversation(of);
        let message =
            read::unrestricted::message(&self.view, &of, Seq(seq)).expect("the message is stored");
        let command = Deliver {
            conversation: of,
            seq: Seq(seq),
            at: message.at,
            sender: message.sender,
            countable: message.countable,
            delivery_info: Default::default(),
            users: users(&[to]),
            leaving: Vec::new(),
        };
        self.on(shard, command).reply
    }
}

fn prepare_merge(id: u64) -> Command {
    let merge_id = MergeId(id);
    PrepareMerge { merge_id }.into()
}

fn rollback_merge(id: u64) -> Command {
    let merge_id = MergeId(id);
    RollbackMerge { merge_id }.into()
}

fn commit_merge(id: u64) -> Command {
    CommitMerge {
        merge_id: MergeId(id),
        shard: RIGHT,
        slots: halves().1,
    }
    .into()
}

fn send(to: &str, id: &str) -> Command {
    hello(to, "al", id).into()
}

/// Returns an id with this prefix whose slot is in the right shard.
fn in_right(prefix: &str) -> String {
    let mut ids = (0..10_000).map(|number| format!("{prefix}{number}"));
    ids.find(|id| halves().1.contains(Slot::of(id.as_bytes())))
        .expect("one of 10,000 ids is in the right shard")
}

fn create(id: &str, member: &str) -> Command {
    CreateGroup {
        conversation: conversation(id),
        name: ConversationName::parse("a group").expect("a valid name"),
        creator: user("al"),
        members: users(&[member]),
        request_id: RequestId::copied("request").expect("a valid id"),
        kind: ConversationKind::Group,
        settings: Box::default(),
        consent: None,
    }
    .into()
}

/// Creates two shards. The right one has a group with a message that was delivered to a member,
/// but its outbox marker is still at the start.
fn pair(group: &str, member: &str) -> Pair {
    let mut pair = Pair::new();
    pair.on(RIGHT, create(group, member));
    assert_eq!(pair.sent(RIGHT, group, "m1").0, 2);
    for seq in 1..=2 {
        assert_eq!(pair.deliver(RIGHT, group, seq, member), Reply::Done);
    }
    pair
}

fn every_command(group: &str, member: &str) -> Vec<Command> {
    let conversation = conversation(group);
    let actor = user("al");
    vec![
        send(group, "m1"),
        send(group, "m2"),
        create(group, member),
        create(&in_right("new"), member),
        AddMembers {
            conversation: conversation.clone(),
            actor: actor.clone(),
            members: users(&["cy"]),
            consent: None,
        }
        .into(),
        RemoveMembers {
            conversation: conversation.clone(),
            actor: actor.clone(),
            members: users(&[member]),
            banned_until: None,
        }
        .into(),
        AdvanceOutbox {
            items: vec![(conversation.clone(), Seq(2))],
        }
        .into(),
        Deliver {
            conversation,
            seq: Seq(3),
            at: START,
            sender: actor,
            countable: true,
            delivery_info: Default::default(),
            users: users(&[member]),
            leaving: Vec::new(),
        }
        .into(),
        read_through(group, member, 2, None).into(),
        AckCursor {
            user: user(member),
            device: DeviceId::copied("phone").expect("a valid id"),
            inbox_seq: InboxSeq(1),
        }
        .into(),
        Split {
            new_shard: ShardId(3),
            at: halves().1.middle().expect("the range has several slots"),
            replicas: vec![Replica {
                replica_id: ReplicaId(9),
                node_id: NodeId(1),
            }],
        }
        .into(),
        commit_merge(9),
    ]
}

#[test]
fn shard_prepared_for_merge_rejects_commands_unchanged() {
    let (group, member) = (in_right("g"), in_right("u"));
    let mut pair = pair(&group, &member);
    assert_eq!(pair.prepare_merge(5), Some(MergeId(5)));
    let (state, right) = (pair.view.clone(), pair.right);
    for command in every_command(&group, &member) {
        let effects = pair.on(RIGHT, command.clone());
        assert_eq!(
            (effects.reply, effects.side_effect),
            (Reply::MergePending, None),
            "{command:?}"
        );
        assert!(pair.view == state && pair.right == right, "{command:?}");
    }
    // Commands for slots of other shards get `Moved`, as always.
    let elsewhere = (0..)
        .map(|number| format!("g{number}"))
        .find(|id| halves().0.contains(Slot::of(id.as_bytes())));
    let elsewhere = elsewhere.expect("an id is in the left shard");
    assert_eq!(pair.on(RIGHT, send(&elsewhere, "m1")).reply, Reply::Moved);
    // The shard still accepts checksum commands, since they change nothing.
    let effects = pair.on(RIGHT, Checksum { nonce: 7 });
    assert_eq!(
        effects.side_effect,
        Some(SideEffect::ChecksumRequested { nonce: 7 })
    );
    assert!(pair.view == state && pair.right == right);
}

#[test]
fn rolled_back_shard_ignores_late_prepare() {
    let (group, member) = (in_right("g"), in_right("u"));
    let mut pair = pair(&group, &member);
    assert_eq!(pair.prepare_merge(5), Some(MergeId(5)));
    assert_eq!(
        pair.prepare_merge(5),
        Some(MergeId(5)),
        "a repeated command"
    );
    assert_eq!(
        pair.prepare_merge(4),
        Some(MergeId(5)),
        "a command of an older merge"
    );
    assert_eq!(
        pair.rollback_merge(4),
        Some(MergeId(5)),
        "a rollback of an older merge"
    );
    assert_eq!(pair.rollback_merge(5), None);
    assert_eq!(pair.rollback_merge(5), None, "a repeated rollback");
    assert_eq!(pair.prepare_merge(5), None, "a late command");
    assert_eq!(pair.sent(RIGHT, &group, "m1"), {
        let (_, id, _) = pair.sent(RIGHT, &group, "m1");
        (2, id, true)
    });
    assert_eq!(pair.sent(RIGHT, &group, "m2").0, 3);
    // The rollback arrives before the command that prepares the merge.
    assert_eq!(pair.rollback_merge(7), None);
    assert_eq!(pair.prepare_merge(7), None);
    assert_eq!(pair.prepare_merge(6), None);
    assert_eq!(pair.prepare_merge(8), Some(MergeId(8)));
    let seen = pair.right.merges.seen;
    assert_eq!(seen, MergeId(8));
}

#[test]
fn merged_shard_continues_with_the_state_of_both() {
    let (group, member) = (in_right("g"), in_right("u"));
    let mut pair = pair(&group, &member);
    pair.prepare_merge(5);
    let before = pair.view.clone();
    // Until the merge is committed, the left shard rejects commands for the right one.
    assert_eq!(pair.on(LEFT, send(&group, "m2")).reply, Reply::Moved);
    assert!(pair.commit_merge(5));
    assert_eq!(pair.left.slots, SlotRange::ALL);
    assert_eq!(pair.left.merges.absorbed, MergeId(5));
    assert_eq!(pair.left.merges.prepared_by, None);
    assert!(pair.view == before, "a merge rewrites no keys");
    let left = pair.left;
    for id in [5, 4] {
        assert!(
            !pair.commit_merge(id),
            "a repeated or older merge has no effect"
        );
    }
    assert_eq!(pair.left, left);

    // The left shard recognises a retry of a message that the right one stored.
    let (seq, first, duplicate) = pair.sent(LEFT, &group, "m1");
    assert_eq!((seq, duplicate), (2, true));
    let (seq, next, duplicate) = pair.sent(LEFT, &group, "m2");
    assert_eq!((seq, duplicate), (3, false));
    assert!(next > first);

    // Deliveries restart from the outbox marker, and inboxes have no duplicates.
    let of = conversation(&group);
    let delivered = read::outbox_marker(&pair.view, &of).expect("some entries are undelivered");
    assert_eq!(delivered, Seq(0));
    for seq in delivered.0 + 1..=3 {
        assert_eq!(pair.deliver(LEFT, &group, seq, &member), Reply::Done);
    }
    let page = read::inbox_page(&pair.view, &user(&member), InboxSeq(0), usize::MAX);
    let inbox: Vec<(u64, u64)> = page
        .entries
        .iter()
        .map(|(inbox_seq, entry)| match entry {
            InboxEntry::Message(record) => (inbox_seq.0, record.seq.0),
            other => panic!("unexpected inbox entry: {other:?}"),
        })
        .collect();
    assert_eq!(inbox, [(1, 1), (2, 2), (3, 3)]);
    let read = pair.on(LEFT, read_through(&group, &member, 2, None));
    let Reply::ConversationState(state) = &read.reply else {
        panic!("unexpected reply to a read position: {read:?}");
    };
    assert_eq!((state.row.read_seq, state.row.unread), (Seq(2), 1));
}

#[test]
fn rejects_merge_with_a_shard_that_is_not_adjacent() {
    let mut pair = Pair::new();
    let state = pair.left;
    for slots in [
        SlotRange {
            first: Slot(halves().1.first.0 + 1),
            ..halves().1
        },
        halves().0,
        SlotRange::ALL,
    ] {
        let command = CommitMerge {
            merge_id: MergeId(5),
            shard: RIGHT,
            slots,
        };
        let effects = pair.on(LEFT, command);
        assert_eq!((effects.reply, effects.side_effect), (Reply::Done, None));
        assert_eq!(pair.left, state);
    }
}

#[test]
fn message_ids_after_a_merge_are_greater_than_all_before() {
    let clock = |last_ms, counter| ShardClock {
        cluster_version: version::ClusterVersion::V1,
        last_ms: TimestampMs(MESSAGE_ID_EPOCH_MS + last_ms),
        counter,
    };
    let clocks = [
        clock(0, 0),
        clock(5, 0),
        clock(5, 700),
        clock(5, MessageId::COUNTER_MAX),
        clock(6, 1),
    ];
    for mine in clocks {
        for other in clocks {
            // The id of the other shard may be smaller or larger.
            for (me, them) in [(LEFT, RIGHT), (RIGHT, LEFT)] {
                let last =
                    |clock: ShardClock, shard| MessageId::new(clock.last_ms, shard, clock.counter);
                let mut after = mine.after(other);
                let (at, id) = after.stamp(me, TimestampMs(0));
                assert!(id > last(mine, me) && id > last(other, them));
                assert!(at >= mine.last_ms && at >= other.last_ms);
            }
        }
    }
}
