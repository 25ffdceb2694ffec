//! The stream of append requests from a leader to one follower, pipelined over a link.
//!
//! A *link* is the connection between two nodes. A follower's *lease* is the time after a request
//! of its leader in which it votes for no other replica.
//!
//! A stream owns the requests in flight. It has no task: openraft polls it, and each poll first
//! yields the responses that have arrived and then encodes the next requests. Responses are yielded
//! in the order of the requests, in whatever order they arrive.
//!
//! Commit hold: openraft sends a request without entries each time the commit index advances. The
//! stream holds one such request back. If a request with entries follows, which carries the newer
//! commit index anyway, the stream drops the held request. The success of the later request then
//! answers it, too. This delays only the applying of entries on followers. The hold is short while
//! other work waits for that: after a membership, a new term, or an exclusive command such as a
//! split. The first request of a stream is never held. So heartbeats, which are streams of one
//! request, are not delayed.
//!
//! Invariants: in flight ≤ `IN_FLIGHT_MAX`, with consecutive sequence numbers. After an error, or a
//! partial success that lacks entries of its request, the stream ends.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use carillon_types::ids::ShardId;
use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::AppendError;
use tokio::time::{Instant, Sleep};

use crate::codec;
use crate::frame::FrameKind;
use crate::link::{Exchange, Link};
use crate::options::GroupOptions;
use crate::types::{AppendRequest, AppendResponse, AppendResult, Entry, LogId, TypeConfig};

/// Maximum number of unanswered requests of one stream.
/// At the limit the stream takes no request from openraft, so a slow follower cannot fill the link.
const IN_FLIGHT_MAX: usize = 64;
/// How long a request that carries only a commit index is held, if followers must apply soon.
const COMMIT_HOLD: Duration = Duration::from_millis(10);

/// First byte of every response to a Raft request: the group has answered, and its response
/// follows. The constants below are the other values.
pub(crate) const ANSWERED: u8 = 0;
/// The receiver does not have this replica.
pub(crate) const UNKNOWN_REPLICA: u8 = 1;
/// The receiver's Raft group has stopped.
pub(crate) const GROUP_STOPPED: u8 = 2;
/// The receiver could not decode the request.
pub(crate) const MALFORMED: u8 = 3;
/// The receiver needs a snapshot before it accepts log entries
/// ([`crate::Group::require_snapshot`]).
pub(crate) const SNAPSHOT_REQUIRED: u8 = 4;

/// The receiver's disk is almost full ([`crate::GroupRegistry::accepts_commands`]).
pub(crate) const DISK_FULL: u8 = 5;

type Error = RPCError<TypeConfig>;

pub(crate) fn unreachable(link: &Link, reason: &str) -> Error {
    RPCError::Unreachable(Unreachable::from_string(format!(
        "node {}: {reason}",
        link.peer().0
    )))
}

pub(crate) fn lost(link: &Link) -> Error {
    RPCError::Network(NetworkError::from_string(format!(
        "node {}: link lost",
        link.peer().0
    )))
}

/// Returns the body of a response without its code, or the error that the code stands for.
pub(crate) fn response_body(link: &Link, mut body: Bytes) -> Result<Bytes, Error> {
    match codec::get_u8(&mut body) {
        Ok(ANSWERED) => Ok(body),
        Ok(UNKNOWN_REPLICA) => Err(unreachable(link, "the node does not have this replica")),
        Ok(GROUP_STOPPED) => Err(unreachable(link, "the Raft group has stopped")),
        Ok(SNAPSHOT_REQUIRED) => Err(unreachable(link, "the replica needs a snapshot first")),
        Ok(DISK_FULL) => Err(unreachable(link, "the disk is almost full")),
        Ok(MALFORMED) => Err(unreachable(link, "the node could not decode the request")),
        Ok(code) => Err(unreachable(link, &format!("unknown response code {code}"))),
        Err(error) => Err(unreachable(link, &error.to_string())),
    }
}

/// A request whose response the stream has not yielded yet.
struct InFlight {
    sequence: u64,
    previous: Option<LogId>,
    /// The entry at which the request ends: its last one, or `previous` if it has none.
    last: Option<LogId>,
    response: Option<AppendResponse>,
    /// The request has no entries and may never have been sent. The success of a later request
    /// answers it. Unlike `AppendStream::held`, this stays set after the request is sent.
    held: bool,
}

/// Whether other work waits until the followers have applied this entry.
fn is_awaited(entry: &Entry, timing: AppendTiming) -> bool {
    match &entry.payload {
        EntryPayload::Normal(payload) => (timing.is_awaited)(&payload.0),
        EntryPayload::Blank | EntryPayload::Membership(_) => true,
    }
}

/// The times of a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AppendTiming {
    /// How long a commit index is held if no work waits for it.
    pub(crate) commit_hold: Duration,
    /// See [`GroupOptions::is_awaited`].
    pub(crate) is_awaited: fn(&[u8]) -> bool,
}

impl AppendTiming {
    pub(crate) fn of(options: &GroupOptions) -> Self {
        Self {
            is_awaited: options.is_awaited,
            commit_hold: if options.has_lazy_followers {
                // Lazy followers may apply late. The hold still ends before the next heartbeat is
                // due.
                (options.heartbeat * 2 / 3).max(COMMIT_HOLD)
            } else {
                COMMIT_HOLD
            },
        }
    }
}

pub(crate) struct AppendStream<S> {
    exchange: Exchange,
    shard: ShardId,
    /// The replica that receives the requests.
    to: u64,
    timing: AppendTiming,
    /// The last [awaited](is_awaited) entry, until a request has told the follower of its commit.
    awaited: Option<LogId>,
    /// The requests that openraft wants to send.
    input: S,
    input_done: bool,
    done: bool,
    sequence: u64,
    in_flight: VecDeque<InFlight>,
    /// The newest request that is held back, with its sequence number.
    held: Option<(u64, AppendRequest)>,
    /// Ends the hold, if `hold_armed`.
    hold: Pin<Box<Sleep>>,
    hold_armed: bool,
}

impl<S> AppendStream<S>
where
    S: Stream<Item = AppendRequest> + Unpin + Send + 'static,
{
    pub(crate) fn new(
        link: &Arc<Link>,
        shard: ShardId,
        to: u64,
        timing: AppendTiming,
        input: S,
    ) -> AppendStream<S> {
        AppendStream {
            exchange: link.exchange(),
            shard,
            to,
            timing,
            awaited: None,
            input,
            input_done: false,
            done: false,
            sequence: 0,
            in_flight: VecDeque::new(),
            held: None,
            hold: Box::pin(tokio::time::sleep_until(Instant::now())),
            hold_armed: false,
        }
    }

    fn send(&mut self, sequence: u64, request: &AppendRequest) -> Result<(), Error> {
        // Remember the newest awaited entry until a request carries a commit index that covers it.
        let awaited = request
            .entries
            .iter()
            .rfind(|entry| is_awaited(entry, self.timing));
        let awaited = awaited.map(|entry| entry.log_id).or(self.awaited);
        self.awaited = awaited.filter(|entry| request.leader_commit < Some(*entry));
        let link = self.exchange.link();
        let sent = link.send(
            FrameKind::APPEND,
            self.shard,
            self.exchange.correlation(),
            |buffer| {
                codec::put_u64(buffer, self.to);
                codec::put_append_request(buffer, sequence, request);
            },
        );
        if sent {
            Ok(())
        } else {
            Err(unreachable(link, "link is down or full"))
        }
    }

    /// Returns the next response in the order of the requests, if it has arrived.
    fn next_answer(&mut self) -> Option<Result<AppendResult, Error>> {
        loop {
            let front = self.in_flight.front()?;
            if front.response.is_none() {
                let answer = self
                    .in_flight
                    .iter()
                    .find_map(|request| request.response.as_ref())?;

                // An ordinary request gets its own response, so the later ones must wait for it.
                if !front.held {
                    return None;
                }
                // The success of a later request implies that of a held one. After any other
                // answer, the stream drops this request and reports only the later one.
                let success = matches!(answer, AppendResponse::Success);
                match self.in_flight.front_mut() {
                    Some(front) if success => front.response = Some(AppendResponse::Success),
                    _ => drop(self.in_flight.pop_front()),
                }
                continue;
            }

            let InFlight {
                previous,
                last,
                response,
                ..
            } = self.in_flight.pop_front()?;
            let result = match (response?, previous) {
                (AppendResponse::Success, _) => Ok(last),
                (AppendResponse::PartialSuccess(matching), _) => Ok(matching),
                (AppendResponse::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
                (AppendResponse::Conflict, Some(log_id)) => {
                    Err(AppendError::Conflict { log_id, hint: None })
                }
                (AppendResponse::Conflict, None) => {
                    self.done = true;
                    return Some(Err(unreachable(
                        self.exchange.link(),
                        "the follower reported a conflict at the start of the log",
                    )));
                }
            };
            // Unless the follower has taken all entries, the later requests do not continue its log.
            self.done = !matches!(result, Ok(matching) if matching == last);
            return Some(Ok(result));
        }
    }

    /// Stores a response that has arrived.
    fn store_response(&mut self, body: Bytes) -> Result<(), Error> {
        let link = Arc::clone(self.exchange.link());
        let mut body = response_body(&link, body)?;
        let malformed = |error: codec::CodecError| unreachable(&link, &error.to_string());
        let sequence = codec::get_u64(&mut body).map_err(malformed)?;
        let response = codec::get_append_response(&mut body).map_err(malformed)?;
        // The sequence number can be lower than that of the first request in flight: the success of
        // a later request may have answered a held request before its own response arrived.
        let offset = self
            .in_flight
            .front()
            .and_then(|front| sequence.checked_sub(front.sequence));
        if let Some(offset) = offset {
            let waiting = usize::try_from(offset)
                .ok()
                .and_then(|offset| self.in_flight.get_mut(offset));
            let waiting = waiting.ok_or_else(|| {
                unreachable(&link, "the node answered a request that was not sent")
            })?;
            waiting.response = Some(response);
        }
        Ok(())
    }

    /// Sends a request, or holds it back.
    fn accept(&mut self, request: AppendRequest) -> Result<(), Error> {
        let sequence = self.sequence;
        self.sequence += 1;
        let previous = request.prev_log_id;
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(previous);

        // The sequence number 0 is the stream's first request, which may be a heartbeat.
        let held = request.entries.is_empty() && sequence > 0;

        self.in_flight.push_back(InFlight {
            sequence,
            previous,
            last,
            response: None,
            held,
        });

        if held {
            self.held = Some((sequence, request));

            // A newer commit index replaces the held one, but does not extend the hold.
            if !self.hold_armed {
                let hold = match self.awaited {
                    Some(_) => COMMIT_HOLD,
                    None => self.timing.commit_hold,
                };
                self.hold.as_mut().reset(Instant::now() + hold);
                self.hold_armed = true;
            }
            return Ok(());
        }

        // This request carries the commit index of a held one, which is therefore dropped.
        (self.held, self.hold_armed) = (None, false);
        self.send(sequence, &request)
    }

    /// Sends the held request once its hold has ended, or no later request can follow.
    fn send_held(&mut self, cx: &mut Context<'_>) -> Result<(), Error> {
        let elapsed = self.hold_armed && self.hold.as_mut().poll(cx).is_ready();
        if elapsed {
            self.hold_armed = false;
        }
        if (elapsed || self.input_done)
            && let Some((sequence, request)) = self.held.take()
        {
            return self.send(sequence, &request);
        }
        Ok(())
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<AppendResult, Error>>> {
        loop {
            if let Some(answer) = self.next_answer() {
                return Poll::Ready(Some(answer));
            }

            match self.exchange.poll_response(cx) {
                Poll::Ready(Ok(body)) => match self.store_response(body) {
                    Ok(()) => continue,
                    Err(error) => return Poll::Ready(Some(Err(error))),
                },
                Poll::Ready(Err(_)) => return Poll::Ready(Some(Err(lost(self.exchange.link())))),
                Poll::Pending => {}
            }

            if !self.input_done && self.in_flight.len() < IN_FLIGHT_MAX {
                match self.input.poll_next_unpin(cx) {
                    Poll::Ready(Some(request)) => match self.accept(request) {
                        Ok(()) => continue,
                        Err(error) => return Poll::Ready(Some(Err(error))),
                    },
                    Poll::Ready(None) => self.input_done = true,
                    Poll::Pending => {}
                }
            }

            if let Err(error) = self.send_held(cx) {
                return Poll::Ready(Some(Err(error)));
            }
            if self.input_done && self.in_flight.is_empty() {
                return Poll::Ready(None);
            }
            return Poll::Pending;
        }
    }
}

impl<S> Stream for AppendStream<S>
where
    S: Stream<Item = AppendRequest> + Unpin + Send + 'static,
{
    type Item = Result<AppendResult, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.done {
            return Poll::Ready(None);
        }
        let polled = self.poll(cx);
        if matches!(&polled, Poll::Ready(None | Some(Err(_)))) {
            self.done = true;
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use carillon_types::ids::NodeId;

    use super::*;
    use crate::link::LINK_BUFFER_BYTES_DEFAULT;
    use crate::types::{Membership, Payload, Vote};

    /// The time after which a follower learns that an entry with this payload is committed.
    async fn commit_delay(payload: EntryPayload<Payload, Membership>) -> Duration {
        let link = Link::new(NodeId(2), LINK_BUFFER_BYTES_DEFAULT);
        let mut packets = link.open();
        let log_id = LogId::new(Vote::new(1, 1).leader_id, 1);
        let request = |entries, leader_commit| AppendRequest {
            vote: Vote::new(1, 1),
            prev_log_id: leader_commit,
            entries,
            leader_commit,
        };
        let requests = [
            request(vec![Entry { log_id, payload }], None),
            request(Vec::new(), Some(log_id)),
        ];
        let input = futures_util::stream::iter(requests).chain(futures_util::stream::pending());
        let timing = AppendTiming::of(&GroupOptions {
            has_lazy_followers: true,
            ..GroupOptions::default()
        });
        let mut stream = AppendStream::new(&link, ShardId(1), 2, timing, input);
        tokio::spawn(async move { stream.next().await.is_some() });
        packets.next().await;
        let sent_at = Instant::now();
        packets.next().await;
        sent_at.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_waits_long_only_for_ordinary_entries() {
        let ordinary = EntryPayload::Normal(Payload(Bytes::new()));
        assert!(commit_delay(ordinary).await >= Duration::from_millis(100));
        assert!(commit_delay(EntryPayload::Blank).await < 2 * COMMIT_HOLD);
    }
}
