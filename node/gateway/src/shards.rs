//! Sends commands and queries to the shards, and turns their rejections into errors for clients.

use std::sync::Arc;

use carillon_base::clock::now;
use carillon_base::error::Failure;
use carillon_core::command::{ChangeFile, CreateReport, RoutedCommand};
use carillon_core::files::{FileChange, FileName};
use carillon_core::reports::ProfileCopy;
use carillon_core::{ConversationId, Slot, TimestampMs, UserId};
use carillon_proto::{internal, v1};
use carillon_routing::query::TypedQuery;
use carillon_routing::resolve::slot_of;
use carillon_routing::router::Router;
use prost::Message as _;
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

    /// Reads the summaries of those large groups in which the user is a member. Each reference has
    /// the user's read position.
    pub async fn large_group_summaries(
        &self,
        user: &UserId,
        refs: &[internal::MessageRef],
        deadline: Instant,
    ) -> Result<Vec<internal::LargeGroupSummary>, Failure> {
        let ask = |slot, refs| async move {
            let query = internal::LargeGroupSummariesQuery {
                user_id: user.as_str().to_owned(),
                refs,
            };
            self.query(slot, query, deadline).await
        };
        let answers = self.router.ask_shards(refs, slot_of, deadline, ask);
        let answers = answers.await?.into_iter();
        Ok(answers.flat_map(|(_, answer)| answer.summaries).collect())
    }

    /// Creates a report of a user or a filter. Adds the profile of the reported user to `command`.
    pub async fn create_report(
        &self,
        mut command: CreateReport,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if let Some(user) = command.subject.user() {
            let query = internal::UsersQuery {
                user_ids: vec![user.as_str().to_owned()],
                now_ms: now().0,
                ..Default::default()
            };
            let mut answer = self.query(user.slot(), query, deadline).await?;
            let profile = answer.users.pop().and_then(|user| user.profile);
            command.profile = profile.map(|profile| {
                Box::new(ProfileCopy {
                    changed_at: TimestampMs(profile.changed_at_ms),
                    encoded: profile.encode_to_vec().into(),
                })
            });
            if let Some(file) = command.profile.as_deref().and_then(ProfileCopy::avatar) {
                let change = FileChange::Refer {
                    holder: command.subject.holder(),
                    by: user.clone(),
                    name: FileName::default(),
                };
                let refer = ChangeFile { file, change };
                // A deleted avatar must not prevent the report.
                let _ = self.router.command(&refer, deadline).await?;
            }
        }
        self.execute(&command, deadline).await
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
