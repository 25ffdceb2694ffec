//! Tests when a session wakes the reader of its stream.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::session::permits::SessionPermits;
use futures_util::task::{ArcWake, waker};

#[derive(Default)]
struct Count(AtomicUsize);

impl ArcWake for Count {
    fn wake_by_ref(me: &Arc<Self>) {
        me.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Creates a live stream whose queue holds only a few bytes.
fn session() -> Arc<Session> {
    let permit = Arc::<SessionPermits>::default()
        .acquire(1)
        .expect("a permit");
    let session = Session::new(100, Arc::default(), None, Caller::Anyone, permit);
    assert!(session.go_live(
        0,
        |_| Frame::Welcome(carillon_proto::v1::Welcome::default())
    ));
    session
}

#[test]
fn sent_frames_wake_reader_only_when_queue_was_full() {
    let (session, woken) = (session(), Arc::new(Count::default()));
    let waker = waker(woken.clone());
    let mut cx = Context::from_waker(&waker);
    assert_eq!(session.poll_gate(&mut cx), ReadGate::Open);
    assert!(matches!(
        session.poll_next_frame(&mut cx),
        NextFrame::Frames(_)
    ));
    assert_eq!(
        woken.0.load(Ordering::Relaxed),
        0,
        "the reader waits for frames"
    );
    while session.poll_gate(&mut cx) == ReadGate::Open {
        session.answer(Frame::HeartbeatAck(carillon_proto::v1::HeartbeatAck {
            nonce: 1,
            server_time_ms: 1,
            inbox_head: 1,
        }));
    }
    assert!(matches!(
        session.poll_next_frame(&mut cx),
        NextFrame::Frames(_)
    ));
    assert_eq!(woken.0.load(Ordering::Relaxed), 1, "the queue is shorter");
    assert_eq!(session.poll_gate(&mut cx), ReadGate::Open);
}
