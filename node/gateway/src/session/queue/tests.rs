//! Table tests for the session's queue.

use bytes::Buf;
use carillon_proto::v1::{HeartbeatAck, Message, SendAck, ServerFrame, disconnect};
use carillon_routing::pushes::EntryKind;
use prost::Message as _;

use super::*;

fn message(seq: u64) -> Vec<u8> {
    Message {
        conversation_id: "g".into(),
        seq,
        ..Default::default()
    }
    .encode_to_vec()
}

fn push(queue: &mut SessionQueue, inbox_seq: u64) -> PushOutcome {
    queue.push(&entry(inbox_seq, &message(inbox_seq)))
}

fn entry(inbox_seq: u64, subject: &[u8]) -> Entry<'_> {
    Entry {
        inbox_seq,
        unread: 0,
        mentions: 0,
        kind: EntryKind::Message,
        subject,
    }
}

fn live(head: u64, bytes_max: usize) -> SessionQueue {
    let mut queue = SessionQueue::new(bytes_max);
    assert_eq!(queue.go_live(head), Some(head));
    queue
}

fn frames(bytes: &mut Bytes) -> Vec<Frame> {
    let mut frames = Vec::new();
    while bytes.has_remaining() {
        assert_eq!(bytes.get_u8(), 0, "not compressed");
        let length = bytes.get_u32() as usize;
        let frame = ServerFrame::decode(bytes.split_to(length)).expect("decodes");
        frames.push(frame.frame.expect("has a frame"));
    }
    frames
}

/// Sends everything and returns short names: `d5` a delivery, `gap2-3` and `slow2-3` a Resync,
/// `sent`, `ack`, `disconnect`, `end`, `p5` a timeline message, `head5` a timeline head.
fn drain(queue: &mut SessionQueue) -> Vec<String> {
    let mut seen = Vec::new();
    loop {
        match queue.next_frame() {
            NextFrame::Frames(mut bytes) => {
                seen.extend(frames(&mut bytes).into_iter().map(|frame| match frame {
                    Frame::InboxEntry(entry) => {
                        assert_eq!(entry.message.expect("a message").seq, entry.inbox_seq);
                        format!("d{}", entry.inbox_seq)
                    }
                    Frame::Resync(resync) => {
                        let reason = if resync.reason == resync::Reason::Gap as i32 {
                            "gap"
                        } else {
                            "slow"
                        };
                        format!("{reason}{}-{}", resync.after_inbox_seq, resync.to_inbox_seq)
                    }
                    Frame::SendAck(_) => "sent".into(),
                    Frame::HeartbeatAck(_) => "ack".into(),
                    Frame::Disconnect(_) => "disconnect".into(),
                    Frame::TimelineMessage(message) => format!("p{}", message.seq),
                    Frame::TimelineHead(head) => format!("head{}", head.last_seq),
                    other => panic!("{other:?}"),
                }))
            }
            NextFrame::End(_) => seen.push("end".into()),
            NextFrame::Nothing | NextFrame::Gone => return seen,
        }
    }
}

fn disconnected() -> End {
    let disconnect = Disconnect {
        reason: disconnect::Reason::Draining.into(),
        ..Default::default()
    };
    End {
        disconnect: Some(disconnect),
        status: Status::new(Code::Ok, ""),
    }
}

#[test]
fn timeline_messages_follow_a_timeline_head() {
    let team = ConversationId::copied("team").expect("an id");
    let post = |queue: &mut SessionQueue, seq, bytes| {
        let mut frame = BytesMut::new();
        let message = Message {
            seq,
            client_message_id: "x".repeat(bytes),
            ..Default::default()
        };
        put_frame(&mut frame, Frame::TimelineMessage(message));
        queue.push_timeline(&team, Seq(seq), &frame.freeze(), true)
    };
    let mut queue = SessionQueue::new(300);
    queue.timeline_head(&team, Seq(4), true);
    assert_eq!(post(&mut queue, 5, 1), PushOutcome::Dropped, "not live yet");
    queue.go_live(0);
    assert_eq!(drain(&mut queue), ["head5"]);
    assert_eq!(post(&mut queue, 6, 200), PushOutcome::Delivered);
    assert_eq!(post(&mut queue, 7, 200), PushOutcome::Overflowed);
    assert_eq!(post(&mut queue, 8, 1), PushOutcome::Dropped, "after a gap");
    assert_eq!(drain(&mut queue), ["p6", "head8"]);
    assert_eq!(post(&mut queue, 9, 1), PushOutcome::Delivered);
    assert_eq!(drain(&mut queue), ["p9"]);
}

#[test]
fn inbox_entries_are_delivered_once_in_order() {
    let cases: [(&str, u64, &[u64], &[&str]); 6] = [
        ("dense", 4, &[5, 6, 7], &["d5", "d6", "d7"]),
        ("before the head", 4, &[3, 4, 5], &["d5"]),
        ("twice", 0, &[1, 1, 2, 1], &["d1", "d2"]),
        ("gap", 4, &[5, 8, 9], &["d5", "gap5-7", "d8", "d9"]),
        ("gap at once", 4, &[6], &["gap4-5", "d6"]),
        ("late after gap", 0, &[3, 2, 1, 4], &["gap0-2", "d3", "d4"]),
    ];
    for (name, head, pushes, expected) in cases {
        let mut queue = live(head, 1 << 20);
        for seq in pushes {
            push(&mut queue, *seq);
        }
        assert_eq!(drain(&mut queue), expected, "{name}");
    }
}

#[test]
fn entries_pushed_before_welcome_are_left_to_sync() {
    for (pushes, head, welcomed, expected) in [
        (&[][..], 7, 7, "d8"),
        (&[5, 6, 7], 7, 7, "d8"),
        (&[8, 9], 7, 9, "d10"),
        (&[9, 8], 7, 9, "d10"),
    ] {
        let mut queue = SessionQueue::new(1 << 20);
        for seq in pushes {
            assert_eq!(push(&mut queue, *seq), PushOutcome::Dropped);
        }
        assert_eq!(queue.go_live(head), Some(welcomed));
        push(&mut queue, welcomed);
        push(&mut queue, welcomed + 1);
        assert_eq!(drain(&mut queue), [expected]);
    }
}

#[test]
fn slow_stream_gets_resync_for_dropped_entries() {
    let one = inbox_entry_len(&entry(1, &message(1)));
    let mut queue = live(0, one * 2);
    assert_eq!(push(&mut queue, 1), PushOutcome::Delivered);
    assert_eq!(push(&mut queue, 2), PushOutcome::Delivered);
    assert_eq!(queue.gate(), ReadGate::Full);
    assert_eq!(push(&mut queue, 3), PushOutcome::Overflowed);
    assert_eq!(push(&mut queue, 4), PushOutcome::Dropped);
    assert_eq!(
        push(&mut queue, 9),
        PushOutcome::Dropped,
        "the Resync covers a gap inside, too"
    );
    assert_eq!(queue.delivered_through(), 2, "the Resync is not sent yet");
    let NextFrame::Frames(mut bytes) = queue.next_frame() else {
        panic!("no frames")
    };
    assert_eq!(frames(&mut bytes).len(), 2);
    assert_eq!(queue.delivered_through(), 9);
    push(&mut queue, 10);
    assert_eq!(drain(&mut queue), ["slow2-9", "d10"]);
}

#[test]
fn answers_are_queued_when_queue_is_full() {
    let mut queue = live(0, 1);
    assert_eq!(push(&mut queue, 1), PushOutcome::Overflowed);
    queue.answer(Frame::HeartbeatAck(HeartbeatAck::default()));
    assert!(queue.begin_send());
    queue.finish_send(Frame::SendAck(SendAck::default()));
    assert_eq!(drain(&mut queue), ["ack", "sent", "slow0-1"]);
}

#[test]
fn entry_larger_than_queue_becomes_resync() {
    // A single entry is larger than the whole queue, so no frame is queued that the body would
    // send.
    let mut queue = live(0, 1);
    push(&mut queue, 1);
    assert_eq!(drain(&mut queue), ["slow0-1"]);
}

#[test]
fn inbox_head_of_new_leader_reveals_missed_entries() {
    for (head, changed, expected) in [
        (4, false, &["d6"][..]),
        (5, false, &["d6"]),
        (8, true, &["gap5-8", "d9"]),
    ] {
        let mut queue = live(5, 1 << 20);
        assert_eq!(queue.on_inbox_head(head), changed);
        let next = head.max(5) + 1;
        push(&mut queue, next);
        assert_eq!(drain(&mut queue), expected);
    }
    let mut queue = live(0, 1);
    push(&mut queue, 1);
    assert!(queue.on_inbox_head(5));
    assert_eq!(drain(&mut queue), ["slow0-5"], "one Resync for both");
}

#[test]
fn unanswered_sends_are_limited() {
    let mut queue = live(0, 1 << 20);
    for _ in 0..SENDS_IN_FLIGHT_MAX {
        assert!(queue.begin_send());
    }
    assert!(!queue.begin_send());
    queue.finish_send(Frame::SendAck(SendAck::default()));
    assert!(queue.begin_send());
}

#[test]
fn stream_end_is_final() {
    // Finishing sends the answers, then the disconnect, then the end. Deliveries stop at once.
    let mut queue = live(0, 1 << 20);
    assert!(queue.begin_send());
    assert!(queue.finish(disconnected()));
    assert!(!queue.finish(End::orderly()), "only once");
    assert_eq!(queue.gate(), ReadGate::Closed);
    assert_eq!(push(&mut queue, 1), PushOutcome::Dropped);
    assert!(drain(&mut queue).is_empty());
    queue.finish_send(Frame::SendAck(SendAck::default()));
    assert_eq!(drain(&mut queue), ["sent", "disconnect", "end"]);

    // Closing does not wait for answers; a late answer is dropped.
    let mut queue = live(0, 1 << 20);
    queue.begin_send();
    push(&mut queue, 1);
    assert!(queue.close(disconnected(), Unsent::Send));
    assert!(!queue.close(disconnected(), Unsent::Send), "only once");
    queue.finish_send(Frame::SendAck(SendAck::default()));
    assert_eq!(drain(&mut queue), ["d1", "disconnect", "end"]);

    // Discarding keeps the disconnect.
    let mut queue = live(0, 1 << 20);
    push(&mut queue, 1);
    queue.close(disconnected(), Unsent::Discard);
    assert_eq!(drain(&mut queue), ["disconnect", "end"]);

    // A finishing stream can still be closed, and a client can disconnect at any time.
    let mut queue = live(0, 1 << 20);
    queue.begin_send();
    queue.finish(End::orderly());
    assert!(queue.close(disconnected(), Unsent::Send));
    queue.abandon();
    assert!(drain(&mut queue).is_empty());
    assert!(queue.is_closed());

    // A stream that ends before its Welcome never goes live.
    let mut queue = SessionQueue::new(1 << 20);
    queue.finish(End::orderly());
    assert_eq!(queue.go_live(3), None);
    assert_eq!(drain(&mut queue), ["end"]);
}

#[test]
fn queues_of_a_user_share_one_budget() {
    use crate::admission::budget::{Budgets, Class, Holder};
    let budgets = Budgets::new(&crate::admission::limits::Limits {
        user_bytes_max: 100_000,
        ..Default::default()
    });
    let [mut first, mut second] = [(); 2].map(|()| {
        let permit = budgets.admit(Holder::User(b"eve"[..].into()), Class::Stream, None);
        let mut queue = live(0, 1 << 20);
        queue.set_charge(Charge::new(permit.expect("a stream")));
        queue
    });
    let mut inbox_seq = 0;
    let mut fill = |queue: &mut SessionQueue| {
        let fits = |_: &u32| {
            inbox_seq += 1;
            queue.push(&entry(inbox_seq, &[0; 50_000])) != PushOutcome::Overflowed
        };
        (0..100).take_while(fits).count()
    };
    assert_eq!(fill(&mut first), 3);
    assert_eq!(fill(&mut second), 1, "one message always fits");
    // Sent frames leave the budget.
    first.next_frame();
    second.next_frame();
    assert_eq!(fill(&mut second), 3);
}

#[test]
fn read_marks_are_limited_and_answered_before_the_end() {
    let mut queue = SessionQueue::new(1 << 20);
    for _ in 0..READ_MARKS_IN_FLIGHT_MAX {
        assert!(queue.begin_read_mark());
    }
    assert!(!queue.begin_read_mark());
    assert!(queue.finish(End::orderly()));
    for _ in 0..READ_MARKS_IN_FLIGHT_MAX {
        assert!(!queue.is_closed());
        queue.finish_read_mark(Frame::MarkReadAck(Default::default()));
    }
    assert!(queue.is_closed());
}
