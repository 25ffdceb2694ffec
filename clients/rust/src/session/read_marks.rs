//! The `mark_read` frames that wait for their acknowledgements.
//!
//! A read mark moves the user's read position. The client first tries a frame on its open stream.
//! A frame is one attempt. After any failure its reply is dropped. The caller then makes the unary
//! call `MarkRead`, which retries and reports errors.

use std::collections::HashMap;

use carillon_proto::v1;
use tokio::sync::oneshot;

use crate::connection::READ_MARKS_IN_FLIGHT_MAX;

/// The first request id of `mark_read` frames: above those of sends, and below those of `Watch`.
/// An error frame has only the request id, so the range tells which kind of request has failed.
const FIRST_REQUEST: u64 = 1 << 62;

/// The channel for the response to a frame.
pub(super) type Reply = oneshot::Sender<v1::MarkReadResponse>;

#[derive(Debug, Default)]
pub(super) struct ReadMarks {
    replies: HashMap<u64, Reply>,
    requests: u64,
}

impl ReadMarks {
    /// Whether a request id belongs to a `mark_read` frame.
    pub(super) fn is_request(request_id: u64) -> bool {
        (FIRST_REQUEST..2 * FIRST_REQUEST).contains(&request_id)
    }

    /// Returns the request id for a new frame, unless too many are in flight.
    pub(super) fn add(&mut self, reply: Reply) -> Option<u64> {
        // Frames whose callers have stopped waiting do not count toward the limit.
        self.replies.retain(|_, reply| !reply.is_closed());
        if self.replies.len() >= READ_MARKS_IN_FLIGHT_MAX {
            return None;
        }
        self.requests += 1;
        let request_id = FIRST_REQUEST | self.requests;
        self.replies.insert(request_id, reply);
        Some(request_id)
    }

    pub(super) fn acknowledged(&mut self, request_id: u64, read_seq: u64, unread: u32) {
        if let Some(reply) = self.replies.remove(&request_id) {
            // The caller may have stopped waiting.
            let _ = reply.send(v1::MarkReadResponse { read_seq, unread });
        }
    }

    pub(super) fn failed(&mut self, request_id: u64) {
        self.replies.remove(&request_id);
    }

    pub(super) fn connection_lost(&mut self) {
        self.replies.clear();
    }
}
