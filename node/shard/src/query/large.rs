//! Queries for large groups, whose messages are in no inbox: the groups of a user, and their unread
//! counts for the user.

use carillon_core::read::{self, LargeGroupSummaries, LargeGroupSummary};
use carillon_core::records::LastMessage;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, Seq, TimestampMs, UserId};
use carillon_proto::internal;
use carillon_proto::v1;

use crate::query::{Answerable, QueryError};
use carillon_base::convert::conversation_state;

/// Maximum number of large groups in an answer.
pub(super) const LARGE_GROUPS_MAX: usize = 1_000;

/// The groups of a user that may have messages outside the inbox.
pub(super) fn of_user(reader: &impl ReadView, user: &UserId) -> Vec<v1::ConversationState> {
    let rows = read::large_rows(reader, user, LARGE_GROUPS_MAX).into_iter();
    rows.filter_map(|(group, _)| {
        let state = read::row_state(reader, user, &group)?;
        Some(conversation_state(&group, &state))
    })
    .collect()
}

impl Answerable for internal::LargeGroupsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        Ok(internal::LargeGroupsAnswer {
            groups: of_user(reader, &user),
        })
    }
}

impl Answerable for internal::LargeGroupSummariesQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let mut answer = internal::LargeGroupSummariesAnswer::default();
        for reference in &self.refs {
            let group = ConversationId::copied(&reference.conversation_id)?;
            let summary = read::large_group_summary(reader, &group, &user, Seq(reference.seq));
            answer
                .summaries
                .extend(summary.map(|summary| to_wire(&group, &summary)));
        }
        Ok(answer)
    }
}

fn to_wire(group: &ConversationId, summary: &LargeGroupSummary) -> internal::LargeGroupSummary {
    internal::LargeGroupSummary {
        conversation_id: group.as_str().to_owned(),
        large: summary.is_large,
        last_seq: summary.last_seq.0,
        last_message_seq: summary.last_message.seq.0,
        last_message_at_ms: summary.last_message.at.0,
        notifies_all: summary.notifies_all,
        has_news: summary.has_news,
        unread: summary.unread,
        mentions: summary.mentions,
        next_mention_seq: summary.next_mention.0,
    }
}

/// Decodes the summaries that another node has collected.
pub(super) fn from_wire(
    summaries: &[internal::LargeGroupSummary],
) -> Result<LargeGroupSummaries, QueryError> {
    let read = summaries.iter().map(|summary| {
        let group = ConversationId::copied(&summary.conversation_id)?;
        let summary = LargeGroupSummary {
            is_large: summary.large,
            last_seq: Seq(summary.last_seq),
            last_message: LastMessage {
                seq: Seq(summary.last_message_seq),
                at: TimestampMs(summary.last_message_at_ms),
            },
            notifies_all: summary.notifies_all,
            has_news: summary.has_news,
            unread: summary.unread,
            mentions: summary.mentions,
            next_mention: Seq(summary.next_mention_seq),
        };
        Ok((group, summary))
    });
    read.collect()
}
