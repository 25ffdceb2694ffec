//! Whether the user is using the device of a stream. An active device gets no notifications.
//!
//! The client says so with `Activity` frames, when its app goes to the background or returns. Other
//! frames only renew the time. That time matters because a connection can die unnoticed: only a
//! frame after a message shows that the device was still there to see it.

use carillon_clock as clock;
use carillon_core::TimestampMs;
use tokio::time::Instant;

use crate::session::Session;
use crate::session::frames::{ClientFrame, Frame};

/// What the frames of a stream say about its device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum DeviceActivity {
    /// It has sent only its hello, and counts as active.
    #[default]
    Connected,
    /// It is active, and has sent its last frame at this time.
    Active(Instant),
    Inactive,
}

impl DeviceActivity {
    /// The state after a frame that has arrived at `at`.
    fn after(self, frame: &ClientFrame, at: Instant) -> Self {
        let is_active = match &frame.frame {
            Some(Frame::Activity(activity)) => activity.active,
            _ => self != Self::Inactive,
        };
        if is_active {
            Self::Active(at)
        } else {
            Self::Inactive
        }
    }
}

impl Session {
    /// Records a frame after the hello, which arrived at `at`.
    pub fn on_frame(&self, frame: &ClientFrame, at: Instant) {
        let mut inner = self.inner.lock();
        inner.activity = inner.activity.after(frame, at);
    }

    /// The cluster time of the device's last frame; 0 if it has sent only its hello. `None` if the
    /// device is inactive.
    pub fn last_active_frame(&self) -> Option<TimestampMs> {
        let activity = self.inner.lock().activity;
        match activity {
            DeviceActivity::Connected => Some(TimestampMs(0)),
            DeviceActivity::Active(at) => Some(clock::ago(at.elapsed())),
            DeviceActivity::Inactive => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use carillon_proto::v1;

    use super::*;

    #[test]
    fn only_an_activity_frame_changes_whether_a_device_is_active() {
        let activity = |active| Frame::Activity(v1::Activity { active });
        let heartbeat = || Frame::Heartbeat(v1::Heartbeat::default());
        let frames = [
            (heartbeat(), true),
            (activity(false), false),
            (heartbeat(), false),
            (activity(false), false),
            (activity(true), true),
            (heartbeat(), true),
        ];
        let (mut state, mut at) = (DeviceActivity::default(), Instant::now());
        for (frame, is_active) in frames {
            at += Duration::from_secs(1);
            let frame = ClientFrame {
                request_id: 0,
                frame: Some(frame),
            };
            state = state.after(&frame, at);
            let expected = is_active.then_some(DeviceActivity::Active(at));
            assert_eq!(state, expected.unwrap_or(DeviceActivity::Inactive));
        }
    }
}
