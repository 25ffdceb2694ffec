//! The conversations and users that a session watches. Each `Watch` frame replaces both lists, so
//! the session sends one change at a time, and a rejection affects only that change. After a
//! reconnect it sends the lists again.
//!
//! The session's task owns the state, which has no I/O. Invariant: `lists` are those of the last
//! `WatchAck`, without the rooms that the node did not find.
//!
//! To watch is to ask the node for the live changes of a conversation, or for a user's presence. A
//! room is a conversation without members, which a user enters by watching it. A renewal sends the
//! unchanged lists to a new stream.

mod events;

use std::collections::{BTreeSet, VecDeque};

use carillon_proto::backoff::Backoff;
use carillon_proto::v1;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::events::WatchEvents;
use crate::error::{ApiError, ClientError};

/// The first request id of `Watch` frames. An error frame has only the request id, so each kind of
/// request has its own range. Those of sends and read marks are below.
const FIRST_REQUEST: u64 = 1 << 63;

/// The channel for the result of a change.
pub(crate) type WatchReply = oneshot::Sender<Result<v1::WatchAck, ClientError>>;

/// A change of the lists. Conversations have their full ids.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Conversations(BTreeSet<String>),
    Users(Vec<String>),
    Enter(String),
    Leave(String),
    /// Sends the lists as they are.
    Renew,
}

#[derive(Debug, Clone, Default)]
struct Lists {
    conversations: BTreeSet<String>,
    users: Vec<String>,
}

impl Lists {
    fn with(&self, change: &Change) -> Self {
        let mut lists = self.clone();
        match change {
            Change::Conversations(ids) => lists.conversations.clone_from(ids),
            Change::Users(ids) => lists.users.clone_from(ids),
            Change::Enter(id) => drop(lists.conversations.insert(id.clone())),
            Change::Leave(id) => drop(lists.conversations.remove(id)),
            Change::Renew => {}
        }
        lists
    }
}

#[derive(Debug)]
struct Request {
    change: Change,
    reply: Option<WatchReply>,
}

#[derive(Debug, Default)]
pub(crate) struct Watch {
    lists: Lists,
    /// Whether the application watches the feed. Each frame has the latest value.
    feed: bool,
    waiting: VecDeque<Request>,
    /// The unanswered request, with its id.
    sent: Option<(u64, Request)>,
    /// Whether the present stream lacks `lists`.
    needs_renewal: bool,
    /// The number of frames so far, which makes their ids unique.
    requests: u64,
    /// The end of the pause after a transient rejection.
    not_before: Option<Instant>,
    backoff: Backoff,
    pub(crate) events: WatchEvents,
}

impl Watch {
    /// Queues a change, and drops the queued ones that it supersedes.
    /// A queued change with a reply stays as long as its caller waits, because it needs an answer.
    pub(crate) fn change(&mut self, change: Change, reply: Option<WatchReply>) {
        // The room's events end now, before the node confirms the change.
        if let Change::Leave(id) = &change {
            self.events.leave(id);
        }
        self.waiting
            .retain(|earlier| match (&earlier.reply, &earlier.change, &change) {
                (Some(reply), ..) => !reply.is_closed(),
                (None, Change::Users(_), Change::Users(_)) => false,
                (None, earlier, change) => earlier != change,
            });
        self.waiting.push_back(Request { change, reply });
    }

    /// Starts or stops watching the feed.
    pub(crate) fn set_feed(&mut self, feed: bool) {
        if std::mem::replace(&mut self.feed, feed) != feed {
            self.change(Change::Renew, None);
        }
    }

    /// Records that a new stream has started, which watches nothing.
    pub(crate) fn connected(&mut self) {
        // The old stream will not answer. The request is the oldest, so it goes first again.
        if let Some((_, request)) = self.sent.take() {
            self.waiting.push_front(request);
        }
        self.needs_renewal =
            self.feed || !self.lists.conversations.is_empty() || !self.lists.users.is_empty();
        self.not_before = None;
    }

    /// Returns the frame to send now, with its request id. With `live_messages`, the node also
    /// sends the new messages of watched conversations before they are in the inbox.
    pub(crate) fn next_frame(
        &mut self,
        now: Instant,
        live_messages: bool,
    ) -> Option<(u64, v1::Watch)> {
        if self.sent.is_some() || self.not_before.is_some_and(|at| at > now) {
            return None;
        }
        self.not_before = None;

        // The stream has these users already, or the renewal brings them.
        if let Some(Request {
            change: Change::Users(users),
            reply: None,
        }) = self.waiting.front()
            && *users == self.lists.users
        {
            self.waiting.pop_front();
        }

        let renewal = self.needs_renewal.then_some(Request {
            change: Change::Renew,
            reply: None,
        });
        // Each frame has the whole lists, so a waiting change also serves as the renewal.
        let request = self.waiting.pop_front().or(renewal)?;
        let lists = self.lists.with(&request.change);
        self.requests += 1;
        let request_id = FIRST_REQUEST | self.requests;
        self.sent = Some((request_id, request));
        let frame = v1::Watch {
            conversation_ids: lists.conversations.into_iter().collect(),
            user_ids: lists.users,
            live_messages,
            feed: self.feed,
            support_team_ids: Vec::new(),
        };
        Some((request_id, frame))
    }

    /// Returns when a retry is due.
    pub(crate) fn next_wake(&self) -> Option<Instant> {
        self.not_before
    }

    /// Whether a request id belongs to a `Watch` frame.
    pub(crate) fn is_request(request_id: u64) -> bool {
        request_id >= FIRST_REQUEST
    }

    fn answered(&mut self, request_id: u64) -> Option<Request> {
        let (_, request) = self.sent.take_if(|(id, _)| *id == request_id)?;
        Some(request)
    }

    /// Applies the change that the node has accepted, and answers its caller.
    pub(crate) fn acknowledged(&mut self, ack: v1::WatchAck) {
        let Some(Request { change, reply }) = self.answered(ack.request_id) else {
            return;
        };
        self.backoff.reset();
        self.needs_renewal = false;
        self.lists = self.lists.with(&change);

        // A missing room leaves the list, so that no later frame enters it unasked. Any other
        // conversation stays, because it may exist later.
        for id in &ack.not_found_ids {
            let was_room = self.events.room_lost(id, &ClientError::not_found(id));
            if was_room || matches!(&change, Change::Enter(entered) if entered == id) {
                self.lists.conversations.remove(id);
            }
        }
        self.events.watch(&ack.conversations);

        // `watch` has marked all rooms as entered, also those whose `Leave` still waits.
        for later in &self.waiting {
            if let Change::Leave(id) = &later.change {
                self.events.leave(id);
            }
        }
        if let Some(reply) = reply {
            // The caller may have stopped waiting.
            let _ = reply.send(Ok(ack));
        }
    }

    /// Processes the rejection of a `Watch` frame. The frame is sent again if a retry can succeed.
    pub(crate) fn rejected(&mut self, error: v1::RequestError, now: Instant) {
        let Some(request) = self.answered(error.request_id) else {
            return;
        };
        let error = ApiError::from(error);
        if let Some(delay) = error.retry_delay {
            self.not_before = Some(now + delay.max(self.backoff.next_wait()));
            self.waiting.push_front(request);
            return;
        }

        let error = ClientError::from_api_error(error);
        // A renewal has no change of the lists to undo. So the lists are dropped, because each
        // later frame would repeat them.
        if request.change == Change::Renew {
            for id in std::mem::take(&mut self.lists).conversations {
                self.events.room_lost(&id, &error);
            }
            self.needs_renewal = false;
        }
        match request.reply {
            Some(reply) => drop(reply.send(Err(error))),
            None => tracing::warn!(%error, "node rejected the watched conversations or users"),
        }
    }

    /// Fails all changes with this error, because the session has ended.
    pub(crate) fn fail_all(&mut self, error: &ClientError) {
        let sent = self.sent.take().map(|(_, request)| request);
        let requests = sent.into_iter().chain(self.waiting.drain(..));
        for reply in requests.filter_map(|request| request.reply) {
            let _ = reply.send(Err(error.clone()));
        }
    }
}
