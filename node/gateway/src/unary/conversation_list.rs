//! `ListConversations`: complete rows, from the caller's shard, the conversations' shards and the
//! shards of the users whom the rows show.

use carillon_base::error::Failure;
use carillon_base::limits::PAGE_ENTRIES_DEFAULT;
use carillon_base::pages::{invalid_page_token, page_entries};
use carillon_core::{ConversationId, UserId};
use carillon_proto::errors::Reason;
use carillon_proto::internal::{self, MessageRef};
use carillon_proto::v1;
use carillon_proto::v1::list_conversations_request::Which;
use carillon_routing::resolve::ResolvedMessages;

use super::Call;
use super::page_token::{CHANGES, CONVERSATIONS, ChangeToken, ConversationPosition};
use crate::admission::work::{self, ROW_PRICE};
use crate::now_ms;

impl Call {
    pub(super) async fn list_conversations(
        self,
        request: v1::ListConversationsRequest,
    ) -> Result<v1::ListConversationsResponse, Failure> {
        let after = CONVERSATIONS.parse(&request.page_token)?;
        let (filter, earlier) = match request.which {
            None => (0, None),
            Some(Which::Filter(filter)) => (check_filter(filter)?, None),
            Some(Which::ChangedAfter(token)) => {
                let earlier = CHANGES.parse(&token)?.ok_or_else(invalid_page_token)?;
                (0, Some(earlier))
            }
        };
        let query = internal::ConversationListQuery {
            user_id: self.user_id(),
            page_size: page_entries(request.page_size, PAGE_ENTRIES_DEFAULT),
            after_last_at_ms: after.as_ref().map(|after| after.last_at_ms),
            after_pinned: after.as_ref().is_some_and(|after| after.pinned),
            filter,
            changed_after: earlier.as_ref().map(|token| token.inbox_head),
            now_ms: now_ms(),
            after_conversation_id: after
                .map(|after| after.conversation.as_str().to_owned())
                .unwrap_or_default(),
            large_group_summaries: Vec::new(),
        };
        let history_generation = self.gateway.history_generation();
        let (mut list, mut token) = self.rows(query.clone(), earlier.as_ref()).await?;
        let mut previews = self.previews(&list.rows).await?;
        let positions = list.rows.iter().filter_map(|row| {
            let state = row.state.as_ref()?;
            Some((&*row.conversation_id, state.last_seq.max(state.read_seq)))
        });
        let positions = positions.collect();
        let as_of = (list.version, history_generation.as_str());
        if self.rewind_inbox(positions, as_of, &previews).await? {
            (list, token) = self.rows(query, earlier.as_ref()).await?;
            previews = self.previews(&list.rows).await?;
        }
        if let Some(earlier) = earlier.filter(|earlier| earlier.inbox_head > token.inbox_head) {
            return Err(Failure::cursor_beyond_head(
                earlier.inbox_head,
                token.inbox_head,
            ));
        }
        let conversations = self.complete_rows(&list.rows, previews).await?;
        // A page may end early because of its size in bytes.
        let more = list.more || conversations.len() < list.rows.len();
        let next_page_token = match list.rows[..conversations.len()].last() {
            Some(last) if more => page_token_after(last)?,
            _ => String::new(),
        };
        Ok(v1::ListConversationsResponse {
            conversations,
            next_page_token,
            unread_total: list.unread_total,
            badge: list.badge,
            change_token: CHANGES.after(Some(&token)),
            inbox_head: token.inbox_head,
            history_generation,
        })
    }

    /// Reads a page of the caller's rows, with the state of large groups from their own shards.
    async fn rows(
        &self,
        mut query: internal::ConversationListQuery,
        earlier: Option<&ChangeToken>,
    ) -> Result<(internal::ConversationListAnswer, ChangeToken), Failure> {
        let first = self.scan_rows(query.clone()).await?;
        let mut summaries = self.summaries(first.large_groups.iter()).await?;
        for summary in &mut summaries {
            summary.has_news = earlier.is_some_and(|earlier| {
                !earlier.contains(&summary.conversation_id, summary.last_seq)
            });
        }
        // The summaries belong to the read positions of the first answer. So does the token.
        let ends = summaries
            .iter()
            .map(|summary| (summary.conversation_id.as_str(), summary.last_seq));
        let token = ChangeToken::new(first.version, ends);
        if summaries.is_empty() {
            return Ok((first, token));
        }
        query.large_group_summaries = summaries;
        Ok((self.scan_rows(query).await?, token))
    }

    /// Runs the query, and adds the price of its scan to the call.
    async fn scan_rows(
        &self,
        query: internal::ConversationListQuery,
    ) -> Result<internal::ConversationListAnswer, Failure> {
        let answer = self.query(self.user.slot(), query).await?;
        work::add(work::price(ROW_PRICE, answer.rows_scanned as usize));
        Ok(answer)
    }

    /// Reads the previews of as many rows as fit into a page.
    async fn previews(
        &self,
        rows: &[internal::ConversationRow],
    ) -> Result<ResolvedMessages, Failure> {
        let refs = rows.iter().map(|row| MessageRef {
            conversation_id: row.conversation_id.clone(),
            seq: row.state.as_ref().map_or(0, |state| state.last_seq),
        });
        self.reader().previews(&refs.collect::<Vec<_>>()).await
    }

    /// Adds names, previews and profiles to the rows that have previews.
    async fn complete_rows(
        &self,
        rows: &[internal::ConversationRow],
        mut resolved: ResolvedMessages,
    ) -> Result<Vec<v1::ConversationSummary>, Failure> {
        let shown = &rows[..resolved.messages.len()];
        let others: Vec<_> = shown
            .iter()
            .map(|row| other_user(&row.conversation_id, &self.user))
            .collect();
        let senders = resolved
            .messages
            .iter()
            .flatten()
            .map(|message| message.sender_id.as_str());
        let groups = resolved.conversations.values();
        let inviters = groups.map(|group| group.inviter_id.as_str());
        let profiles = self
            .profiles(
                others
                    .iter()
                    .flatten()
                    .map(UserId::as_str)
                    .chain(senders)
                    .chain(inviters)
                    .collect(),
            )
            .await?;
        let summaries =
            shown
                .iter()
                .zip(others)
                .zip(resolved.messages)
                .map(|((row, other), last_message)| {
                    let about = resolved
                        .conversations
                        .remove(&row.conversation_id)
                        .unwrap_or_default();
                    v1::ConversationSummary {
                        conversation_id: row.conversation_id.clone(),
                        kind: about.kind,
                        inviter: profiles.get(&about.inviter_id).cloned(),
                        name: about.name,
                        avatar_url: about.avatar_url,
                        other_user: other.and_then(|user| profiles.get(user.as_str()).cloned()),
                        last_sender: last_message
                            .as_ref()
                            .and_then(|message| profiles.get(&message.sender_id).cloned()),
                        last_message,
                        active_at_ms: row.last_at_ms,
                        state: row.state.clone(),
                    }
                });
        Ok(summaries.collect())
    }
}

/// The user after whom a row of the caller is named.
fn other_user(conversation_id: &str, caller: &UserId) -> Option<UserId> {
    let id = ConversationId::copied(conversation_id).ok()?;
    match id.direct_pair() {
        Some((first, second)) => Some(if first == *caller { second } else { first }),
        None => id.support_pair().map(|(_, customer)| customer),
    }
}

fn page_token_after(row: &internal::ConversationRow) -> Result<String, Failure> {
    let conversation = ConversationId::copied(&row.conversation_id).map_err(|error| {
        Failure::internal(format!(
            "the conversation list contains an invalid id: {error}"
        ))
    })?;
    Ok(CONVERSATIONS.after(Some(&ConversationPosition {
        pinned: row.state.as_ref().is_some_and(|state| state.pinned),
        last_at_ms: row.last_at_ms,
        conversation,
    })))
}

fn check_filter(filter: i32) -> Result<i32, Failure> {
    match v1::ConversationFilter::try_from(filter) {
        Ok(_) => Ok(filter),
        Err(_) => {
            let message = format!("unknown conversation filter {filter}");
            Err(Failure::new(Reason::InvalidFilter, message))
        }
    }
}
