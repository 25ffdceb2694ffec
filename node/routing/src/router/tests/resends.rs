//! Commands whose first attempt has an unknown outcome.

use carillon_core::command::{CompleteNotifications, SendMessage, TypedCommand as _};
use carillon_core::reply::Reply;

use super::fixture::{ArrivedOperation, Fixture, SHARD, requests};
use crate::operation::{AttemptError, OperationError, Response};

#[tokio::test]
async fn resent_command_keeps_its_id_and_is_never_reported_as_not_executed() {
    let fixture = Fixture::new();
    for request in 1..=4 {
        fixture.submit(request);
    }
    let (mut fixture, first) = fixture.first_received();
    tokio::spawn(fixture.router.clone().run());
    fixture.settle(first[0], Err(AttemptError::Unknown));
    fixture.settle(first[3], Err(AttemptError::Retry(None)));
    fixture.second.lose();
    fixture.router.on_peer_lost(fixture.second.id);
    let again = fixture.third.wait_for(4).await;
    assert_eq!(requests(&again), [1, 2, 3, 4]);
    let attempt = |operation: &ArrivedOperation| operation.attempt.expect("a number");
    assert!(first.is_sorted_by(|a, b| attempt(a).id.number < attempt(b).id.number));
    for (first, again) in first.iter().zip(&again) {
        assert_eq!(attempt(first).id, attempt(again).id);
        let is_resent = (attempt(first).is_resent, attempt(again).is_resent);
        assert_eq!(is_resent, (false, again.request != 4));
    }

    let (limit, max) = ("proposals_waiting_max", 5);
    fixture.settle(again[0], Err(AttemptError::Overloaded { limit, max }));
    fixture.settle(again[1], Ok(Response::Reply(Reply::ReadOnly)));
    fixture.settle(again[2], Ok(Response::Reply(Reply::Skipped)));
    fixture.settle(again[3], Ok(Response::Reply(Reply::ReadOnly)));
    for request in 1..=3 {
        let unknown = OperationError::OutcomeUnknown { shard: SHARD.0 };
        assert_eq!(fixture.outcomes.of(request), Some(Err(unknown)));
    }
    assert_eq!(fixture.outcomes.of(4), Some(Err(OperationError::ReadOnly)));
}

#[tokio::test]
async fn send_has_no_number_and_bulk_command_is_not_passed_by_others() {
    let fixture = Fixture::new();
    for tag in [SendMessage::TAG, CompleteNotifications::TAG, 0] {
        // The command of a request is its number.
        fixture.submit(u64::from(tag) << 56);
    }
    let (_, arrived) = fixture.first_received();
    let router = |place: usize| arrived[place].attempt.map(|attempt| attempt.id.router);
    assert_eq!(router(0), None);
    assert!(router(1).is_some() && router(2).is_some() && router(1) != router(2));
}
