//! Sends commands and queries to the shards, and turns their rejections into errors for clients.
//!
//! A *shard* is a Raft group that stores a part of the users and conversations. The router returns
//! two nested results: the outer error is a failure to get an answer, and the inner one is the
//! shard's rejection.

use std::sync::Arc;

use carillon_api::error::Failure;
use carillon_core::command::RoutedCommand;
use carillon_core::read::LargeGroupSummaries;
use carillon_core::{ConversationId, Seq, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, MessageRef, TypedQuery};
use carillon_routing::resolve::slot_of;
use carillon_routing::router::Router;
use tokio::time::Instant;

use crate::admission::work;

/// The conversation and the read position of each state.
pub(crate) fn read_positions<'a>(
    states: impl IntoIterator<Item = &'a v1::ConversationState>,
) -> Result<Vec<MessageRef>, Failure> {
    states
        .into_iter()
        .map(|state| Ok((state.conversation_id.parse()?, Seq(state.read_seq))))
        .collect()
}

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

    /// Queries a shard, and adds that work to the current call. A rejection becomes an error.
    /// The call's user pays for it: see [`work`].
    pub async fn query<Q: TypedQuery>(
        &self,
        query: Q,
        deadline: Instant,
    ) -> Result<Q::Answer, Failure> {
        let answer = self.router.counted_query(query, deadline, work::add_query);
        Ok(answer.await??)
    }

    /// Reads the summaries of those large groups in which the user is a member. Each reference has
    /// the user's read position.
    ///
    /// The messages of a large group are in no inbox, so only the group's shard knows its unread
    /// counts.
    pub async fn large_group_summaries(
        &self,
        user: &UserId,
        refs: &[MessageRef],
        deadline: Instant,
    ) -> Result<LargeGroupSummaries, Failure> {
        let ask = |refs| {
            let user = user.clone();
            self.query(query::Summaries { user, refs }, deadline)
        };
        let answers = self.router.ask_shards(refs, slot_of, deadline, ask);
        let answers = answers.await?.into_iter();
        Ok(answers.flat_map(|(_, summaries)| summaries).collect())
    }

    /// Reads a conversation that the user may see.
    pub async fn conversation(
        &self,
        user: &UserId,
        id: &ConversationId,
        deadline: Instant,
    ) -> Result<v1::Conversation, Failure> {
        let query = query::Conversation {
            user: user.clone(),
            conversation: id.clone(),
            with_invitations: false,
            with_preview: false,
        };
        self.query(query, deadline).await
    }
}
