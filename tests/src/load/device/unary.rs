//! Starts a device's unary calls and read marks, and handles their results.

use carillon_proto::v1::{self, client_frame};
use rand::RngExt as _;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{CALLS_MAX, Device, OutgoingMark, RETRY_AFTER, StreamDecision};
use crate::history::{Entry, Event, InboxSeq, Seq};
use crate::load::Phase;
use crate::load::calls::{self, CallResult};
use crate::load::stream::OpenStream;
use crate::rpc::{self, Chat};

/// Of this many calls, one marks messages as read, one reads the newest page, and one deletes a
/// message. The others read the next page.
const DELETE_ONE_OF: u32 = 6;

impl Device {
    pub(super) fn any_node(&mut self) -> Chat {
        let which = self.parts.rng.random_range(0..self.parts.nodes.len());
        self.parts.nodes[which].clone()
    }

    pub(super) fn start_sync(&mut self) {
        if self.syncing || !self.inbox.has_gap() || Instant::now() < self.sync_after {
            return;
        }
        self.syncing = true;
        let chat = self.any_node();
        let user = self.parts.user.to_string();
        let (after, known) = (self.inbox.cursor(), self.inbox.wanted());
        self.calls.spawn(calls::sync(chat, user, after, known));
    }

    pub(super) fn start_calls(&mut self, open: &OpenStream) -> StreamDecision {
        if self.calls.len() + self.marks.len() >= CALLS_MAX || self.phase() != Phase::Sending {
            return StreamDecision::Continue;
        }
        let chat = self.any_node();
        let user = self.parts.user.to_string();
        let which = self
            .parts
            .rng
            .random_range(0..self.parts.conversations.len());
        let conversation = self.parts.conversations[which].clone();
        let started = self.parts.clock.now();
        match self.parts.rng.random_range(0..DELETE_ONE_OF) {
            0 => {
                let read = calls::read(chat, user, started, conversation, None);
                self.calls.spawn(read);
            }
            1 => {
                let delivered = self.delivered_through.get(&conversation).copied();
                if let Some(requested) = delivered {
                    self.record(Event::MarkReadStarted {
                        conversation: conversation.clone(),
                        requested,
                    });
                    if self.has_mark_frame && self.parts.rng.random_bool(0.5) {
                        let mark = OutgoingMark {
                            started,
                            conversation,
                            requested,
                        };
                        return self.send_mark(mark, open);
                    }
                    self.changing += 1;
                    self.calls.spawn(calls::mark_read(
                        chat,
                        user,
                        started,
                        conversation,
                        requested,
                    ));
                }
            }
            2 => {
                if let Some(seq) = self.acked_through.remove(&conversation) {
                    self.record(Event::DeletionStarted {
                        conversation: conversation.clone(),
                        seq,
                    });
                    self.changing += 1;
                    self.calls
                        .spawn(calls::delete(chat, user, conversation, seq));
                }
            }
            _ => {
                let through = self.read_through.get(&conversation).copied();
                let after = Some(through.unwrap_or_default());
                let read = calls::read(chat, user, started, conversation, after);
                self.calls.spawn(read);
            }
        }
        StreamDecision::Continue
    }

    fn send_mark(&mut self, mark: OutgoingMark, open: &OpenStream) -> StreamDecision {
        let request = rpc::mark_read_request(mark.conversation.as_str(), mark.requested.0);
        self.requests += 1;
        self.marks.insert(self.requests, mark);
        Self::push(open, self.requests, client_frame::Frame::MarkRead(request))
    }

    pub(super) fn on_mark_ack(&mut self, ack: &v1::MarkReadAck) {
        match self.marks.remove(&ack.request_id) {
            Some(mark) => self.record(Event::MarkedRead {
                started: mark.started,
                conversation: mark.conversation,
                requested: mark.requested,
                read_seq: Seq(ack.read_seq),
                unread: ack.unread,
            }),
            None => self.anomaly(format!("an unexpected answer: {ack:?}")),
        }
    }

    pub(super) fn on_mark_error(&mut self, error: v1::RequestError) {
        self.marks.remove(&error.request_id);
        let status = Status::new(Code::from_i32(error.code), error.message);
        self.on_failed_call("a mark_read frame", &status);
    }

    pub(super) fn on_done(&mut self, done: CallResult) -> StreamDecision {
        if matches!(
            done,
            CallResult::MarkedRead { .. } | CallResult::Deleted { .. }
        ) {
            self.changing -= 1;
        }
        match done {
            CallResult::Read {
                started,
                conversation,
                outcome,
            } => match outcome {
                Ok(page) => {
                    if let Some(last) = page.entries.last() {
                        self.read_through.insert(conversation.clone(), last.seq);
                    }
                    self.record(Event::Read {
                        started,
                        conversation,
                        entries: page.entries,
                        covered: page.covered,
                        last_seq: page.last_seq,
                    });
                }
                Err(status) => {
                    let call = format!("ListMessages of {conversation}");
                    self.on_failed_call(&call, &status);
                }
            },
            CallResult::Synced {
                after,
                known,
                outcome,
            } => self.on_synced(after, known, outcome),
            CallResult::MarkedRead {
                started,
                conversation,
                requested,
                outcome,
            } => match outcome {
                Ok((read_seq, unread)) => self.record(Event::MarkedRead {
                    started,
                    conversation,
                    requested,
                    read_seq,
                    unread,
                }),
                Err(status) => self.on_failed_call("MarkRead", &status),
            },
            CallResult::Deleted {
                conversation,
                seq,
                outcome,
            } => match outcome {
                Ok(()) => self.record(Event::Deleted { conversation, seq }),
                Err(status) => self.on_failed_call("DeleteMessage", &status),
            },
        }
        StreamDecision::Continue
    }

    pub(super) fn on_synced(
        &mut self,
        after: InboxSeq,
        known: InboxSeq,
        outcome: Result<(Vec<(InboxSeq, Entry)>, InboxSeq), Status>,
    ) {
        self.syncing = false;
        match outcome {
            Ok((entries, head)) => {
                if head < known {
                    self.anomaly(format!(
                        "`Sync` reports head {head}, but entry {known} is known"
                    ));
                }
                if entries.is_empty() {
                    self.sync_after = Instant::now() + RETRY_AFTER;
                }
                for (inbox_seq, entry) in &entries {
                    self.accept(*inbox_seq, entry.clone());
                }
                self.record(Event::Synced { after, entries });
            }
            Err(status) => {
                self.sync_after = Instant::now() + RETRY_AFTER;
                self.on_failed_call("Sync", &status);
            }
        }
    }

    pub(super) fn on_failed_call(&mut self, call: &str, status: &Status) {
        if !calls::is_transient(status.code()) {
            self.anomaly(format!("{call} was rejected: {status}"));
        }
    }
}
