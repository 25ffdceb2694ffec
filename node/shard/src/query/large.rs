//! Queries for large groups, whose messages are in no inbox: the groups of a user, and their unread
//! counts for the user.
//!
//! The user's shard has the read positions, but only the group's shard has the messages. So the
//! gateway asks the first for `LargeGroups`, and sends those positions to the groups' shards as
//! `Summaries`. A group that was large earlier may still have such messages.

use carillon_api::convert::conversation_state;
use carillon_core::view::ReadView;
use carillon_core::{UserId, read};
use carillon_proto::v1;
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

/// The groups of a user that may have messages outside the inbox.
pub(super) fn of_user(
    view: &impl ReadView,
    user: &UserId,
) -> Result<Vec<v1::ConversationState>, QueryError> {
    let rows = read::large_rows(view, user)?.into_iter();
    let states = rows.filter_map(|(group, _)| {
        let state = read::row_state(view, user, &group)?;
        Some(conversation_state(&group, &state))
    });
    Ok(states.collect())
}

impl Answerable for query::LargeGroups {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        of_user(view, &self.user)
    }
}

/// Counts the unread messages of each group. Leaves out groups of which the user is no member.
impl Answerable for query::Summaries {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let summaries = self.refs.iter().filter_map(|(group, read_seq)| {
            let summary = read::large_group_summary(view, group, &self.user, *read_seq)?;
            Some((group.clone(), summary))
        });
        Ok(summaries.collect())
    }
}
