//! Expands `@bob`, the short id of a direct conversation, in the frames of a stream.

use carillon_api::limits::WATCHED_CONVERSATIONS_MAX;
use carillon_core::UserId;

use crate::direct_alias::{named, resolve};
use crate::session::frames::{ClientFrame, Frame};

/// Replaces an id of the form `@bob` in a frame.
pub(super) fn resolve_in_frame(caller: &UserId, frame: &mut ClientFrame) {
    match &mut frame.frame {
        Some(Frame::Send(send)) => {
            if let Some(conversation) = named(caller, &send.conversation_id) {
                send.conversation_id = conversation.to_bytes();
            }
        }
        Some(Frame::EphemeralEvent(event)) => resolve(caller, &mut event.conversation_id),
        Some(Frame::MarkRead(mark)) => resolve(caller, &mut mark.conversation_id),
        Some(Frame::Watch(watch)) => {
            // A longer list is rejected later, so its other ids are not worth the work.
            let ids = watch
                .conversation_ids
                .iter_mut()
                .take(WATCHED_CONVERSATIONS_MAX);
            ids.for_each(|id| resolve(caller, id));
        }
        Some(
            Frame::Hello(_)
            | Frame::Activity(_)
            | Frame::CursorAck(_)
            | Frame::Heartbeat(_)
            | Frame::RoundTrips(_),
        )
        | None => {}
    }
}
