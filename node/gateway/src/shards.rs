//! Sends commands and queries to the shards, and turns their rejections into errors for clients.

use std::sync::Arc;

use carillon_base::error::Failure;
use carillon_core::command::RoutedCommand;
use carillon_core::{ConversationId, Slot, UserId};
use carillon_proto::{internal, v1};
use carillon_routing::query::TypedQuery;
use carillon_routing::router::Router;
use tokio::time::Instant;

use crate::admission::work;

/// The shards, as the parts of the gateway reach them.
#[derive(Clone)]
pub(crate) struct Shards {
    pub router: Arc<Router>,
}

impl Shards {
    /// Executes a command. A rejection becomes an error.
    pub async fn execute<C: RoutedCommand>(
        &self,
        command: &C,
        deadline: Instant,
    ) -> Result<C::Reply, Failure> {
        Ok(self.router.command(command, deadline).await??)
    }

    /// Queries the shard that owns `slot`, and adds that work to the current call. A rejection
    /// becomes an error.
    pub async fn query<Q: TypedQuery>(
        &self,
        slot: Slot,
        query: Q,
        deadline: Instant,
    ) -> Result<Q::Answer, Failure> {
        let answer = self
            .router
            .counted_query(slot, query, deadline, work::add_query);
        Ok(answer.await??)
    }

    /// Reads a conversation that the user may see.
    pub async fn conversation(
        &self,
        user: &UserId,
        id: &ConversationId,
        deadline: Instant,
    ) -> Result<v1::Conversation, Failure> {
        let query = internal::ConversationQuery {
            user_id: user.as_str().to_owned(),
            conversation_id: id.as_str().to_owned(),
            with_invitations: false,
        };
        self.query(id.slot(), query, deadline).await
    }
}
