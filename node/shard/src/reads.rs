//! Answers queries from a state that contains everything acknowledged before.
//!
//! The leader normally gets a *read index* first: a majority confirms that it still leads, and it
//! applies all commits so far. A read *by lease* relies on a recent answer of the majority instead,
//! which saves a round trip. A shard has a range of *slots*, the hash values of ids. `Moved` tells
//! the router that another shard has them now.
//!
//! Has no state, except the size of the running queries.

use std::sync::Arc;

use bytes::Bytes;
use carillon_control::map::META_SHARD;
use carillon_core::keys::SlotKeys;
use carillon_core::records::ShardRole;
use carillon_core::reply::Reply;
use carillon_core::version::ClusterVersion;
use carillon_proto::v1::ConversationKind;
use carillon_raft::ReadError;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::{READ_INDEX_TIMEOUT, Replica};
use carillon_routing::frames::QUERIES_LIMIT;
use carillon_routing::local::RequestSource;
use carillon_routing::operation::{AttemptError, Response};
use carillon_routing::query::{Answer, AnswerKind, Compaction, Query};

/// Maximum size of the queries that wait or run on this node, in bytes. A router limits only those
/// whose callers still wait.
const QUERIES_WAITING_BYTES_MAX: usize = 64 << 20;
/// What the task of a query takes besides the query, in bytes.
const QUERY_TASK_BYTES: usize = 4 << 10;
static QUERY_BYTES: Semaphore = Semaphore::const_new(QUERIES_WAITING_BYTES_MAX);

impl Replica {
    /// Starts the task that answers a query.
    ///
    /// # Errors
    /// [`AttemptError::Overloaded`] when too many queries wait on this node.
    pub(super) fn start_query(
        self: Arc<Self>,
        query: Bytes,
        source: RequestSource,
    ) -> Result<(), AttemptError> {
        let bytes = u32::try_from(query.len() + QUERY_TASK_BYTES).unwrap_or(u32::MAX);
        let permit = QUERY_BYTES.try_acquire_many(bytes);
        let permit = permit.map_err(|_| self.too_many_queries())?;
        tokio::spawn(self.answer_query(query, source, permit));
        Ok(())
    }

    /// The error for a query that this node has no time for.
    pub(super) fn too_many_queries(&self) -> AttemptError {
        // Nodes of cluster version 1 do not know the name of this limit.
        if self.services.router.require(ClusterVersion::V2).is_err() {
            return AttemptError::Failed("too many queries wait at the shard's leader".to_owned());
        }
        AttemptError::Overloaded {
            limit: QUERIES_LIMIT,
            max: QUERIES_WAITING_BYTES_MAX as u64,
        }
    }

    async fn answer_query(
        self: Arc<Self>,
        query: Bytes,
        source: RequestSource,
        _permit: SemaphorePermit<'static>,
    ) {
        let was_loading = self.is_loading();
        let settled = self.execute_query(query).await.map(|answer| {
            // The gateway may not know that a base backup is loading. That can also begin or end during
            // the read.
            if was_loading || self.is_loading() {
                Response::Reply(Reply::ReadOnly)
            } else {
                Response::Answer(answer.into_bytes())
            }
        });
        self.services.router.answer(self.shard, &source, settled);
    }

    /// Whether a standby replaces this shard's state with a base backup, so that data is missing.
    fn is_loading(&self) -> bool {
        // A cluster is a standby from its creation, so even an old meta state tells that.
        if self.shard == META_SHARD || !self.services.cluster.meta().is_standby() {
            return false;
        }
        // The first slot stands for the whole shard.
        let stored = SlotKeys(self.reader.slots().first).role().get(&self.reader);
        stored.is_some_and(|stored| stored.role == ShardRole::Loading)
    }

    /// Answers a query from a state that contains everything acknowledged before.
    async fn linearizable_answer(&self, query: &Arc<Query>) -> Result<Answer, AttemptError> {
        let confirmed = tokio::time::timeout(READ_INDEX_TIMEOUT, self.group.read_index()).await;
        let confirmed = confirmed.unwrap_or(Err(ReadError::Timeout));
        self.read_answer(query, confirmed).await
    }

    /// Answers a query, if it is `confirmed` that this replica leads.
    async fn read_answer(
        &self,
        query: &Arc<Query>,
        confirmed: Result<(), ReadError>,
    ) -> Result<Answer, AttemptError> {
        if confirmed.is_err() {
            return Err(AttemptError::Retry(None));
        }
        // Once this shard is durably prepared for a merge, its neighbour may absorb it at any time,
        // without notifying this group.
        // The neighbour may then have newer writes, so this state must answer no query.
        if self.persisted_merge().is_some() {
            return Err(if self.reader.is_merged() {
                AttemptError::Moved
            } else {
                AttemptError::Retry(None)
            });
        }
        // If a split was done before the query was sent, this replica has applied it by now.
        if !query.is_within(self.reader.slots()) {
            return Err(AttemptError::Moved);
        }
        self.tiered_answer(query).await
    }

    async fn execute_query(&self, query: Bytes) -> Result<Answer, AttemptError> {
        let mut query =
            Query::decode(&query).map_err(|error| AttemptError::Failed(error.to_string()))?;

        // Subscribe before reading, so that later changes are pushed.
        let changed_users = match &query {
            Query::Subscribe(subscribe) => self.subscribers.update(subscribe),
            Query::Resume(resume) => self.subscribers.resume(resume),
            _ => Vec::new(),
        };
        for user in changed_users {
            self.notify_presence(user);
        }

        // A piece is a part of a message that a bot is still writing. It goes to the users who
        // watch the conversation, whom only the leader's memory has.
        if let Query::Piece(piece) = &mut query {
            piece.watchers = self.subscribers.uncrowded_watchers(&piece.conversation);
        }
        // The user's inbox must have the deliveries that still wait in this leader's buffer.
        self.release_for_query(&query).await;

        // These queries need more than the shard's state.
        match &query {
            Query::Rehydrate(query) => return self.rehydrate(query).await,
            Query::Offload(query) => return self.offload(query.conversation.clone()).await,
            Query::RewriteSegments(request) => {
                let damaged = self.request_compaction(&query, request.request, Compaction::All);
                return Ok(Answer::of(AnswerKind::RewriteSegments(damaged.await?)));
            }
            Query::CompactSegments(request) => {
                let damaged = self.request_compaction(&query, request.request, request.compaction);
                return Ok(Answer::of(AnswerKind::CompactSegments(damaged.await?)));
            }
            Query::Search(query) => return self.search(query, None).await,
            Query::SearchPosts(query) => {
                return self.search(&query.search, Some(query.tenancy)).await;
            }
            _ => {}
        }

        // The default confirms the leadership with a majority. Some queries can do with less.
        let query = Arc::new(query);
        let mut answer = match &*query {
            Query::MessagesByRef(_) => {
                let confirmed = self.group.read_by_lease().await;
                let answer = self.read_answer(&query, confirmed).await?;
                // The messages exist somewhere: if one is missing, this replica lags, or the
                // message was deleted.
                if crate::query::lacks_messages(&query, &answer) {
                    self.linearizable_answer(&query).await?
                } else {
                    answer
                }
            }
            Query::ReadCheck(check) => {
                // Each state that has the position also has all messages through it, so it need
                // not be the latest state. `Ok(())` skips the confirmation of the leadership.
                let answer = self.read_answer(&query, Ok(())).await?;
                let has_position = matches!(
                    &answer.result,
                    Ok(AnswerKind::ReadCheck(found)) if found.last_seq >= check.read_seq
                );
                if has_position {
                    answer
                } else {
                    self.linearizable_answer(&query).await?
                }
            }
            // Such a query is only for names and pictures, which may be slightly old.
            Query::Users(users) if users.is_brief => {
                let confirmed = self.group.read_by_lease().await;
                self.read_answer(&query, confirmed).await?
            }
            _ => self.linearizable_answer(&query).await?,
        };

        if let Ok(answer) = &mut answer.result {
            self.add_from_memory(&query, answer);
        }

        // The state may have been deleted during the read.
        if self.is_retired() {
            return Err(AttemptError::Retry(None));
        }
        Ok(answer)
    }

    /// Completes an answer with what only the leader knows.
    fn add_from_memory(&self, query: &Query, answer: &mut AnswerKind) {
        let subscribers = &self.subscribers;
        match (query, answer) {
            (_, AnswerKind::Devices(users)) => {
                for user in users {
                    self.add_online_state(user);
                }
            }
            (_, AnswerKind::Presences(users)) => {
                for user in users {
                    // The answer holds until the status or the online state may change without a
                    // push.
                    let ends = [
                        user.valid_until,
                        self.add_online_state(&mut user.unfiltered),
                    ];
                    user.valid_until = ends.into_iter().flatten().min();
                }
            }
            (Query::Resume(resume), AnswerKind::Resume(answer)) => {
                self.add_changed_topics(resume, answer);
            }
            (_, AnswerKind::Conversation(room)) => {
                if let ConversationKind::Room | ConversationKind::Broadcast = room.kind() {
                    room.participant_count = subscribers.participant_count(&room.conversation_id);
                }
            }
            (Query::Changes(query), AnswerKind::Changes(changes)) => {
                changes.watcher_count = subscribers.watcher_count(query.conversation.as_bytes());
            }
            (Query::Piece(piece), AnswerKind::Piece(Some(found))) => {
                let mut stops = subscribers.stops.lock();
                found.stopped_by =
                    stops.on_piece(&piece.conversation, piece.id.as_str(), Instant::now());
            }
            _ => {}
        }
    }
}
