//! The streams of this node that watch conversations, and the changes that they get.
//!
//! Each change of a message, such as a reaction, increases the revision of its conversation. The
//! leader pushes only the new revision. A task of this node then reads the changes once for up to
//! [`WATCHERS_PER_QUERY_MAX`] streams, together with what each may see, and pauses. So the work
//! follows the number of watchers, not the number of reactions. A slow stream gets the changes
//! later instead of losing them.
//!
//! Live messages take a shorter way: the leader names the users who may get one, and their streams
//! send it at once.
//!
//! [`crate::live::subscriptions`] subscribes this node to all watched conversations.
//!
//! A stream watches the conversations on its screen. A *live message* is a copy of a new message
//! that it gets before the inbox entry. A conversation is *crowded* above
//! [`UNCROWDED_WATCHERS_MAX`] watching users. Frames usually do not say which reactions are the
//! reader's own, so that readers can share them; only a user who has just reacted gets that.
//!
//! Owner of the state: the mutex. A conversation has a task only while a watcher is behind.
//! Invariant: each frame of a stream continues at or before the revision of its previous frame, or
//! has no messages. A live message never follows a frame with a later revision.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use carillon_api::limits::UNCROWDED_WATCHERS_MAX;
use carillon_core::ids::SlotRange;
use carillon_core::timeline::annotations::Revision;
use carillon_core::{ConversationId, UserId};
use carillon_process::task;
use carillon_proto::v1::MessagesUpdated;
use carillon_proto::v1::server_frame::Frame;
use carillon_routing::pushes::{LiveMessage, RevisionUpdate};
use carillon_routing::query::{self, ChangesAnswer, WatcherView};
use carillon_routing::router::Router;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::live::push_rounds::PushRounds;
use crate::session::Session;
use crate::session::frames::{put_frame, put_live_message};

/// Minimum time between two frames of a conversation to a stream.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two frames for a crowded conversation, after an error, and for slow streams.
const LONG_UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit of a query before it is retried.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of watchers in one query.
const WATCHERS_PER_QUERY_MAX: usize = 1_000;
/// Watchers share a query if they are at most this number of revisions apart. So a stream that is
/// far behind delays no other.
const REVISIONS_APART_MAX: u64 = 500;

/// A stream that watches a conversation.
#[derive(Clone)]
struct Watcher {
    /// The number of the stream on this node.
    stream: u64,
    session: Weak<Session>,
    /// It has asked for live messages.
    is_live: bool,
    /// It gets frames once the leader has answered a subscription with this number, or a later one.
    request: u64,
    /// It has all changes through this revision. `None`: it needs a first frame.
    revision: Option<u64>,
    /// Its user has reacted after this revision, so it needs its own reactions.
    reacted_after: Option<u64>,
}

impl Watcher {
    /// The revision after which its next frame starts. It goes back to before the user's reaction,
    /// so that the message comes again with `own` set. `None` sorts before all revisions, so such a
    /// watcher is always behind.
    fn after(&self) -> Option<u64> {
        let revision = self.revision?;
        Some(
            self.reacted_after
                .map_or(revision, |after| after.min(revision)),
        )
    }

    /// Whether it gets a live message that was stored at this revision. After a later revision the
    /// stream may have had a change of the message, which the live message must not undo.
    fn gets_live_message(&self, revision: u64) -> bool {
        self.is_live && self.revision.is_some_and(|sent| sent <= revision)
    }

    fn note_reaction_after(&mut self, revision: u64) {
        self.reacted_after = Some(
            self.reacted_after
                .map_or(revision, |after| after.min(revision)),
        );
    }
}

/// A watched conversation.
#[derive(Default)]
struct Conversation {
    users: HashMap<UserId, Vec<Watcher>>,
    /// The last known revision.
    revision: u64,
    /// The number of the last subscription that the leader has answered.
    answered: u64,
    /// [`Watchers::run`] is running for it.
    has_task: bool,
}

#[derive(Default)]
struct State {
    conversations: HashMap<ConversationId, Conversation>,
    /// The number of subscriptions that this node has requested.
    requests: u64,
}

/// What the leader of a watched conversation is told.
pub(crate) struct WatchersRequest {
    /// The number of the subscription.
    pub number: u64,
    /// The number of watching users.
    pub count: u32,
    /// These users, unless they alone make the conversation crowded.
    pub users: Vec<UserId>,
    /// This many users at the start of `users` have a stream that asks for live messages.
    pub live_count: u32,
}

/// The streams of this node that watch conversations.
pub(crate) struct Watchers {
    router: Arc<Router>,
    /// Wakes streams together in a *round*, so that each writes a burst of frames at once.
    push_rounds: Arc<PushRounds>,
    state: Mutex<State>,
}

impl Watchers {
    pub fn new(router: Arc<Router>, push_rounds: Arc<PushRounds>) -> Arc<Self> {
        Arc::new(Self {
            router,
            push_rounds,
            state: Mutex::default(),
        })
    }

    /// Adds a stream. The conversation must be subscribed again.
    pub fn add(
        &self,
        id: &ConversationId,
        user: &UserId,
        stream: u64,
        session: &Arc<Session>,
        is_live: bool,
    ) {
        let mut state = self.state.lock();
        let watcher = Watcher {
            stream,
            session: Arc::downgrade(session),
            is_live,
            // Only the next subscription names this watcher, so it waits for that answer.
            request: state.requests + 1,
            revision: None,
            reacted_after: None,
        };
        let conversation = state.conversations.entry(id.clone()).or_default();
        conversation
            .users
            .entry(user.clone())
            .or_default()
            .push(watcher);
    }

    /// Removes a stream. The conversation must be subscribed again.
    pub fn remove(&self, id: &ConversationId, user: &UserId, stream: u64) {
        let mut state = self.state.lock();
        let Some(conversation) = state.conversations.get_mut(id) else {
            return;
        };
        if let Some(watchers) = conversation.users.get_mut(user) {
            watchers.retain(|watcher| watcher.stream != stream);
            if watchers.is_empty() {
                conversation.users.remove(user);
            }
        }
        if conversation.users.is_empty() && !conversation.has_task {
            state.conversations.remove(id);
        }
    }

    /// What to tell the leader of a conversation; `None` if no stream watches it.
    pub fn request(&self, id: &ConversationId) -> Option<WatchersRequest> {
        let mut state = self.state.lock();
        state.requests += 1;
        let users = &state.conversations.get(id)?.users;
        let count = users.len() as u32;
        let (mut live, mut others) = (Vec::new(), Vec::new());
        if count <= UNCROWDED_WATCHERS_MAX {
            for (user, watchers) in users {
                if watchers.iter().any(|watcher| watcher.is_live) {
                    live.push(user.clone());
                } else {
                    others.push(user.clone());
                }
            }
        }
        let live_count = live.len() as u32;
        live.append(&mut others);
        (count > 0).then_some(WatchersRequest {
            number: state.requests,
            count,
            users: live,
            live_count,
        })
    }

    /// Applies the leader's answer to a subscription: the conversation's last revision.
    pub fn apply_answer(self: &Arc<Self>, id: &ConversationId, request: u64, revision: u64) {
        if let Some(conversation) = self.state.lock().conversations.get_mut(id) {
            conversation.answered = conversation.answered.max(request);
            self.advance(id, conversation, revision);
        }
    }

    /// Handles a new revision. Returns false if no stream watches the conversation.
    pub fn on_update(self: &Arc<Self>, update: &RevisionUpdate) -> bool {
        let mut state = self.state.lock();
        let Some(conversation) = state.conversations.get_mut(&update.conversation) else {
            return false;
        };
        let reactor = update
            .reactor
            .as_ref()
            .and_then(|user| conversation.users.get_mut(user));
        for watcher in reactor.into_iter().flatten() {
            watcher.note_reaction_after(update.revision.0.saturating_sub(1));
        }
        self.advance(&update.conversation, conversation, update.revision.0);
        true
    }

    /// The watched conversations in these slots.
    pub fn conversations_in(&self, slots: SlotRange) -> Vec<ConversationId> {
        let state = self.state.lock();
        let ids = state.conversations.keys();
        ids.filter(|id| slots.contains(id.slot()))
            .cloned()
            .collect()
    }

    /// Starts over with a conversation whose pushes may have been lost: it is not known which users
    /// have reacted. It must be subscribed again.
    pub fn reset(&self, id: &ConversationId) {
        let mut state = self.state.lock();
        let request = state.requests + 1;
        if let Some(conversation) = state.conversations.get_mut(id) {
            conversation.revision = 0;
            for watcher in conversation.users.values_mut().flatten() {
                (watcher.request, watcher.revision) = (request, None);
            }
        }
    }

    /// Sends a complete frame to the streams of these users that watch the conversation, except to
    /// slow ones.
    pub fn push_event(
        &self,
        id: &ConversationId,
        users: impl Iterator<Item = UserId>,
        frame: &[u8],
    ) {
        let mut wakers = Vec::new();
        if let Some(conversation) = self.state.lock().conversations.get(id) {
            let watchers = users
                .filter_map(|user| conversation.users.get(&user))
                .flatten();
            for session in watchers.filter_map(|watcher| watcher.session.upgrade()) {
                session.try_push_encoded(frame, &mut wakers);
            }
        }
        self.push_rounds.add(wakers);
    }

    /// Sends a live message at once to the streams that ask for it, except to slow ones. Returns
    /// their number, and the users without such a stream; `None` if no stream watches the conversation.
    pub fn push_live_message(&self, live: &LiveMessage) -> Option<(u64, Vec<UserId>)> {
        let mut frame = BytesMut::new();
        put_live_message(&mut frame, &live.message);
        let (mut wakers, mut queued) = (Vec::with_capacity(live.users.len()), 0);
        let mut missed = Vec::new();
        {
            let state = self.state.lock();
            let users = &state.conversations.get(&live.conversation)?.users;
            for user in &live.users {
                let before = queued;
                for watcher in users.get(user).into_iter().flatten() {
                    if watcher.gets_live_message(live.revision.0)
                        && let Some(session) = watcher.session.upgrade()
                    {
                        queued += u64::from(session.try_push_encoded(&frame, &mut wakers));
                    }
                }
                if queued == before {
                    missed.push(user.clone());
                }
            }
        }

        // Live messages exist for their low latency, so the streams are woken here, not in a round.
        wakers.into_iter().for_each(Waker::wake);
        Some((queued, missed))
    }

    /// Notes a revision, and starts the conversation's task unless it runs.
    fn advance(
        self: &Arc<Self>,
        id: &ConversationId,
        conversation: &mut Conversation,
        revision: u64,
    ) {
        conversation.revision = conversation.revision.max(revision);
        if !std::mem::replace(&mut conversation.has_task, true) {
            task::spawn(self.clone().run(id.clone()));
        }
    }

    /// Sends changes until no watcher of the conversation is behind.
    async fn run(self: Arc<Self>, id: ConversationId) {
        while let Some(mut behind) = self.take_behind(&id) {
            behind.sort_unstable_by_key(|(_, watcher)| watcher.after());

            // An empty list means that only slow streams are behind.
            let mut interval = if behind.is_empty() {
                LONG_UPDATE_INTERVAL
            } else {
                UPDATE_INTERVAL
            };

            // One query serves the next watchers whose revisions are near each other.
            let mut rest = &behind[..];
            while let Some((_, first)) = rest.first() {
                let after = first.after();
                // `None` groups the watchers that need a first frame, and no others.
                let last = after.map(|after| after + REVISIONS_APART_MAX);
                let near = rest.partition_point(|(_, watcher)| watcher.after() <= last);
                let watchers;
                (watchers, rest) = rest.split_at(near.min(WATCHERS_PER_QUERY_MAX));
                let answer = self.query(&id, after, watchers).await;
                if answer
                    .as_ref()
                    .is_none_or(|answer| answer.watcher_count > UNCROWDED_WATCHERS_MAX)
                {
                    interval = LONG_UPDATE_INTERVAL;
                }
                self.send(&id, watchers, answer.as_ref());
            }

            tokio::time::sleep(interval).await;
        }
    }

    /// Copies the watchers that are behind, except slow ones. Returns `None` and ends the task if
    /// none is behind.
    fn take_behind(&self, id: &ConversationId) -> Option<Vec<(UserId, Watcher)>> {
        let mut state = self.state.lock();
        let conversation = state.conversations.get_mut(id)?;
        let (mut behind, mut has_slow) = (Vec::new(), false);
        for (user, watchers) in &mut conversation.users {
            for watcher in watchers {
                // Skip a watcher whose subscription is not answered yet, and one that is up to
                // date.
                if watcher.request > conversation.answered
                    || watcher.after() >= Some(conversation.revision)
                {
                    continue;
                }
                if watcher
                    .session
                    .upgrade()
                    .is_some_and(|session| session.has_space())
                {
                    behind.push((user.clone(), watcher.clone()));
                    // The copy takes the mark along. So a reaction during the query sets a new one,
                    // which `send` does not clear.
                    watcher.reacted_after = None;
                } else {
                    has_slow = true;
                }
            }
        }
        if behind.is_empty() && !has_slow {
            conversation.has_task = false;
            if conversation.users.is_empty() {
                state.conversations.remove(id);
            }
            return None;
        }
        Some(behind)
    }

    async fn query(
        &self,
        id: &ConversationId,
        after: Option<u64>,
        watchers: &[(UserId, Watcher)],
    ) -> Option<ChangesAnswer> {
        let watchers = watchers
            .iter()
            .map(|(user, watcher)| (user.clone(), watcher.reacted_after.is_some()));
        let query = query::Changes {
            conversation: id.clone(),
            after: after.map(Revision),
            watchers: watchers.collect(),
        };
        match self
            .router
            .query(query, Instant::now() + QUERY_TIMEOUT)
            .await
        {
            Ok(Ok(answer)) => Some(answer),
            failed => {
                tracing::debug!(conversation = %id, ?failed, "cannot read changes for watchers; will retry");
                None
            }
        }
    }

    /// Sends each watcher its part of an answer. Without an answer, they stay behind.
    fn send(
        &self,
        id: &ConversationId,
        asked: &[(UserId, Watcher)],
        answer: Option<&ChangesAnswer>,
    ) {
        let mut wakers = Vec::with_capacity(asked.len());

        // Watchers with the same start and the same hidden messages share one encoded frame.
        let mut shared: HashMap<(u64, &[u32]), Bytes> = HashMap::new();
        for (index, (user, before)) in asked.iter().enumerate() {
            let answer = answer.and_then(|answer| Some((answer, answer.views.get(index)?)));
            let frame = answer
                .filter(|(_, view)| view.is_member)
                .map(|(answer, view)| {
                    // A first frame, and one after a gap in the changes, starts at the answer's
                    // revision and has no messages. The client then reads them itself.
                    let after = before.after().filter(|_| !answer.is_gap);
                    let after = after.map_or(answer.revision, |after| after.min(answer.revision));
                    let encode = || update_frame(id, after, answer, view);
                    if view.own_reactions.is_empty() {
                        shared
                            .entry((after, &view.hidden))
                            .or_insert_with(encode)
                            .clone()
                    } else {
                        encode()
                    }
                });

            // The stream may have stopped watching, or may have been reset, during the query.
            let mut state = self.state.lock();
            let watchers = state
                .conversations
                .get_mut(id)
                .and_then(|all| all.users.get_mut(user));
            let is_same =
                |now: &&mut Watcher| (now.stream, now.request) == (before.stream, before.request);
            let Some(watcher) = watchers.into_iter().flatten().find(is_same) else {
                continue;
            };

            // A user who may not see the conversation gets no frame, but advances, so that the task
            // can end.
            let is_sent = frame.is_none_or(|frame| {
                let session = watcher.session.upgrade();
                session.is_some_and(|session| session.try_push_encoded(&frame, &mut wakers))
            });

            // `take_behind` has cleared this. It is set again until all own reactions are sent.
            // With `more`, the answer ends early, and the user's reaction may be in the next one.
            let mut reacted_after = before.reacted_after;
            if let Some((answer, _)) = answer.filter(|_| is_sent) {
                watcher.revision = watcher.revision.max(Some(answer.revision));
                reacted_after = reacted_after
                    .filter(|_| answer.more)
                    .map(|_| answer.revision);
            }
            if let Some(after) = reacted_after {
                watcher.note_reaction_after(after);
            }
        }
        self.push_rounds.add(wakers);
    }
}

/// Encodes the changes after a revision as one watcher sees them.
fn update_frame(
    id: &ConversationId,
    after: u64,
    answer: &ChangesAnswer,
    view: &WatcherView,
) -> Bytes {
    let mut messages = Vec::new();
    for (index, message) in (0..).zip(&answer.messages) {
        if message.revision() <= after || view.hidden.binary_search(&index).is_ok() {
            continue;
        }
        let mut message = message.clone();
        if let (Some(own), Some(annotations)) = (
            view.own_reactions.get(index as usize),
            &mut message.annotations,
        ) {
            // `own` has one bit for each reaction of the message, in their order. Its 32 bits
            // suffice for `REACTIONS_MAX`.
            for (bit, reaction) in annotations.reactions.iter_mut().enumerate() {
                reaction.own = Some(own >> bit & 1 == 1);
            }
        }
        messages.push(message);
    }
    let update = MessagesUpdated {
        conversation_id: id.as_str().to_owned(),
        after_revision: after,
        revision: answer.revision,
        messages,
    };
    let mut frame = BytesMut::new();
    put_frame(&mut frame, Frame::MessagesUpdated(update));
    frame.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_message_never_follows_later_revision() {
        let watcher = |is_live, revision| Watcher {
            stream: 1,
            session: Weak::new(),
            is_live,
            request: 1,
            revision,
            reacted_after: None,
        };
        for (sent, gets) in [
            (None, false),
            (Some(3), true),
            (Some(4), true),
            (Some(5), false),
        ] {
            assert_eq!(watcher(true, sent).gets_live_message(4), gets, "{sent:?}");
            assert!(!watcher(false, sent).gets_live_message(4));
        }
    }
}
