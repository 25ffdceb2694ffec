//! The sends that are not yet acknowledged.
//!
//! [`PendingSends`] owns every unanswered send of a session. It has no I/O except for the channels
//! that return the results. It determines the next frames to send and processes the responses.
//!
//! A send is deferred if the server has rejected it temporarily, for example at a rate limit.
//!
//! Invariants:
//! - `unsent ⊆ entries`.
//! - `entries.len() - unsent.len()` frames are in flight on the current stream.
//! - The frames of a conversation are sent in the order in which they were added, even if some are
//!   sent again.
//! - No frame is sent while an earlier message of its conversation is deferred and unanswered. The
//!   server may defer that message again, and store the later one first.
//!
//! A send is a frame on the session's stream, and its response has the same request id. Sending it
//! again is safe, because the cluster stores one message for each client message id.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use carillon_proto::backoff::Backoff;
use carillon_proto::errors::Reason;
use carillon_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;
use tonic::Code;

use crate::error::{ApiError, ClientError};
use crate::ids::{ClientMessageId, ConversationId};

/// The server's response for a stored message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentMessage {
    /// The conversation.
    pub conversation: ConversationId,
    /// The client message id with which the message was sent.
    pub client_message_id: ClientMessageId,
    /// The message's position in the conversation.
    pub seq: u64,
    /// The time at which the leader accepted the message, in milliseconds since the Unix epoch.
    pub sent_at_ms: i64,
    /// Whether an earlier attempt had already stored the message.
    pub duplicate: bool,
}

/// The channel for the result of a send.
pub(crate) type Reply = oneshot::Sender<Result<SentMessage, ClientError>>;

pub(crate) struct OutgoingMessage {
    pub(crate) conversation: ConversationId,
    pub(crate) client_message_id: ClientMessageId,
    pub(crate) content: v1::Content,
    pub(crate) expiry: Option<v1::Expiry>,
    /// When the application first sent it, by this device's clock, in milliseconds since the Unix
    /// epoch.
    pub(crate) first_attempt_ms: i64,
    pub(crate) deadline: Instant,
    pub(crate) reply: Reply,
    /// The sender's permit. It is released when the result is available.
    pub(crate) permit: OwnedSemaphorePermit,
}

impl OutgoingMessage {
    /// Makes a reply an ordinary message, and fails a message to a thread. The session calls this
    /// after the cluster may have lost data, because a `seq` may name another message now.
    pub(crate) fn without_positions(mut self) -> Option<Self> {
        if self.conversation.thread_root().is_none() {
            self.content.reply_to_seq = 0;
            return Some(self);
        }
        let error = ClientError::from_api_error(ApiError {
            code: Code::FailedPrecondition,
            reason: Reason::HistoryChanged.name().to_owned(),
            message: "the cluster was restored, so the thread may have another root now; check \
                      it, and send again"
                .to_owned(),
            metadata: BTreeMap::new(),
            retry_delay: None,
            request_id: None,
        });
        answer(self.reply, self.permit, Err(error));
        None
    }
}

struct Entry {
    message: OutgoingMessage,
    /// The time of the next attempt after a temporary rejection.
    not_before: Option<Instant>,
    /// Whether that rejection came from a rate limit.
    is_rate_limited: bool,
    backoff: Backoff,
}

/// The sends of a session that the server has not acknowledged.
pub(crate) struct PendingSends {
    /// The sends by request id, which is the order in which they were added.
    entries: BTreeMap<u64, Entry>,
    /// The sends that have no frame in flight: new ones, and those that wait for a retry.
    unsent: BTreeSet<u64>,
    /// The sends that the server has deferred at least once.
    deferred: BTreeSet<u64>,
    next_request_id: u64,
    /// The time limit of a send, for the error.
    send_timeout: Duration,
}

impl PendingSends {
    pub(crate) fn new(send_timeout: Duration) -> Self {
        Self {
            entries: BTreeMap::new(),
            unsent: BTreeSet::new(),
            deferred: BTreeSet::new(),
            next_request_id: 1,
            send_timeout,
        }
    }

    /// Adds a message. The next [`PendingSends::next_frames`] returns it.
    pub(crate) fn add(&mut self, message: OutgoingMessage) {
        let request_id = self.next_request_id;
        self.next_request_id += 1;
        self.unsent.insert(request_id);
        self.entries.insert(
            request_id,
            Entry {
                message,
                not_before: None,
                is_rate_limited: false,
                backoff: Backoff::default(),
            },
        );
    }

    /// Returns the number of unanswered frames on the current stream.
    pub(crate) fn in_flight(&self) -> usize {
        self.entries.len() - self.unsent.len()
    }

    /// Returns the messages to send now with their request ids, in order, with at most
    /// `in_flight_max` in flight. The server's clock is `clock_offset_ms` ahead of this device's.
    pub(crate) fn next_frames(
        &mut self,
        now: Instant,
        in_flight_max: usize,
        clock_offset_ms: i64,
    ) -> Vec<(u64, v1::SendMessageRequest)> {
        if self.unsent.is_empty() {
            return Vec::new();
        }

        let capacity = in_flight_max.saturating_sub(self.in_flight());
        // The conversations in which the scan has passed a deferred message.
        let mut waiting: HashSet<&str> = HashSet::new();
        let mut chosen = Vec::new();
        // The scan starts at the first deferred or unsent message. Earlier sends are in flight and
        // not deferred, so they block nothing.
        let first = self.deferred.first().into_iter().chain(self.unsent.first());
        let first = first.min().copied().unwrap_or_default();
        for (request_id, entry) in self.entries.range(first..) {
            if chosen.len() >= capacity {
                break;
            }
            let conversation = entry.message.conversation.as_str();
            let is_due = entry.not_before.is_none_or(|at| at <= now);
            if is_due && self.unsent.contains(request_id) && !waiting.contains(conversation) {
                chosen.push(*request_id);
            }
            // After the choice, so that a deferred message blocks only later ones.
            if self.deferred.contains(request_id) {
                waiting.insert(conversation);
            }
        }

        chosen
            .into_iter()
            .map(|request_id| {
                self.unsent.remove(&request_id);
                let message = &self.entries[&request_id].message;
                (request_id, send_request(message, clock_offset_ms))
            })
            .collect()
    }

    /// Records that a frame could not be queued. It is sent later.
    pub(crate) fn not_sent(&mut self, request_id: u64) {
        if self.entries.contains_key(&request_id) {
            self.unsent.insert(request_id);
        }
    }

    /// Records that the stream was lost. All unanswered messages are sent again on the next one.
    pub(crate) fn connection_lost(&mut self) {
        self.unsent = self.entries.keys().copied().collect();
        for entry in self.entries.values_mut() {
            entry.not_before = None;
        }
    }

    /// Applies [`OutgoingMessage::without_positions`] to all sends.
    pub(crate) fn drop_positions(&mut self) {
        for (request_id, entry) in std::mem::take(&mut self.entries) {
            match entry.message.without_positions() {
                Some(message) => drop(self.entries.insert(request_id, Entry { message, ..entry })),
                None => drop(self.remove(request_id)),
            }
        }
    }

    /// Processes an acknowledgement. Ignores it if the send has already timed out.
    pub(crate) fn acknowledged(&mut self, sent: &v1::SendAck) {
        let was_deferred = self.deferred.contains(&sent.request_id);
        if let Some(entry) = self.remove(sent.request_id) {
            let message = entry.message;
            if was_deferred && !entry.is_rate_limited {
                self.resume(&message.conversation);
            }
            answer(
                message.reply,
                message.permit,
                Ok(SentMessage {
                    conversation: message.conversation,
                    client_message_id: message.client_message_id,
                    seq: sent.seq,
                    sent_at_ms: sent.sent_at_ms,
                    duplicate: sent.duplicate,
                }),
            );
        }
    }

    /// Lets the deferred messages of a conversation go together, because its outage has ended. Under a
    /// rate limit they go one at a time instead: the limit would accept only some of them.
    fn resume(&mut self, conversation: &ConversationId) {
        self.deferred
            .retain(|request_id| match self.entries.get_mut(request_id) {
                Some(entry)
                    if entry.message.conversation == *conversation && !entry.is_rate_limited =>
                {
                    entry.not_before = None;
                    false
                }
                _ => true,
            });
    }

    /// Processes a rejection. After a temporary one, the message is sent again.
    pub(crate) fn rejected(&mut self, error: v1::RequestError, now: Instant) {
        let request_id = error.request_id;
        let error = ApiError::from(error);
        if let Some(requested_wait) = error.retry_delay {
            if let Some(entry) = self.entries.get_mut(&request_id) {
                tracing::debug!(
                    request_id,
                    reason = error.reason,
                    "send deferred by the server; will retry"
                );
                entry.not_before = Some(now + entry.backoff.next_wait().max(requested_wait));
                entry.is_rate_limited = error.code == Code::ResourceExhausted;
                self.deferred.insert(request_id);
                self.unsent.insert(request_id);
            }
        } else if let Some(entry) = self.remove(request_id) {
            answer(
                entry.message.reply,
                entry.message.permit,
                Err(ClientError::from_api_error(error)),
            );
        }
    }

    /// Fails the sends whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) {
        // All sends have the same timeout, so they expire in the order in which they were added.
        while let Some(first) = self.entries.first_entry() {
            if first.get().message.deadline > now {
                break;
            }
            let (request_id, entry) = first.remove_entry();
            self.unsent.remove(&request_id);
            self.deferred.remove(&request_id);
            answer(
                entry.message.reply,
                entry.message.permit,
                Err(ClientError::Timeout {
                    what: "send",
                    after: self.send_timeout,
                }),
            );
        }
    }

    /// Fails all sends, because the session has ended.
    pub(crate) fn fail_all(&mut self, error: &ClientError) {
        self.unsent.clear();
        self.deferred.clear();
        for (_, entry) in std::mem::take(&mut self.entries) {
            answer(
                entry.message.reply,
                entry.message.permit,
                Err(error.clone()),
            );
        }
    }

    /// Returns when the next action is due without an incoming frame.
    pub(crate) fn next_wake(&self) -> Option<Instant> {
        let expiry = self.entries.values().next().map(|e| e.message.deadline);
        // Only the first deferred message of a conversation waits for a time. The others wait for
        // its response, and their past times would make the timer fire again and again.
        let mut conversations = HashSet::new();
        let deferred = self.deferred.iter().map(|id| (id, &self.entries[id]));
        let retry = deferred
            .filter(|(_, entry)| conversations.insert(entry.message.conversation.as_str()))
            .filter(|(request_id, _)| self.unsent.contains(request_id))
            .filter_map(|(_, entry)| entry.not_before)
            .min();
        expiry.into_iter().chain(retry).min()
    }

    fn remove(&mut self, request_id: u64) -> Option<Entry> {
        self.unsent.remove(&request_id);
        self.deferred.remove(&request_id);
        self.entries.remove(&request_id)
    }
}

/// The cluster rejects a retry that is too old to recognise, so `first_attempt_ms` is converted to
/// its clock.
fn send_request(message: &OutgoingMessage, clock_offset_ms: i64) -> v1::SendMessageRequest {
    v1::SendMessageRequest {
        conversation_id: message.conversation.as_str().to_owned(),
        client_message_id: message.client_message_id.as_str().to_owned(),
        content: Some(message.content.clone()),
        expiry: message.expiry,
        first_attempt_ms: message.first_attempt_ms.saturating_add(clock_offset_ms),
    }
}

fn answer(reply: Reply, permit: OwnedSemaphorePermit, answer: Result<SentMessage, ClientError>) {
    // Releases the permit first, so that the caller can send the next message as soon as it has the
    // result. The caller may have stopped waiting for the result.
    drop(permit);
    let _ = reply.send(answer);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::text;
    use std::sync::Arc;
    use tokio::sync::Semaphore;

    const TIMEOUT: Duration = Duration::from_secs(30);

    struct Rig {
        pending: PendingSends,
        permits: Arc<Semaphore>,
        now: Instant,
    }

    type Answer = oneshot::Receiver<Result<SentMessage, ClientError>>;

    impl Rig {
        fn new() -> Self {
            Self {
                pending: PendingSends::new(TIMEOUT),
                permits: Arc::new(Semaphore::new(100)),
                now: Instant::now(),
            }
        }

        fn add(&mut self, conversation: &str) -> Answer {
            let (reply, answer) = oneshot::channel();
            self.pending.add(OutgoingMessage {
                conversation: conversation.into(),
                client_message_id: ClientMessageId::random(),
                content: text("hi"),
                expiry: None,
                first_attempt_ms: 1_000,
                deadline: self.now + TIMEOUT,
                reply,
                permit: self.permits.clone().try_acquire_owned().expect("free"),
            });
            answer
        }

        fn frames(&mut self, max: usize) -> Vec<u64> {
            let frames = self.pending.next_frames(self.now, max, 0);
            frames.iter().map(|(request_id, _)| *request_id).collect()
        }

        fn defer(&mut self, request_id: u64, code: Code) {
            self.pending.rejected(
                v1::RequestError {
                    request_id,
                    code: code as i32,
                    retry_delay_ms: Some(0),
                    ..Default::default()
                },
                self.now,
            );
        }

        fn acknowledge(&mut self, request_id: u64) {
            self.pending.acknowledged(&v1::SendAck {
                request_id,
                seq: 7,
                ..Default::default()
            });
        }
    }

    #[test]
    fn sends_are_ordered_and_limited_in_flight() {
        let mut rig = Rig::new();
        let mut first = rig.add("a");
        let _rest: Vec<_> = (0..3).map(|_| rig.add("a")).collect();
        assert_eq!(rig.frames(2), [1, 2]);
        assert!(rig.frames(2).is_empty());
        rig.acknowledge(1);
        assert_eq!(first.try_recv().expect("answered").expect("stored").seq, 7);
        assert_eq!(rig.frames(2), [3]);
        rig.acknowledge(1); // a duplicate has no effect
        assert_eq!(rig.pending.in_flight(), 2);
        assert_eq!(rig.permits.available_permits(), 97);
    }

    #[test]
    fn unanswered_sends_are_repeated_in_order_after_connection_loss() {
        let mut rig = Rig::new();
        let _answers: Vec<_> = ["a", "b", "a", "b"].map(|c| rig.add(c)).into();
        assert_eq!(rig.frames(3), [1, 2, 3]);
        rig.acknowledge(2);
        rig.pending.connection_lost();
        assert_eq!(rig.frames(256), [1, 3, 4]);
    }

    #[test]
    fn deferred_message_delays_only_its_conversation() {
        let mut rig = Rig::new();
        let _answers: Vec<_> = ["a", "b", "a"].map(|c| rig.add(c)).into();
        assert_eq!(rig.frames(1), [1]);
        rig.defer(1, Code::Unavailable);
        assert_eq!(rig.frames(256), [2]);
        rig.now = rig.pending.next_wake().expect("a retry is due");
        assert_eq!(rig.frames(256), [1]);
        rig.acknowledge(1);
        assert_eq!(rig.frames(256), [3]);
    }

    #[test]
    fn deferred_messages_follow_together_once_the_first_is_stored() {
        let mut rig = Rig::new();
        let _answers: Vec<_> = ["a", "a", "a"].map(|c| rig.add(c)).into();
        assert_eq!(rig.frames(256), [1, 2, 3]);
        (1..=3).for_each(|request_id| rig.defer(request_id, Code::Unavailable));
        rig.now += Duration::from_secs(1);
        assert_eq!(rig.frames(256), [1]);
        rig.acknowledge(1);
        assert_eq!(rig.frames(256), [2, 3]);
    }

    #[test]
    fn rate_limited_messages_are_sent_again_one_at_a_time() {
        let mut rig = Rig::new();
        let _answers: Vec<_> = ["a", "a", "a"].map(|c| rig.add(c)).into();
        assert_eq!(rig.frames(256), [1, 2, 3]);
        (1..=3).for_each(|request_id| rig.defer(request_id, Code::ResourceExhausted));
        rig.now += Duration::from_secs(1);
        for request_id in 1..=3 {
            assert_eq!(rig.frames(256), [request_id]);
            assert!(rig.frames(256).is_empty());
            assert!(rig.pending.next_wake().is_some_and(|at| at > rig.now));
            rig.acknowledge(request_id);
        }
    }

    #[test]
    fn rejected_send_returns_reason() {
        let mut rig = Rig::new();
        let mut answer = rig.add("a");
        rig.frames(256);
        rig.pending.rejected(
            v1::RequestError {
                request_id: 1,
                code: Code::NotFound as i32,
                reason: "CONVERSATION_NOT_FOUND".to_owned(),
                ..Default::default()
            },
            rig.now,
        );
        let error = answer.try_recv().expect("answered").expect_err("rejected");
        assert!(matches!(error, ClientError::ConversationNotFound(_)));
        assert!(rig.pending.entries.is_empty());
    }

    /// An earlier attempt may have been stored, so reporting a failure to the application would be
    /// wrong.
    #[test]
    fn send_over_temporary_limit_is_retried() {
        let mut rig = Rig::new();
        let mut answer = rig.add("a");
        let limited = |reason: &str, retry_delay_ms| v1::RequestError {
            request_id: 1,
            code: Code::ResourceExhausted as i32,
            reason: reason.to_owned(),
            retry_delay_ms,
            ..Default::default()
        };
        rig.frames(256);
        rig.pending
            .rejected(limited("RATE_LIMITED", Some(0)), rig.now);
        assert!(answer.try_recv().is_err(), "the send must be retried");
        rig.now = rig.pending.next_wake().expect("a retry is due");
        assert_eq!(rig.frames(256), [1]);
        rig.pending
            .rejected(limited("QUOTA_REACHED", None), rig.now);
        let error = answer.try_recv().expect("answered").expect_err("rejected");
        assert!(matches!(error, ClientError::LimitExceeded { .. }));
    }

    #[test]
    fn retry_waits_for_time_requested_by_server() {
        let mut rig = Rig::new();
        let _answer = rig.add("a");
        rig.frames(256);
        let unavailable = v1::RequestError {
            request_id: 1,
            code: Code::Unavailable as i32,
            reason: "NO_LEADER".to_owned(),
            retry_delay_ms: Some(1_300),
            ..Default::default()
        };
        rig.pending.rejected(unavailable, rig.now);
        rig.now += Duration::from_millis(1_299);
        assert!(rig.frames(256).is_empty());
        rig.now += Duration::from_millis(1);
        assert_eq!(rig.frames(256), [1]);
    }

    #[test]
    fn retries_have_the_time_of_the_first_attempt_by_the_servers_clock() {
        let mut rig = Rig::new();
        let _answer = rig.add("a");
        for offset_ms in [0, 500, -300] {
            let frames = rig.pending.next_frames(rig.now, 256, offset_ms);
            assert_eq!(frames[0].1.first_attempt_ms, 1_000 + offset_ms);
            rig.pending.connection_lost();
        }
    }

    #[test]
    fn sends_fail_at_deadline_and_at_session_end() {
        let mut rig = Rig::new();
        let mut first = rig.add("a");
        rig.now += Duration::from_secs(1);
        let mut second = rig.add("a");
        assert_eq!(rig.frames(1), [1]);
        rig.pending
            .expire(rig.now + TIMEOUT - Duration::from_secs(1));
        let error = first.try_recv().expect("answered").expect_err("late");
        assert!(matches!(error, ClientError::Timeout { .. }));
        assert!(second.try_recv().is_err(), "the second still waits");
        rig.pending.fail_all(&ClientError::Closed);
        let error = second.try_recv().expect("answered").expect_err("closed");
        assert!(matches!(error, ClientError::Closed));
        assert_eq!(rig.permits.available_permits(), 100);
    }
}
