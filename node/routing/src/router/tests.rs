//! Tests of the lanes. Two simulated nodes act as leaders: the test reads what the router sends
//! over their links, and chooses the answers.

mod fixture;
mod resends;

use carillon_api::error::Failure;
use carillon_control::map::{MergeStep, MetaState};
use carillon_core::command::{Command, DeleteDevice, NextVersion};
use carillon_core::ids::{DeviceId, SLOTS};
use carillon_core::merge::MergeId;
use futures_util::FutureExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::fixture::{
    ArrivedOperation, Fixture, LATE, Node, Outcomes, PATIENCE, SHARD, SLOT, epoch, replied, reply,
    requests,
};
use super::breaker::UNANSWERED_MAX;
use super::*;
use crate::leader_epoch::LeaderEpoch;
use crate::operation::BatchAnswer;
use crate::operation::Route;

/// The router treats all answers to a batch alike.
const DELIVERED: Response = Response::Delivered(BatchAnswer::BufferLost);

#[tokio::test]
async fn retried_operations_keep_their_order() {
    let fixture = Fixture::new();
    for request in 1..=6 {
        fixture.submit(request);
    }
    let (mut fixture, received) = fixture.first_received();
    assert_eq!(requests(&received), [1, 2, 3, 4, 5, 6]);
    assert!(
        received
            .iter()
            .all(|operation| operation.epoch == LeaderEpoch::ANY)
    );

    // The operations fail in any order. One was executed before the leader stepped down.
    let leads = |fixture: &Fixture| fixture.third.leader_hint(7);
    fixture.settle(received[3], leads(&fixture));
    fixture.submit(7);
    fixture.settle(received[0], leads(&fixture));
    fixture.settle(received[1], replied(2));
    fixture.settle(received[5], leads(&fixture));
    fixture.settle(received[4], Err(AttemptError::Retry(None)));
    assert!(
        fixture.third.arrived().is_empty(),
        "the next leader gets operations while the last one still has one"
    );
    fixture.settle(received[2], leads(&fixture));
    let again = fixture.third.arrived();
    assert_eq!(requests(&again), [1, 3, 4, 5, 6, 7]);
    assert!(again.iter().all(|operation| operation.epoch == epoch(7)));
    fixture.submit(8);
    assert_eq!(requests(&fixture.third.arrived()), [8]);
    assert_eq!(fixture.outcomes.ended(), [2]);
    assert_eq!(fixture.router.outstanding(), 7);

    for operation in again.iter().rev() {
        fixture.settle(*operation, replied(operation.request));
    }
    assert_eq!(fixture.outcomes.ended(), [1, 2, 3, 4, 5, 6, 7]);
    for request in 1..=7 {
        assert_eq!(fixture.outcomes.of(request), Some(Ok(reply(request))));
    }
}

/// A node without a replica uses the announced leader. When that one rejects an operation, the node
/// tries others, and returns when the leader announces a newer term.
#[tokio::test]
async fn announced_leader_is_used_until_it_rejects() {
    let mut fixture = Fixture::new();
    let running = tokio::spawn(fixture.router.clone().run());
    let route = |node: &Node, term| Route {
        node: node.id,
        epoch: epoch(term),
    };
    let cluster = fixture.router.cluster.clone();
    assert!(cluster.announced(SHARD, route(&fixture.third, 5)));
    assert!(
        !cluster.announced(SHARD, route(&fixture.second, 4)),
        "older"
    );
    fixture.router.on_leader_changed(SHARD);
    fixture.submit(1);
    let received = fixture.third.arrived();
    assert_eq!(
        (requests(&received), received[0].epoch),
        (vec![1], epoch(5))
    );

    fixture.settle(received[0], Err(AttemptError::Retry(None)));
    let elsewhere = async {
        loop {
            let arrived = fixture.second.arrived();
            if !arrived.is_empty() {
                return arrived;
            }
            // The router also tries nodes that do not lead.
            for operation in fixture.third.arrived() {
                assert_eq!(
                    operation.epoch,
                    LeaderEpoch::ANY,
                    "the rejected leader epoch"
                );
                fixture
                    .router
                    .settle(SHARD, operation.sequence, Err(AttemptError::Retry(None)));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let received = tokio::time::timeout(PATIENCE, elsewhere).await;
    let received = received.expect("the router tries another node");

    assert!(cluster.announced(SHARD, route(&fixture.third, 6)));
    fixture.router.on_leader_changed(SHARD);
    let again = fixture.third.arrived();
    assert_eq!((requests(&again), again[0].epoch), (vec![1], epoch(6)));
    fixture.settle(received[0], replied(9));
    fixture.settle(again[0], replied(1));
    assert_eq!(fixture.outcomes.of(1), Some(Ok(reply(1))));
    cluster.remove_announced(fixture.third.id);
    assert_eq!(cluster.leader(SHARD), None);
    running.abort();
}

/// Slots move to another shard while their operations are in flight. No operation is sent before an
/// earlier one of the same slot has completed, and no shard gets operations for slots that it does
/// not have.
#[tokio::test]
async fn operations_follow_their_slots_after_split() {
    const FAR: Slot = Slot(SLOTS - 1);
    let mut fixture = Fixture::new();
    let later = Instant::now() + LATE;
    let cluster = fixture.router.cluster.clone();
    let third = |epoch| Route {
        node: fixture.third.id,
        epoch,
    };
    cluster.announced(SHARD, third(epoch(5)));
    cluster.announced(ShardId(2), third(epoch(1)));
    for request in 1..=4 {
        let slot = if request % 2 == 0 { FAR } else { SLOT };
        fixture.submit_to(slot, request, later);
    }
    fixture.deliver();
    let received = fixture.third.arrived();
    assert_eq!(requests(&received), [1, 2, 3, 4, 0]);

    let new = fixture.split();
    assert!(
        fixture.router.reroute().is_empty(),
        "the split is not done yet"
    );
    fixture.settle(received[0], replied(1));
    // The shard answers that it was split.
    fixture.settle(received[1], Err(AttemptError::Moved));
    assert_eq!(fixture.router.reroute(), [new]);
    assert!(fixture.router.reroute().is_empty(), "again");
    fixture.submit_to(FAR, 5, later);
    fixture.submit_to(SLOT, 6, later);
    // A batch that was built with the new routing.
    let batch = Bytes::copy_from_slice(&7u64.to_be_bytes());
    let since = Arc::new(Outcomes::default());
    fixture.router.deliver(SHARD, batch, since.clone());
    fixture.settle(received[3], Err(AttemptError::Moved));
    fixture.settle(received[4], Err(AttemptError::Moved));
    assert!(
        fixture.third.arrived().is_empty(),
        "sends operations while an earlier one is in flight"
    );
    fixture.settle(received[2], replied(3));
    let mut again = fixture.third.arrived();
    again.sort_by_key(|operation| (operation.shard, operation.request));
    let by_shard = |shard| {
        let of = again.iter().filter(|operation| operation.shard == shard);
        of.map(|operation| operation.request).collect::<Vec<_>>()
    };
    assert_eq!(
        (by_shard(SHARD), by_shard(new)),
        (vec![6, 7], vec![2, 4, 5])
    );
    for operation in again {
        let settled = match operation.request {
            7 => Ok(DELIVERED),
            request => replied(request),
        };
        fixture.settle(operation, settled);
    }
    assert_eq!(since.of(0), Some(Ok(Reply::Done)));
    assert_eq!(fixture.outcomes.ended(), [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!(fixture.outcomes.of(0), Some(Err(OperationError::Moved)));
    assert_eq!(fixture.router.outstanding(), 0);
}

/// A lagging node learns two splits of a shard at once, while operations wait and none is in flight.
#[tokio::test]
async fn waiting_operations_follow_their_slots_after_two_splits_at_once() {
    let mut fixture = Fixture::new();
    let cluster = fixture.router.cluster.clone();
    let parts = [(ShardId(2), SLOTS / 2), (ShardId(3), SLOTS / 4)];
    let mut meta = MetaState::clone(&cluster.meta());
    for (shard, first) in parts {
        let mut part = meta.map.shards[0].clone();
        (part.shard_id, part.slots.first) = (shard, Slot(first));
        meta.map.shards[0].slots.last = Slot(first - 1);
        meta.map.shards.push(part);
    }

    let node = fixture.third.id;
    for shard in [SHARD, ShardId(2), ShardId(3)] {
        let epoch = epoch(1);
        cluster.announced(shard, Route { node, epoch });
    }
    // The lane pauses as after a failed attempt, so the operations wait.
    let later = Instant::now() + LATE;
    fixture.router.lane(SHARD).state.lock().retry_at = Some(later);
    for (shard, first) in parts {
        fixture.submit_to(Slot(first), shard.0.into(), later);
    }
    assert!(fixture.third.arrived().is_empty());

    cluster.set_meta(Arc::new(meta));
    assert_eq!(fixture.router.reroute(), [ShardId(2), ShardId(3)]);
    let arrived = fixture.third.arrived();
    let arrived: Vec<_> = arrived.iter().map(|one| (one.shard, one.request)).collect();
    assert_eq!(arrived, [(ShardId(2), 2), (ShardId(3), 3)]);
}

/// A shard is merged while its leader has operations in flight. They go to the absorbing shard in
/// their order, before later ones, even if the leader never answers. The merged shard gets no
/// further operations.
#[tokio::test]
async fn operations_follow_their_slots_after_merge() {
    const FAR: Slot = Slot(SLOTS - 1);
    for is_known_before_the_map in [true, false] {
        let mut fixture = Fixture::new();
        let later = Instant::now() + LATE;
        let gone = fixture.two_shards();
        let cluster = fixture.router.cluster.clone();
        let third = |epoch| Route {
            node: fixture.third.id,
            epoch,
        };
        cluster.announced(SHARD, third(epoch(5)));
        cluster.announced(gone, third(epoch(1)));
        for request in 1..=4 {
            let slot = if request % 2 == 0 { FAR } else { SLOT };
            fixture.submit_to(slot, request, later);
        }
        let batch = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
        let batches = Arc::new(Outcomes::default());
        fixture.router.deliver(gone, batch(0), batches.clone());
        let received = fixture.third.arrived();
        assert_eq!(requests(&received), [1, 2, 3, 4, 0]);

        // A prepared merge may still be rolled back, so the answer changes no routing yet.
        fixture.merge(gone, MergeStep::Preparing);
        cluster.merge_is_done(SHARD, MergeId(1));
        assert!(
            fixture.router.reroute().is_empty(),
            "the merge is not committed yet"
        );
        fixture.merge(gone, MergeStep::Committing);
        // The report of an earlier merge.
        cluster.merge_is_done(SHARD, MergeId(0));
        fixture.settle(received[1], Err(AttemptError::Moved));
        assert!(
            fixture.router.reroute().is_empty(),
            "the merge is not committed yet"
        );
        assert!(!cluster.was_merged(gone));
        if is_known_before_the_map {
            cluster.merge_is_done(SHARD, MergeId(1));
        } else {
            fixture.merged(gone);
        }
        assert_eq!(fixture.router.reroute(), [SHARD]);
        assert!(cluster.was_merged(gone));
        fixture.merged(gone);
        assert!(fixture.router.reroute().is_empty(), "again");
        // A shard that this node does not know yet does not count as merged.
        assert!(cluster.was_merged(gone) && !cluster.was_merged(ShardId(gone.0 + 1)));
        fixture.submit_to(FAR, 5, later);
        // A batch that was built with the old routing must be built again.
        let since = Arc::new(Outcomes::default());
        fixture.router.deliver(gone, batch(0), since.clone());
        assert_eq!(since.of(0), Some(Err(OperationError::Moved)));
        assert_eq!(batches.of(0), Some(Err(OperationError::Moved)));
        // The absorbing shard's lane still has operations in flight, and keeps its order.
        fixture.settle(received[0], replied(1));
        fixture.settle(received[2], replied(3));
        tokio::spawn(fixture.router.clone().run());
        let again = fixture.third.wait_for(3).await;
        assert!(again.iter().all(|operation| operation.shard == SHARD));
        assert_eq!(requests(&again), [2, 4, 5]);
        // A late answer of the merged shard is ignored.
        fixture.settle(received[3], replied(66));
        for operation in again {
            fixture.settle(operation, replied(operation.request));
        }
        assert_eq!(fixture.outcomes.ended(), [1, 2, 3, 4, 5]);
        assert_eq!(fixture.outcomes.of(4), Some(Ok(reply(4))));
        assert_eq!(fixture.router.outstanding(), 0);
    }
}

/// Simulated leaders apply a part of the operations they receive, in order, and answer in any
/// order. Each operation is applied once and answered once, never before an earlier one.
#[tokio::test]
async fn operations_are_applied_once_and_in_order() {
    const OPERATIONS: u64 = 60;
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut fixture = Fixture::new();
        let (mut submitted, mut applied, mut term) = (0, Vec::new(), 0);
        let mut replies: Vec<(ArrivedOperation, AttemptResult)> = Vec::new();
        while fixture.outcomes.ended().len() < OPERATIONS as usize {
            for _ in 0..rng.random_range(0..8) {
                if submitted < OPERATIONS {
                    submitted += 1;
                    fixture.submit(submitted);
                }
            }
            let mut arrived = fixture.second.arrived();
            let others = fixture.third.arrived();
            assert!(arrived.is_empty() || others.is_empty(), "seed {seed}");
            arrived.extend(others);
            assert!(
                arrived.is_sorted_by_key(|operation| operation.request),
                "seed {seed}: {arrived:?}"
            );
            // After a leader has rejected one operation, it rejects all later ones.
            let gave_up = replies.iter().any(|(_, settled)| settled.is_err());
            let keeps = if gave_up {
                0
            } else if rng.random_bool(0.3) {
                rng.random_range(0..=arrived.len())
            } else {
                arrived.len()
            };
            if !gave_up && keeps < arrived.len() {
                term += 1;
            }
            for (place, operation) in arrived.into_iter().enumerate() {
                let next = if term % 2 == 0 {
                    &fixture.second
                } else {
                    &fixture.third
                };
                let settled = if place < keeps {
                    applied.push(operation.request);
                    replied(operation.request)
                } else {
                    next.leader_hint(term)
                };
                replies.push((operation, settled));
            }
            replies.shuffle(&mut rng);
            let said = rng.random_range(0..=replies.len());
            for (operation, settled) in replies.drain(..said) {
                fixture.settle(operation, settled);
            }
        }
        assert!(applied.into_iter().eq(1..=OPERATIONS), "seed {seed}");
        assert_eq!((fixture.router.outstanding(), fixture.lane_keeps()), (0, 0));
    }
}

#[tokio::test]
async fn late_answer_to_abandoned_attempt_is_ignored() {
    let fixture = Fixture::new();
    for request in 1..=3 {
        fixture.submit(request);
    }
    let (mut fixture, abandoned) = fixture.first_received();
    tokio::spawn(fixture.router.clone().run());
    // The answers of the lost node will never arrive.
    fixture.second.lose();
    fixture.router.on_peer_lost(fixture.second.id);
    let tried = fixture.third.wait_for(3).await;
    assert_eq!(requests(&tried), [1, 2, 3]);

    for (operation, settled) in abandoned.iter().zip([
        replied(66),
        Err(AttemptError::Failed("late".to_owned())),
        Err(AttemptError::Retry(None)),
    ]) {
        fixture.settle(*operation, settled);
    }
    // Answers to operations that never existed are ignored.
    for sequence in [0, tried[0].sequence - 10, tried[2].sequence + 1, u64::MAX] {
        fixture.router.settle(SHARD, sequence, replied(77));
    }
    assert!(fixture.outcomes.ended().is_empty());
    for operation in tried {
        fixture.settle(operation, replied(operation.request));
        // A second answer is ignored.
        fixture.settle(operation, replied(88));
        let outcome = fixture.outcomes.of(operation.request);
        assert_eq!(outcome, Some(Ok(reply(operation.request))));
    }
    assert!(fixture.third.arrived().is_empty());
}

/// A leader without a quorum may answer after the asking node has restarted.
#[tokio::test]
async fn restarted_node_uses_new_sequence_numbers() {
    let begin = || {
        let fixture = Fixture::new();
        fixture.submit(1);
        fixture.first_received()
    };
    let ((_, before), (after, _)) = (begin(), begin());
    after.settle(before[0], replied(66));
    assert!(after.outcomes.ended().is_empty());
}

#[tokio::test]
async fn operations_fail_at_their_deadline_in_every_state() {
    let fixture = Fixture::new();
    let soon = Instant::now() + Duration::from_millis(30);
    fixture.submit_until(1, soon);
    fixture.submit(2);
    fixture.submit_until(3, soon);
    let (mut fixture, received) = fixture.first_received();
    // At the deadline, one operation has failed and one is waiting.
    let third = fixture.third.leader_hint(2);
    fixture.settle(received[2], third);
    fixture.submit_until(4, soon);
    fixture.deliver();
    tokio::spawn(fixture.router.clone().run());
    for request in [1, 3, 4] {
        assert_eq!(
            fixture.outcomes.wait_for(request).await,
            Err(OperationError::DeadlineExceeded { shard: SHARD.0 })
        );
    }
    fixture.settle(received[0], replied(66));
    assert_eq!(fixture.outcomes.ended(), [1, 3, 4]);
    // The others continue. A delivery batch has no deadline.
    let third = fixture.third.leader_hint(2);
    fixture.settle(received[1], third);
    let again = fixture.third.wait_for(2).await;
    assert_eq!(requests(&again), [2, 0]);
    fixture.settle(again[0], replied(2));
    fixture.settle(again[1], Ok(DELIVERED));
    assert_eq!(fixture.outcomes.of(2), Some(Ok(reply(2))));
    assert_eq!(fixture.outcomes.of(0), Some(Ok(Reply::Done)));
    assert_eq!((fixture.router.outstanding(), fixture.lane_keeps()), (0, 0));
}

/// The leader accepts everything and answers nothing: it has lost its quorum.
#[tokio::test]
async fn expired_operations_are_removed() {
    let fixture = Fixture::new();
    tokio::spawn(fixture.router.clone().run());
    for request in 1..=100 {
        fixture.submit_until(request, Instant::now() + Duration::from_millis(5));
    }
    for request in 1..=100 {
        let outcome = fixture.outcomes.wait_for(request).await;
        assert_eq!(
            outcome,
            Err(OperationError::DeadlineExceeded { shard: SHARD.0 })
        );
    }
    assert_eq!((fixture.router.outstanding(), fixture.lane_keeps()), (0, 0));
}

#[tokio::test]
async fn call_fails_at_deadline_without_leader() {
    let fixture = Fixture::new();
    fixture.second.lose();
    fixture.third.lose();
    tokio::spawn(fixture.router.clone().run());
    let deadline = Instant::now() + Duration::from_millis(20);
    let outcome = fixture.router.command_to(
        SHARD,
        OperationScope::Slot(SLOT),
        Bytes::new(),
        None,
        deadline,
    );
    let outcome = tokio::time::timeout(PATIENCE, outcome).await;
    let expected = Err(OperationError::DeadlineExceeded { shard: SHARD.0 });
    assert_eq!(outcome.expect("a deadline"), expected);
}

#[tokio::test]
async fn overload_is_reported_but_deliveries_are_retried() {
    let fixture = Fixture::new();
    let overloaded = || {
        Err(AttemptError::Overloaded {
            limit: "proposals_waiting_max",
            max: 5,
        })
    };
    for request in 1..=2 {
        fixture.submit(request);
    }
    fixture.deliver();
    let (mut fixture, received) = fixture.first_received();
    fixture.settle(received[0], overloaded());
    assert_eq!(
        fixture.outcomes.of(1),
        Some(Err(OperationError::Overloaded {
            limit: "proposals_waiting_max",
            max: 5
        }))
    );
    fixture.settle(received[2], overloaded());
    fixture.settle(received[1], Err(AttemptError::Failed("damaged".to_owned())));
    assert_eq!(
        fixture.outcomes.of(2),
        Some(Err(OperationError::Internal("damaged".to_owned())))
    );
    assert_eq!(fixture.outcomes.of(0), None, "the router retries a batch");
    tokio::spawn(fixture.router.clone().run());
    let again = fixture.third.wait_for(1).await;
    assert_eq!(requests(&again), [0]);
    fixture.settle(again[0], Ok(DELIVERED));
    assert_eq!(fixture.outcomes.of(0), Some(Ok(Reply::Done)));
}

#[tokio::test]
async fn full_lane_rejects_with_limit_name() {
    let fixture = Fixture::new();
    for request in 1..=LANE_OPERATIONS_MAX as u64 {
        fixture.submit(request);
    }
    assert!(fixture.outcomes.ended().is_empty());
    let one_more = LANE_OPERATIONS_MAX as u64 + 1;
    fixture.submit(one_more);
    let full = Err(OperationError::Overloaded {
        limit: "shard_operations_in_flight_max",
        max: LANE_OPERATIONS_MAX as u64,
    });
    assert_eq!(fixture.outcomes.of(one_more), Some(full.clone()));
    let (mut fixture, received) = fixture.first_received();
    // A completed operation behind one that is in flight still counts.
    fixture.settle(received[1], replied(2));
    fixture.submit(one_more + 1);
    assert_eq!(fixture.outcomes.of(one_more + 1), Some(full));
    fixture.settle(received[0], replied(1));
    fixture.submit(one_more + 2);
    fixture.submit(one_more + 3);
    // Deliveries are not limited here: the outbox sends only one batch to each shard.
    fixture.deliver();
    let newest = fixture.second.arrived();
    assert_eq!(requests(&newest), [one_more + 2, one_more + 3, 0]);
}

/// Operations wait during the first seconds, as in an election. Later ones are rejected at once.
#[tokio::test(start_paused = true)]
async fn rejects_operations_while_shard_does_not_answer() {
    let fixture = Fixture::new();
    for request in 1..=100 {
        fixture.submit(request);
    }
    let (fixture, received) = fixture.first_received();
    let tick = Duration::from_millis(1);
    tokio::time::advance(UNANSWERED_MAX - tick).await;
    fixture.submit(101);
    assert!(fixture.outcomes.ended().is_empty());
    tokio::time::advance(tick).await;
    fixture.submit(102);
    let silent = OperationError::Unreachable {
        shard: SHARD.0,
        seconds: UNANSWERED_MAX.as_secs(),
    };
    assert_eq!(fixture.outcomes.of(102), Some(Err(silent)));
    fixture.deliver();
    assert_eq!(
        fixture.outcomes.of(0),
        None,
        "deliveries wait without limit"
    );

    // An answer that the operation was not executed does not count.
    fixture.settle(received[0], Err(AttemptError::Retry(None)));
    fixture.submit(103);
    assert!(matches!(fixture.outcomes.of(103), Some(Err(_))));
    fixture.settle(received[1], replied(2));
    fixture.submit(104);
    assert_eq!(fixture.outcomes.ended(), [2, 102, 103]);
}

#[tokio::test]
async fn close_fails_each_operation_once() {
    let fixture = Fixture::new();
    for request in 1..=3 {
        fixture.submit(request);
    }
    fixture.deliver();
    let (mut fixture, received) = fixture.first_received();
    fixture.settle(received[0], replied(1));
    let third = fixture.third.leader_hint(2);
    fixture.settle(received[1], third);
    fixture.submit(4);
    fixture.router.close();
    for request in [0, 2, 3, 4] {
        let outcome = fixture.outcomes.of(request);
        assert_eq!(
            outcome,
            Some(Err(OperationError::ShuttingDown)),
            "{request}"
        );
    }
    assert_eq!(fixture.outcomes.of(1), Some(Ok(reply(1))));
    // Later answers are ignored.
    for operation in received {
        fixture.settle(operation, replied(66));
    }
    fixture.submit(5);
    assert_eq!(
        fixture.outcomes.of(5),
        Some(Err(OperationError::ShuttingDown))
    );
    let late = fixture.router.command_to(
        SHARD,
        OperationScope::Slot(SLOT),
        Bytes::new(),
        None,
        Instant::now() + LATE,
    );
    assert_eq!(late.await, Err(OperationError::ShuttingDown));
    fixture.router.close();
    assert!(fixture.third.arrived().is_empty());
    assert_eq!((fixture.router.outstanding(), fixture.lane_keeps()), (0, 0));
}

#[tokio::test]
async fn settled_waits_only_for_commands_of_the_user() {
    let [al, bo] = ["al", "bo"].map(|id| UserId::copied(id).expect("an id"));
    // The command of a request is its number, so these commands must have eight bytes.
    let request = |user: &str, device: &str| {
        let command = Command::from(DeleteDevice {
            user: UserId::copied(user).expect("an id"),
            device: DeviceId::copied(device).expect("an id"),
        });
        let bytes: [u8; 8] = command.encoded()[..].try_into().expect("eight bytes");
        u64::from_be_bytes(bytes)
    };
    let of_al = request("al", "tab");
    let fixture = Fixture::new();
    // A device with the name of a user does not make the command that user's.
    fixture.submit(request("cyd", "bo"));
    fixture.submit(of_al);
    fixture.router.settled(&bo).await;
    let (fixture, received) = fixture.first_received();
    let mut settled = std::pin::pin!(fixture.router.settled(&al));
    assert!(settled.as_mut().now_or_never().is_none(), "still in flight");
    fixture.settle(received[1], replied(of_al));
    let waited = tokio::time::timeout(PATIENCE, settled).await;
    assert!(waited.is_ok(), "waits for the other command");
    assert_eq!(fixture.outcomes.ended(), [of_al]);
}

#[tokio::test]
async fn loading_standby_rejects_reads_and_writes_with_their_own_errors() {
    let fixture = Fixture::new();
    fixture.submit(1);
    let router = fixture.router.clone();
    let query = Payload::Query(Bytes::copy_from_slice(&2u64.to_be_bytes()));
    let read = router.call(
        SHARD,
        OperationScope::Slot(SLOT),
        query,
        None,
        Instant::now() + LATE,
    );
    let mut read = std::pin::pin!(read);
    assert!(read.as_mut().now_or_never().is_none(), "still in flight");
    let (fixture, received) = fixture.first_received();
    assert_eq!(requests(&received), [1, 2]);
    for operation in received {
        fixture.settle(operation, Ok(Response::Reply(Reply::ReadOnly)));
    }
    assert_eq!(fixture.outcomes.of(1), Some(Err(OperationError::ReadOnly)));
    let error = read.await.expect_err("the read fails");
    let status = Failure::from(error).into_status();
    assert!(status.message().contains("data for the read"), "{status}");
}

#[tokio::test]
async fn rejects_operations_of_next_cluster_version() {
    let mut fixture = Fixture::new();
    let deadline = Instant::now() + LATE;
    let too_early = fixture.router.command_at(SLOT, &NextVersion, deadline);
    assert_eq!(too_early.await, Err(OperationError::NoClusterState));

    let mut meta = MetaState::clone(&fixture.router.cluster.meta());
    meta.cluster_id = "known".to_owned();
    fixture.router.cluster.set_meta(Arc::new(meta));
    let rejected = fixture.router.command_at(SLOT, &NextVersion, deadline);
    let version = fixture.router.cluster.meta().cluster_version;
    let needs = ClusterVersion::MAX.next();
    assert_eq!(
        rejected.await,
        Err(OperationError::UpgradeNotFinalized { needs, version })
    );
    assert!(fixture.second.arrived().is_empty() && fixture.third.arrived().is_empty());
    assert_eq!((fixture.router.outstanding(), fixture.lane_keeps()), (0, 0));
}
