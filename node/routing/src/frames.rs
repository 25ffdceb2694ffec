//! The frames of a relay link: operations for leaders on the other node and their answers, pushes
//! to subscribed nodes, and announcements of leaders.
//!
//! A *relay link* is the stream between two nodes for everything except Raft traffic. Nodes of
//! different releases share it, so the numbers of kinds and statuses must not change.
//!
//! Frame bodies, little-endian:
//!
//! - operation: the [`LeaderEpoch`] that it is meant for, and the payload
//! - answer: status (u8), and the data that belongs to it
//! - push: see [`crate::pushes`]
//! - leadership: the [`LeaderEpoch`] in which the sending node leads the frame's shard
//! - clocks, echoes: see the modules `clocks` and `round_trips` of `carillon-peer`
//! - throttles: for each conversation, the length (u8) and the bytes of its id
//! - streams: an encoded [`NodeReport`](carillon_control::streams::NodeReport)
//!
//! A node ignores frames of unknown kinds. So a later release may send a new kind to nodes of this
//! one, if losing the frame does no harm. Everything that must arrive goes through the router,
//! which checks the cluster version.
//!
//! A frame's header has its kind, a shard and a *correlation*: the sender's number for an
//! operation, which the answer repeats.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use carillon_codec::{Encode as _, Reader};
use carillon_core::ids::{NodeId, ShardId};
use carillon_core::records::Record as _;
use carillon_core::reply::Reply;
use carillon_process::disk::RESERVE_LIMIT;
use carillon_raft::{FRAME_BYTES_MAX, FrameKind, Link};

use crate::leader_epoch::LeaderEpoch;
use crate::operation::{AttemptError, AttemptResult, Response, Route};

/// An encoded core command.
pub const COMMAND: FrameKind = FrameKind(FrameKind::USER_FIRST);
/// An encoded [`Query`](crate::query::Query).
pub const QUERY: FrameKind = FrameKind(FrameKind::USER_FIRST + 1);
/// A batch of deliveries.
pub const DELIVER: FrameKind = FrameKind(FrameKind::USER_FIRST + 2);
/// The answer to an operation.
pub const ANSWER: FrameKind = FrameKind(FrameKind::USER_FIRST + 3);
/// News of a topic to which the receiving node subscribes.
pub const PUSH: FrameKind = FrameKind(FrameKind::USER_FIRST + 4);
/// The sending node leads the shard.
pub const LEADERSHIP: FrameKind = FrameKind(FrameKind::USER_FIRST + 5);

/// An ephemeral event for a conversation whose leader is on the receiving node: an encoded
/// `v1.EphemeralEvent`, and the users who must not get it.
pub const EPHEMERAL: FrameKind = FrameKind(FrameKind::USER_FIRST + 6);
/// An ephemeral event for watchers on the receiving node.
pub const EPHEMERAL_STREAMS: FrameKind = FrameKind(FrameKind::USER_FIRST + 8);
/// The client streams of the sending node, once a second.
pub const STREAMS: FrameKind = FrameKind(FrameKind::USER_FIRST + 9);
/// The conversations that the sending node throttles.
pub const THROTTLES: FrameKind = FrameKind(FrameKind::USER_FIRST + 10);
/// A request for the clocks of the receiving node.
pub const CLOCK_REQUEST: FrameKind = FrameKind(FrameKind::USER_FIRST + 16);
/// The clocks of the sending node.
pub const CLOCK_ANSWER: FrameKind = FrameKind(FrameKind::USER_FIRST + 17);
/// On a Raft link, in a packet of its own: the correlation is the sending node's watermark, the
/// number of the last durable batch of its log.
pub const WATERMARK: FrameKind = FrameKind(FrameKind::USER_FIRST + 18);
/// A request that measures the round trip.
pub const ECHO_REQUEST: FrameKind = FrameKind(FrameKind::USER_FIRST + 19);
/// The answer to it.
pub const ECHO_ANSWER: FrameKind = FrameKind(FrameKind::USER_FIRST + 20);

// The first byte of an answer. `write_attempt_result` shows what follows each.
const STATUS_REPLY: u8 = 0;
const STATUS_ANSWER: u8 = 1;
const STATUS_DELIVERED: u8 = 2;
const STATUS_RETRY: u8 = 3;
const STATUS_OVERLOADED: u8 = 4;
const STATUS_FAILED: u8 = 5;
const STATUS_MOVED: u8 = 6;
const STATUS_UNKNOWN: u8 = 7;

/// The limits that a leader can name in an answer.
/// An answer has the index, so add new names only at the end. An older node takes an unknown index
/// for a malformed answer, so send a new name only once the cluster version has it.
const LIMITS: [&str; 5] = [
    "proposals_waiting_max",
    RESERVE_LIMIT,
    "searches_waiting_max",
    ANSWER_LIMIT,
    QUERIES_LIMIT,
];

/// The name of the limit for the queries that wait at a node. Nodes of cluster version 1 lack it.
pub const QUERIES_LIMIT: &str = "queries_waiting_bytes_max";

/// Maximum size of an answer: what fits into a frame. Pages and batches have much lower limits.
pub const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - FRAME_OVERHEAD_BYTES;
const ANSWER_LIMIT: &str = "answer_bytes_max";
/// Upper bound for the size of a frame's header.
const FRAME_OVERHEAD_BYTES: usize = 64;

/// Answers an operation of the other node. If the link is down, the other node resends the
/// operation. If the link is full, this closes it, with the same effect. An answer that is too
/// large for a frame becomes an error.
pub fn send_attempt_result(link: &Link, shard: ShardId, correlation: u64, result: &AttemptResult) {
    let sent = link.send(ANSWER, shard, correlation, |buffer| {
        let start = buffer.len();
        write_attempt_result(buffer, result);
        if buffer.len() - start > ANSWER_BYTES_MAX {
            buffer.truncate(start);
            let (limit, max) = (ANSWER_LIMIT, ANSWER_BYTES_MAX as u64);
            write_attempt_result(buffer, &Err(AttemptError::Overloaded { limit, max }));
        }
    });
    if !sent {
        close_full(link, "an answer");
    }
}

/// Closes a link that did not accept a frame although it is up: its buffer is full.
pub(crate) fn close_full(link: &Link, what: &str) {
    let state = *link.watch().borrow();
    if state.up {
        tracing::warn!(
            peer = link.peer().0,
            "link full: cannot send {what}; closing the link"
        );
        link.close(state.epoch);
    }
}

fn write_attempt_result(buffer: &mut BytesMut, result: &AttemptResult) {
    match result {
        Ok(Response::Reply(reply)) => {
            buffer.put_u8(STATUS_REPLY);
            reply.encode(buffer);
        }
        Ok(Response::Answer(answer)) => {
            buffer.put_u8(STATUS_ANSWER);
            buffer.put_slice(answer);
        }
        Ok(Response::Delivered(answer)) => {
            buffer.put_u8(STATUS_DELIVERED);
            answer.write(buffer);
        }
        Err(AttemptError::Retry(hint)) => {
            buffer.put_u8(STATUS_RETRY);

            // The hint names the probable leader. Node 0 means that there is none.
            buffer.put_u64_le(hint.map_or(0, |route| route.node.0));
            hint.map_or(LeaderEpoch::ANY, |route| route.epoch)
                .write(buffer);
        }
        Err(AttemptError::Overloaded { limit, max }) => {
            buffer.put_u8(STATUS_OVERLOADED);

            // A limit that is missing from the list arrives under the first name.
            let index = LIMITS.iter().position(|name| name == limit).unwrap_or(0);
            buffer.put_u8(index as u8);
            buffer.put_u64_le(*max);
        }
        Err(AttemptError::Unknown) => buffer.put_u8(STATUS_UNKNOWN),
        Err(AttemptError::Moved) => buffer.put_u8(STATUS_MOVED),
        Err(AttemptError::Failed(problem)) => {
            buffer.put_u8(STATUS_FAILED);
            buffer.put_slice(problem.as_bytes());
        }
    }
}

/// Reads the body of an answer; `None` if it is malformed.
pub fn read_attempt_result(mut body: Bytes) -> Option<AttemptResult> {
    if body.is_empty() {
        return None;
    }
    Some(match body.get_u8() {
        STATUS_REPLY => Ok(Response::Reply(Reply::decode(&body).ok()?)),
        STATUS_ANSWER => Ok(Response::Answer(body)),
        STATUS_DELIVERED => {
            let answer = Reader::shared("batch answer", &body).read_all();
            Ok(Response::Delivered(answer.ok()?))
        }
        STATUS_RETRY if body.len() == 8 + LeaderEpoch::BYTES => {
            let (node, epoch) = (body.get_u64_le(), LeaderEpoch::read(&mut body)?);
            Err(AttemptError::Retry((node != 0).then_some(Route {
                node: NodeId(node),
                epoch,
            })))
        }
        // The index of the limit (1 byte), and its value (8 bytes).
        STATUS_OVERLOADED if body.len() == 9 => {
            let limit = LIMITS.get(usize::from(body.get_u8())).copied()?;
            Err(AttemptError::Overloaded {
                limit,
                max: body.get_u64_le(),
            })
        }
        STATUS_UNKNOWN => Err(AttemptError::Unknown),
        STATUS_MOVED => Err(AttemptError::Moved),
        STATUS_FAILED => Err(AttemptError::Failed(
            String::from_utf8_lossy(&body).into_owned(),
        )),
        _ => return None,
    })
}

/// Announces that this node leads a shard. If the buffer is full, closes the link: after the
/// reconnect this node announces all leaderships again.
pub fn send_leadership(link: &Link, shard: ShardId, epoch: LeaderEpoch) {
    // The correlation is 0, because no answer follows.
    if !link.send(LEADERSHIP, shard, 0, |buffer| epoch.write(buffer)) {
        close_full(link, "a leadership announcement");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use carillon_core::ids::ReplicaId;
    use carillon_raft::{LINK_BUFFER_BYTES_DEFAULT, next_frame};
    use futures_util::StreamExt as _;

    use super::*;
    use crate::operation::BatchAnswer;

    #[test]
    fn answers_round_trip() {
        for result in [
            Ok(Response::Reply(Reply::Done)),
            Ok(Response::Answer(Bytes::from_static(b"answer"))),
            Ok(Response::Delivered(BatchAnswer::BufferLost)),
            Err(AttemptError::Retry(None)),
            Err(AttemptError::Retry(Some(Route {
                node: NodeId(2),
                epoch: LeaderEpoch::first(7, Some(ReplicaId(8))),
            }))),
            Err(AttemptError::Overloaded {
                limit: LIMITS[0],
                max: 5,
            }),
            Err(AttemptError::Unknown),
            Err(AttemptError::Moved),
            Err(AttemptError::Failed("why".to_owned())),
        ] {
            let mut buffer = BytesMut::new();
            write_attempt_result(&mut buffer, &result);
            let read = read_attempt_result(buffer.freeze()).expect("intact");
            assert_eq!(format!("{read:?}"), format!("{result:?}"));
        }
        assert!(read_attempt_result(Bytes::new()).is_none());
        assert!(read_attempt_result(Bytes::from_static(&[STATUS_RETRY, 1])).is_none());
    }

    /// Sends an answer of this size over a link with this buffer size, and returns what arrives.
    async fn answered(room: usize, answer_bytes: usize) -> Option<AttemptResult> {
        let link = Link::new(NodeId(2), room);
        let mut out = link.open();
        let answer = Ok(Response::Answer(vec![7; answer_bytes].into()));
        send_attempt_result(&link, ShardId(3), 9, &answer);
        let sent = tokio::time::timeout(Duration::from_secs(10), out.next());
        let mut packet = sent.await.expect("neither an answer nor an end")?;
        let frame = next_frame(&mut packet).ok()??;
        assert_eq!((frame.kind, frame.correlation), (ANSWER, 9));
        read_attempt_result(frame.body)
    }

    #[tokio::test]
    async fn oversized_answer_becomes_an_error() {
        // One byte is the status.
        let whole = answered(LINK_BUFFER_BYTES_DEFAULT, ANSWER_BYTES_MAX - 1).await;
        assert!(
            matches!(&whole, Some(Ok(Response::Answer(bytes))) if bytes.len() == ANSWER_BYTES_MAX - 1)
        );
        for bytes in [ANSWER_BYTES_MAX, FRAME_BYTES_MAX] {
            let failed = answered(LINK_BUFFER_BYTES_DEFAULT, bytes).await;
            let Some(Err(AttemptError::Overloaded { limit, .. })) = failed else {
                panic!("the caller gets no error");
            };
            assert_eq!(limit, "answer_bytes_max");
        }
    }

    #[tokio::test]
    async fn full_link_is_closed() {
        assert!(answered(1_000, 900).await.is_some());
        assert!(answered(1_000, 1_100).await.is_none(), "the link is open");
    }
}
