//! Large groups of the caller: completes the state from the caller's shard with unread counts from
//! the groups' shards. Messages of large groups are in no inbox.
//!
//! The *inbox* is the user's list of delivered messages, and the caller's shard counts only those.
//! A group's *summary* has the counts of its other messages, so the two are added. A group that is
//! small again may still have unread messages from the time when it was large.

use carillon_api::error::Failure;
use carillon_core::read::{LargeGroupSummaries, LargeGroupSummary};
use carillon_proto::v1;
use carillon_routing::query::{self, MessageRef};

use crate::shards::read_positions;
use crate::unary::Call;

impl Call {
    /// Reads the caller's large groups, with their unread counts.
    pub(super) async fn large_groups(&self) -> Result<Vec<v1::ConversationState>, Failure> {
        let mut groups = self.known_large_groups().await?;
        self.add_large_group_counts(groups.iter_mut()).await?;
        groups.retain(|group| group.large);
        Ok(groups)
    }

    /// Reads the caller's large groups from the caller's shard only. Some may no longer be large.
    pub(super) async fn known_large_groups(&self) -> Result<Vec<v1::ConversationState>, Failure> {
        let user = self.user.clone();
        self.query(query::LargeGroups { user }).await
    }

    /// Adds the unread counts from outside the caller's inbox to conversation states.
    pub(super) async fn add_large_group_counts<'a>(
        &self,
        states: impl Iterator<Item = &'a mut v1::ConversationState>,
    ) -> Result<(), Failure> {
        let states: Vec<_> = states.collect();
        // One pair of conversation and read position for each state, in the same order.
        let refs = read_positions(states.iter().map(|state| &**state))?;
        let summaries = self.summaries(&refs).await?;
        for (state, (group, _)) in states.into_iter().zip(&refs) {
            if let Some(summary) = summaries.get(group) {
                add_summary(state, summary);
            }
        }
        Ok(())
    }

    /// Reads the summaries of those groups in which the caller is a member.
    pub(super) async fn summaries(
        &self,
        refs: &[MessageRef],
    ) -> Result<LargeGroupSummaries, Failure> {
        if refs.is_empty() {
            return Ok(Default::default());
        }
        let shards = &self.gateway.shards;
        shards
            .large_group_summaries(&self.user, refs, self.deadline)
            .await
    }
}

/// Adds what the group's shard knows to a state from the caller's shard.
fn add_summary(state: &mut v1::ConversationState, summary: &LargeGroupSummary) {
    state.unread += summary.unread;
    state.mentions += summary.mentions;
    // The first unread mention of either source. 0 means none.
    let mentions = [state.next_mention_seq, summary.next_mention.0];
    let first = mentions.into_iter().filter(|seq| *seq > 0).min();
    state.next_mention_seq = first.unwrap_or_default();
    if state.large {
        state.last_seq = state.last_seq.max(summary.last_seq.0);
        // A hidden conversation returns to the list with its next message. No delivery tells the
        // caller's shard of that message, so it is decided here.
        state.hidden &= summary.last_message.seq.0 <= state.hidden_through_seq;
    }
}
