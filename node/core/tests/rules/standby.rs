//! A standby replays the entries of its source into the same bytes. It accepts no other writes, nor
//! does a demoted shard.

use bytes::Bytes;
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    CommitMerge, MoveOffloadTimer, PrepareMerge, RoleStep, RunRoleStep, RunTimer, Split,
    encode_batch,
};
use carillon_core::jobs::timers::Timer;
use carillon_core::keys::{ROLE, SlotKeys, kind_of};
use carillon_core::memory::MemoryView;
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::records::{
    ConversationKind, Record as _, RoleEpoch, ShardClock, SourcePosition, SourceShard,
};
use carillon_core::reply::RoleProgress;
use carillon_core::*;

use crate::baseline;
use crate::rules::chat::{Chat, START, conversation, hello};
use crate::rules::merges::halves;

/// Direct conversations in the first and in the second half of the slots.
fn conversations() -> [String; 2] {
    [halves().0, halves().1].map(|half| {
        let mut ids = (0..10_000).map(|number| format!("direct:al,bo{number}"));
        ids.find(|id| half.contains(Slot::of(id.as_bytes())))
            .expect("one of 10,000 ids is in this half")
    })
}

fn role_step(epoch: u64, step: RoleStep) -> RunRoleStep {
    RunRoleStep {
        slots: SlotRange::ALL,
        epoch: RoleEpoch(epoch),
        step,
    }
}

/// The shards of a source in one store, and the entries that the standby has not staged.
struct Source {
    view: MemoryView,
    shards: Vec<SourceShard>,
    archived: Vec<(Bytes, Bytes)>,
}

impl Source {
    fn new() -> Self {
        let position = SourcePosition {
            shard: ShardId(7),
            slots: SlotRange::ALL,
            index: 0,
        };
        let shard = SourceShard {
            position,
            clock: ShardClock::default(),
            merges: MergeState::default(),
        };
        Self {
            view: MemoryView::new(),
            shards: vec![shard],
            archived: Vec::new(),
        }
    }

    /// Applies an entry in the shard at this place.
    fn apply(&mut self, place: usize, command: impl Into<Command>) -> Reply {
        let (command, shard) = (command.into(), &mut self.shards[place]);
        // Entries of Raft itself are not archived.
        shard.position.index += 2;
        let SourcePosition {
            shard: id,
            slots,
            index,
        } = shard.position;
        let key = SlotKeys(slots.first).staged(id.0).key(index);
        let entry = encode_batch(crate::newest_batch(), START, &[command.encoded()]);
        self.archived.push((Bytes::copy_from_slice(&key), entry));
        let recorded = baseline::Shard {
            id,
            slots,
            merges: shard.merges,
            clock: shard.clock,
        };
        baseline::record(
            &self.view,
            recorded,
            (crate::newest_batch(), START),
            &command,
        );
        let mut cx = ApplyContext::new(id, slots, START, &mut shard.clock)
            .with_merge_state(shard.merges)
            .with_batch_context(crate::newest_batch());
        let effects = apply(&mut self.view, &mut cx, command);
        shard.merges = cx.merge_state();
        match effects.side_effect {
            Some(SideEffect::Split { new_shard, .. }) => {
                let mut new = *shard;
                (shard.position.slots, new.position.slots) = halves();
                (new.position.shard, new.position.index) = (new_shard, 0);
                self.shards.push(new);
            }
            Some(SideEffect::CommitMerge { .. }) => {
                let right = self.shards.remove(1);
                self.shards[0].position.slots = SlotRange::ALL;
                self.shards[0].clock = self.shards[0].clock.after(right.clock);
            }
            _ => {}
        }
        effects.reply
    }

    fn send(&mut self, place: usize, to: &str, id: &str) {
        let reply = self.apply(place, hello(to, "al", id));
        assert!(matches!(reply, Reply::Sent(_)), "{reply:?}");
    }

    fn split(&mut self) {
        let split = Split {
            new_shard: ShardId(8),
            at: halves().1.first,
            replicas: Vec::new(),
        };
        self.apply(0, split);
    }

    fn commit_merge(&mut self) {
        let commit = CommitMerge {
            merge_id: MergeId(1),
            shard: ShardId(8),
            slots: halves().1,
        };
        self.apply(0, commit);
    }

    fn stage(&mut self) -> RoleStep {
        let pairs = std::mem::take(&mut self.archived);
        RoleStep::Put { pairs }
    }

    fn replay(&self) -> RoleStep {
        let targets = self.shards.iter().map(|shard| shard.position).collect();
        RoleStep::Replay { targets }
    }
}

/// Runs a step until it ends.
fn run(shard: &mut Chat, epoch: u64, mut step: RoleStep) -> RoleProgress {
    loop {
        let reply = shard.apply(role_step(epoch, step.clone())).reply;
        match RoleProgress::try_from(reply).expect("the reply to a step") {
            RoleProgress::Partial { from: next } => {
                if let RoleStep::Clear { from } | RoleStep::Discard { from } = &mut step {
                    *from = next;
                }
            }
            end => return end,
        }
    }
}

#[track_caller]
fn complete(shard: &mut Chat, epoch: u64, step: RoleStep) {
    let end = run(shard, epoch, step);
    assert!(matches!(end, RoleProgress::Done { .. }), "{end:?}");
}

fn clear() -> RoleStep {
    RoleStep::Clear { from: Bytes::new() }
}

/// A standby at epoch 2 that has loaded the empty source. Its own clock shows another time.
fn standby_of(source: &Source) -> Chat {
    let mut standby = Chat::new();
    standby.now = TimestampMs(START.0 - 500);
    complete(&mut standby, 1, clear());
    let key = Bytes::copy_from_slice(&SlotKeys(Slot(0)).source_shard());
    let pairs = vec![(key, source.shards[0].encoded())];
    complete(&mut standby, 2, RoleStep::Put { pairs });
    standby
}

/// The keys and values without the roles of the shards.
fn data(view: &MemoryView) -> Vec<(&[u8], &Bytes)> {
    view.iter()
        .filter(|(key, _)| kind_of(key) != Some(ROLE))
        .collect()
}

#[test]
fn standby_replays_no_entry_of_a_newer_cluster_version() {
    let (mut source, [left, _]) = (Source::new(), conversations());
    let mut standby = standby_of(&source);
    source.send(0, &left, "m1");
    let newer = BatchContext {
        cluster_version: version::ClusterVersion(u32::MAX),
        ..BatchContext::default()
    };
    let send = Command::from(hello(&left, "al", "m1"));
    source.archived[0].1 = encode_batch(newer, START, &[send.encoded()]);
    complete(&mut standby, 3, source.stage());
    let end = run(&mut standby, 4, source.replay());
    assert_eq!(end, RoleProgress::Outdated);
    assert_eq!(standby.keys_of(keys::MESSAGE), 0);
}

#[test]
fn promoted_standby_has_the_bytes_of_its_source() {
    let (mut source, [left, right]) = (Source::new(), conversations());
    let mut standby = standby_of(&source);
    source.send(0, &left, "m1");
    source.split();
    // More than one command replays.
    for number in 0..40 {
        let mut long = hello(&right, "al", &format!("long{number}"));
        long.content = vec![b'a'; 30_000].into();
        source.apply(1, long);
    }
    source.send(0, &left, "m2");
    let merge_id = MergeId(1);
    source.apply(1, PrepareMerge { merge_id });
    let (first_stage, first_replay) = (source.stage(), source.replay());
    complete(&mut standby, 3, first_stage.clone());

    source.commit_merge();
    source.send(0, &right, "m3");
    source.apply(0, role_step(9, RoleStep::Demote));
    assert_eq!(source.apply(0, hello(&left, "al", "m4")), Reply::ReadOnly);
    // Later entries wait, and repeated steps change nothing.
    complete(&mut standby, 3, source.stage());
    complete(&mut standby, 4, first_replay.clone());
    let state = standby.view.clone();
    complete(&mut standby, 4, first_replay);
    assert_eq!(
        run(&mut standby, 3, first_stage.clone()),
        RoleProgress::Outdated
    );
    assert_eq!(standby.send(&left, "al", "m5"), Reply::ReadOnly);
    // An object is deleted only after its record says so.
    let (file, change) = (
        carillon_core::files::MediaId(1),
        carillon_core::files::FileChange::Delete,
    );
    let deletion = carillon_core::command::ChangeFile { file, change };
    assert_eq!(standby.apply(deletion).reply, Reply::ReadOnly);
    assert!(standby.view == state);
    complete(&mut standby, 5, first_stage);
    complete(&mut standby, 6, source.replay());

    let discard = || RoleStep::Discard { from: Bytes::new() };
    let RoleProgress::Done { clock } = run(&mut standby, 7, discard()) else {
        panic!("the keys of the standby remain");
    };
    complete(&mut standby, 7, RoleStep::Activate { clock });
    complete(&mut standby, 7, discard());
    assert!(data(&standby.view) == data(&source.view));
    let Reply::Sent(sent) = standby.send(&left, "al", "m4") else {
        panic!("the promoted shard accepts no message");
    };
    assert!(!sent.duplicate && sent.at > source.shards[0].clock.last_ms);
    // Nothing makes it a standby again.
    assert_eq!(run(&mut standby, 8, clear()), RoleProgress::Outdated);
}

#[test]
fn replay_stops_at_a_merge_whose_preparation_is_missing() {
    let mut source = Source::new();
    let mut standby = standby_of(&source);
    source.split();
    complete(&mut standby, 3, source.stage());
    complete(&mut standby, 4, source.replay());
    source.commit_merge();
    complete(&mut standby, 5, source.stage());
    assert_eq!(
        run(&mut standby, 6, source.replay()),
        RoleProgress::Diverged
    );
}

#[test]
fn clearing_deletes_all_keys_in_bounded_steps() {
    let mut standby = standby_of(&Source::new());
    let key = |number: u32| Bytes::from([&[0_u8, 9, 4][..], &number.to_be_bytes()[..]].concat());
    let pairs = (0..25_000)
        .map(|number| (key(number), Bytes::new()))
        .collect();
    complete(&mut standby, 2, RoleStep::Put { pairs });
    let (_, cost) = standby.apply_counted(role_step(3, clear()));
    assert!(cost.writes <= 10_001, "{cost:?}");
    complete(&mut standby, 3, clear());
    assert!(data(&standby.view).is_empty());
}

#[test]
fn demotion_survives_a_split_and_ignores_late_commands() {
    let (mut source, [left, right]) = (Source::new(), conversations());
    source.apply(0, role_step(1, RoleStep::Demote));
    source.split();
    for (place, to) in [(0, &left), (1, &right)] {
        assert_eq!(source.apply(place, hello(to, "al", "m1")), Reply::ReadOnly);
        let (slots, clock) = (source.shards[place].position.slots, ShardClock::default());
        for (epoch, step) in [(2, RoleStep::Activate { clock }), (1, RoleStep::Demote)] {
            let command = RunRoleStep {
                slots,
                ..role_step(epoch, step)
            };
            source.apply(place, command);
        }
        source.send(place, to, "m1");
    }
}

/// No command leaves such timers, so they arrive as loaded keys.
#[test]
fn timers_of_a_missing_conversation_run_once() {
    let (mut shard, team) = (standby_of(&Source::new()), conversation("team"));
    let (at, kind, timer) = (START, ConversationKind::Group, Timer::Trim(team.clone()));
    let offloads = SlotKeys(team.slot()).offload_timers();
    let pair = |key: &[u8]| (Bytes::copy_from_slice(key), Bytes::new());
    let pairs = vec![
        pair(&timer.clone().key(at)),
        pair(&offloads.key((kind, (at, team.clone())))),
    ];
    complete(&mut shard, 2, RoleStep::Put { pairs });
    let clock = ShardClock::default();
    complete(&mut shard, 3, RoleStep::Activate { clock });
    let before = data(&shard.view).len();
    shard.now = at;
    shard.apply(RunTimer { at, timer });
    shard.apply(MoveOffloadTimer {
        conversation: team,
        kind,
        from: at,
        last_seq: Seq(0),
        to: None,
    });
    assert_eq!(data(&shard.view).len(), before - 2);
}
