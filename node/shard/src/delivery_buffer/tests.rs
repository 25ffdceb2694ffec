//! When the buffer takes and releases deliveries. `fanout::state` has the test of their order.

use carillon_core::command::Command;
use carillon_core::ids::{Seq, TimestampMs};

use super::*;

fn user(number: usize) -> UserId {
    UserId::copied(&format!("u{number}")).expect("an id")
}

fn message(group: &str, seq: u64, users: usize) -> Deliver {
    Deliver {
        conversation: ConversationId::copied(group).expect("an id"),
        seq: Seq(seq),
        at: TimestampMs(1),
        sender: user(0),
        countable: true,
        delivery_info: Default::default(),
        users: (0..users).map(user).collect(),
        leaving: Vec::new(),
    }
}

impl DeliveryBuffer {
    fn takes(&mut self, mut deliver: Deliver, now: Instant) -> bool {
        let offered = self.offer(&mut deliver, &Envelope::default().encoded(), |_| false, now);
        matches!(offered, Offered::Buffered(_))
    }
}

fn busy() -> (DeliveryBuffer, Instant) {
    let (mut buffer, now) = (DeliveryBuffer::default(), Instant::now());
    for _ in 0..2 * QUIET_BURST {
        buffer.count_message(now);
    }
    (buffer, now)
}

#[test]
fn only_a_busy_shard_buffers() {
    let buffered = |gap: Duration| {
        let (mut buffer, start) = (DeliveryBuffer::default(), Instant::now());
        (0..1_000)
            .filter(|n| buffer.count_message(start + gap * *n))
            .count()
    };
    assert_eq!([QUIET_INTERVAL, QUIET_INTERVAL / 2].map(buffered), [0, 901]);
}

#[test]
fn messages_of_a_second_become_one_command() {
    let (mut buffer, now) = busy();
    assert!((5..9).all(|seq| buffer.takes(message("g", seq, 3), now)));
    assert!(buffer.release_ready(now + READY_AGE / 2).is_none());
    let due = buffer.due_at().expect("a run is open");
    assert!(due < now + Duration::from_secs(1));
    let run = buffer.release_ready(due).expect("due");
    assert!(
        matches!(Command::decode(&run.command), Ok(Command::DeliverRun(run)) if (run.first, run.end()) == (Seq(5), Seq(9)))
    );
    assert!(
        buffer.runs_of(&user(2)).eq([run.number]),
        "a query must wait for it"
    );
    buffer.on_run_outcome(run.number, true);
    assert!(buffer.by_user.is_empty() && buffer.due_at().is_none());
}

#[test]
fn waiting_user_takes_only_a_few_others_along() {
    let (mut buffer, now) = busy();
    for (users, at_once) in [(3, 3), (80, 1)] {
        let mut deliver = message("g", 1, users);
        buffer.offer(
            &mut deliver,
            &Envelope::default().encoded(),
            |of| *of == user(0),
            now,
        );
        assert_eq!(deliver.users, Vec::from_iter((0..at_once).map(user)));
    }
}

#[test]
fn shard_that_is_behind_releases_little_at_a_time_and_opens_no_run() {
    let (mut buffer, now) = busy();
    let opened = (0..).take_while(|n| buffer.takes(message(&format!("g{n}"), 1, 100), now));
    assert_eq!(opened.count(), USERS_MAX / 100);
    let late = now + LATE_AGE + Duration::from_millis(1);
    let runs = Vec::from_iter(std::iter::from_fn(|| buffer.release_ready(late)));
    assert_eq!(
        (runs.len(), buffer.due_at()),
        (RELEASED_USERS_MAX.div_ceil(100), None)
    );
    runs.iter()
        .for_each(|run| buffer.on_run_outcome(run.number, true));
    assert!(buffer.due_at().is_some());
    assert!(buffer.takes(message("g99", 2, 100), late));
    assert!(!buffer.takes(message("new", 1, 100), late));
}
