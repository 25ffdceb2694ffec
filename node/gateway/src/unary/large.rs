//! Large groups of the caller: completes the state from the caller's shard with unread counts from
//! the groups' shards. Messages of large groups are in no inbox.

use carillon_proto::internal::{self, MessageRef};
use carillon_proto::v1;

use crate::unary::Call;
use carillon_base::error::Failure;

impl Call {
    /// Reads the caller's large groups, with their unread counts.
    pub(super) async fn large_groups(&self) -> Result<Vec<v1::ConversationState>, Failure> {
        let mut groups = self.known_large_groups().await?;
        self.complete(groups.iter_mut()).await?;
        groups.retain(|group| group.large);
        Ok(groups)
    }

    /// Reads the caller's large groups from the caller's shard only. Some may no longer be large.
    async fn known_large_groups(&self) -> Result<Vec<v1::ConversationState>, Failure> {
        let query = internal::LargeGroupsQuery {
            user_id: self.user_id(),
        };
        Ok(self.query(self.user.slot(), query).await?.groups)
    }

    /// Adds the unread counts from outside the caller's inbox to conversation states.
    pub(super) async fn complete<'a>(
        &self,
        states: impl Iterator<Item = &'a mut v1::ConversationState>,
    ) -> Result<Vec<internal::LargeGroupSummary>, Failure> {
        let states: Vec<_> = states.collect();
        let summaries = self.summaries(states.iter().map(|state| &**state)).await?;
        for state in states {
            let mut summaries = summaries.iter();
            if let Some(summary) =
                summaries.find(|summary| summary.conversation_id == state.conversation_id)
            {
                add(state, summary);
            }
        }
        Ok(summaries)
    }

    /// Reads the summaries of those groups in which the caller is a member.
    pub(super) async fn summaries(
        &self,
        states: impl Iterator<Item = &v1::ConversationState>,
    ) -> Result<Vec<internal::LargeGroupSummary>, Failure> {
        let refs: Vec<MessageRef> = states
            .map(|state| MessageRef {
                conversation_id: state.conversation_id.clone(),
                seq: state.read_seq,
            })
            .collect();
        if refs.is_empty() {
            return Ok(Vec::new());
        }
        let shards = &self.gateway.shards;
        shards
            .large_group_summaries(&self.user, &refs, self.deadline)
            .await
    }
}

fn add(state: &mut v1::ConversationState, summary: &internal::LargeGroupSummary) {
    state.unread += summary.unread;
    state.mentions += summary.mentions;
    let mentions = [state.next_mention_seq, summary.next_mention_seq];
    let first = mentions.into_iter().filter(|seq| *seq > 0).min();
    state.next_mention_seq = first.unwrap_or_default();
    if state.large {
        state.last_seq = state.last_seq.max(summary.last_seq);
        state.hidden &= summary.last_message_seq <= state.hidden_through_seq;
    }
}
