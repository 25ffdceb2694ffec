//! The state that clients read from a standby: the other cluster at one point in time. It appears
//! as one shard with all slots ([`STANDBY_SHARD`]).
//!
//! Has no state: each point in time gets a new view. Invariant: the directory that a view reads
//! from exists as long as the view.

use std::sync::Arc;

use carillon_routing::cluster::STANDBY_SHARD;
use carillon_routing::local::RequestSource;
use carillon_routing::operation::{AttemptError, AttemptResult, Payload, Response};
use carillon_routing::query::Query;
use carillon_routing::router::Router;
use carillon_services::cold::ColdTier;
use carillon_shard::conversation_list_cache::ConversationListCache;
use carillon_shard::replicas::StandbyShard;
use carillon_shard::tiered_answer;
use carillon_store::ShardReader;
use tokio::sync::OwnedRwLockReadGuard;

use crate::JobContext;

/// The state of a standby at one point in time, as clients read it.
pub struct StandbyView {
    reader: ShardReader,
    lists: Arc<ConversationListCache>,
    cold: Option<Arc<ColdTier>>,
    router: Arc<Router>,
    /// Delays the deletion of the directory until this view is dropped.
    _directory: OwnedRwLockReadGuard<()>,
}

impl StandbyView {
    /// Creates a view. `reader` reads all shards at one point in time.
    pub(super) fn new(
        context: &JobContext,
        reader: ShardReader,
        directory: OwnedRwLockReadGuard<()>,
    ) -> Arc<Self> {
        Arc::new(Self {
            reader,
            lists: Arc::default(),
            cold: context.cold.clone(),
            router: context.router.clone(),
            _directory: directory,
        })
    }

    async fn answer(&self, payload: Payload) -> AttemptResult {
        let Payload::Query(query) = payload else {
            let why = "this cluster is a read-only standby of another one";
            return Err(AttemptError::Failed(why.to_owned()));
        };
        let query = Query::decode(query).map_err(AttemptError::Failed)?;
        let cold = self.cold.as_ref();
        let answer = tiered_answer(&self.reader, &self.lists, cold, &Arc::new(query)).await?;
        Ok(Response::Answer(answer.into_bytes()))
    }
}

impl StandbyShard for StandbyView {
    /// Answers a query in a task of its own. Rejects all other operations.
    fn accept(self: Arc<Self>, payload: Payload, source: RequestSource) {
        tokio::spawn(async move {
            let result = self.answer(payload).await;
            self.router.answer(STANDBY_SHARD, &source, result);
        });
    }
}
