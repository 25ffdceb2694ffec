//! Creates and sends a device's messages, retries them, and handles the answers.

use carillon_proto::v1::{self, client_frame};
use rand::RngExt as _;
use tokio::time::Instant;
use tonic::Code;

use super::{
    ANSWER_LIMIT, BACKOFF_MAX, Device, OutgoingMessage, RETRY_AFTER, STREAM_TIMEOUT, StreamDecision,
};
use crate::history::{Event, Fingerprint, Seq};
use crate::load::calls;
use crate::load::stream::OpenStream;
use crate::rpc;

/// One of this many devices sends in a wave.
const WAVE_ONE_OF: u32 = 5;

impl Device {
    pub(super) fn join_wave(&mut self, open: &OpenStream) -> StreamDecision {
        if self.parts.rng.random_ratio(1, WAVE_ONE_OF) {
            self.send_new(open)
        } else {
            StreamDecision::Continue
        }
    }

    /// Sends one new message on average.
    pub(super) fn send_some(&mut self, open: &OpenStream) -> StreamDecision {
        if self.sent_at.elapsed() < self.ack_latency.min(BACKOFF_MAX) {
            return StreamDecision::Continue;
        }
        let count = if self.parts.options.has_bursts {
            self.parts.rng.random_range(0..=2)
        } else {
            1
        };
        let mut decisions = (0..count).map(|_| self.send_new(open));
        let failure = decisions.find(|decision| *decision == StreamDecision::Reconnect);
        failure.unwrap_or(StreamDecision::Continue)
    }

    fn send_new(&mut self, open: &OpenStream) -> StreamDecision {
        if self.outstanding.len() >= self.parts.options.in_flight_max {
            return StreamDecision::Continue;
        }
        self.sent += 1;
        self.sent_at = Instant::now();
        let which = self
            .parts
            .rng
            .random_range(0..self.parts.conversations.len());
        let id = format!("{}-{}", self.parts.name, self.sent);
        let mut body = format!("{} says {} ", self.parts.user, self.sent);
        // All letters at once: a call of the generator for each letter takes longer than the send.
        let mut letters = vec![0_u8; self.parts.options.text_bytes.saturating_sub(body.len())];
        self.parts.rng.fill(&mut letters[..]);
        body.extend(letters.iter().map(|byte| char::from(b'a' + byte % 26)));
        self.outstanding.push_back(OutgoingMessage {
            conversation: self.parts.conversations[which].clone(),
            client_message_id: id.into(),
            content: rpc::text(body),
            request: None,
            retry_at: Instant::now(),
        });
        self.send(self.outstanding.len() - 1, open)
    }

    pub(super) fn send(&mut self, index: usize, open: &OpenStream) -> StreamDecision {
        self.requests += 1;
        let request_id = self.requests;
        let outgoing = &mut self.outstanding[index];
        outgoing.request = Some((request_id, Instant::now()));
        let send = v1::SendMessageRequest {
            conversation_id: outgoing.conversation.to_string(),
            client_message_id: outgoing.client_message_id.to_string(),
            content: Some(outgoing.content.clone()),
            ..Default::default()
        };
        let event = Event::SendStarted {
            conversation: outgoing.conversation.clone(),
            client_message_id: outgoing.client_message_id.clone(),
            stream: self.stream,
            content: Fingerprint::of(&outgoing.content),
        };
        self.record(event);
        Self::push(open, request_id, client_frame::Frame::Send(send))
    }

    pub(super) fn push(
        open: &OpenStream,
        request_id: u64,
        frame: client_frame::Frame,
    ) -> StreamDecision {
        // The queue is full if the server does not read, and closed if the connection is lost.
        if open.push(request_id, frame) {
            StreamDecision::Continue
        } else {
            StreamDecision::Reconnect
        }
    }

    pub(super) fn resend_due(&mut self, open: &OpenStream) -> StreamDecision {
        let now = Instant::now();
        for index in 0..self.outstanding.len() {
            let outgoing = &self.outstanding[index];
            if outgoing.request.is_none()
                && outgoing.retry_at <= now
                && self.send(index, open) == StreamDecision::Reconnect
            {
                return StreamDecision::Reconnect;
            }
        }
        StreamDecision::Continue
    }

    pub(super) fn on_heartbeat(&mut self, open: &OpenStream) -> StreamDecision {
        let late = |outgoing: &OutgoingMessage| {
            let tried = outgoing.request.map(|(_, at)| at.elapsed());
            tried.is_some_and(|elapsed| elapsed > ANSWER_LIMIT)
        };
        if self.last_frame_at.elapsed() > STREAM_TIMEOUT || self.outstanding.iter().any(late) {
            self.fail_attempts("no frame or no answer in time");
            return StreamDecision::Reconnect;
        }
        let nonce = self.requests;
        let heartbeat = client_frame::Frame::Heartbeat(v1::Heartbeat { nonce });
        if Self::push(open, 0, heartbeat) == StreamDecision::Reconnect {
            return StreamDecision::Reconnect;
        }
        let cursor = self.inbox.cursor();
        if cursor > self.acked_cursor {
            self.acked_cursor = cursor;
            let ack = v1::CursorAck {
                inbox_seq: cursor.0,
            };
            let ack = client_frame::Frame::CursorAck(ack);
            if Self::push(open, 0, ack) == StreamDecision::Reconnect {
                return StreamDecision::Reconnect;
            }
        }
        self.resend_due(open)
    }

    pub(super) fn answered(&mut self, request_id: u64) -> Option<usize> {
        let is_it =
            |outgoing: &OutgoingMessage| outgoing.request.is_some_and(|(id, _)| id == request_id);
        let index = self.outstanding.iter().position(is_it);
        if index.is_none() {
            self.anomaly(format!("an unexpected answer to request {request_id}"));
        }
        index
    }

    pub(super) fn on_sent(&mut self, sent: &v1::SendAck) {
        let Some(index) = self.answered(sent.request_id) else {
            return;
        };
        if let Some(outgoing) = self.outstanding.remove(index) {
            self.ack_latency = outgoing
                .request
                .map(|(_, at)| at.elapsed())
                .unwrap_or_default();
            self.parts.progress.acknowledged(&outgoing.conversation);
            self.acked_through
                .insert(outgoing.conversation.clone(), Seq(sent.seq));
            self.record(Event::SendAcked {
                conversation: outgoing.conversation,
                client_message_id: outgoing.client_message_id,
                stream: self.stream,
                seq: Seq(sent.seq),
                sent_at_ms: sent.sent_at_ms,
                duplicate: sent.duplicate,
            });
        }
    }

    pub(super) fn on_error(&mut self, error: v1::RequestError) {
        let Some(index) = self.answered(error.request_id) else {
            return;
        };
        let reason = format!("{} {}: {}", error.code, error.reason, error.message);
        if calls::is_transient(Code::from_i32(error.code)) {
            let outgoing = &mut self.outstanding[index];
            outgoing.request = None;
            outgoing.retry_at = Instant::now() + RETRY_AFTER;
            let client_message_id = outgoing.client_message_id.clone();
            self.record(Event::SendFailed {
                client_message_id,
                reason,
            });
        } else if let Some(outgoing) = self.outstanding.remove(index) {
            self.record(Event::SendRejected {
                conversation: outgoing.conversation,
                client_message_id: outgoing.client_message_id,
                reason,
            });
        }
    }

    /// Records why the unanswered attempts on the current stream have failed.
    pub(super) fn fail_attempts(&mut self, reason: &str) {
        for index in 0..self.outstanding.len() {
            let outgoing = &mut self.outstanding[index];
            if outgoing.request.take().is_some() {
                let client_message_id = outgoing.client_message_id.clone();
                self.record(Event::SendFailed {
                    client_message_id,
                    reason: reason.to_owned(),
                });
            }
        }
    }
}
