//! `ListConversations`: complete rows, from the caller's shard, the conversations' shards and the
//! shards of the users whom the rows show.
//!
//! A *row* is one conversation in a user's list, with its read position and unread count. Its
//! *preview* is its newest message. Rows follow the user's *inbox*, the numbered list of everything
//! new. The messages of *large groups* are in no inbox, so those groups' shards supply a *summary*.
//!
//! Each response has a *change token*: the end of the inbox, and the ends of the large groups. With
//! it as `changed_after`, a later call returns only the rows that have changed. A client that reads
//! several pages keeps the token of the first.

use carillon_api::error::Failure;
use carillon_api::limits::PAGE_ENTRIES_DEFAULT;
use carillon_api::pages::{invalid_page_token, page_entries};
use carillon_clock::now;
use carillon_core::read::RowFilter;
use carillon_core::version::ClusterVersion;
use carillon_core::{ConversationId, InboxSeq, Seq, UserId};
use carillon_proto::errors::Reason;
use carillon_proto::v1;
use carillon_proto::v1::list_conversations_request::Which;
use carillon_routing::query::{self, ConversationListAnswer, ListedRow};
use carillon_routing::resolve::ResolvedMessages;

use super::Call;
use super::page_token::{CHANGES, CONVERSATIONS, ChangeToken};
use crate::admission::work::{self, ROW_PRICE};
use crate::shards::read_positions;

impl Call {
    pub(super) async fn list_conversations(
        self,
        request: v1::ListConversationsRequest,
    ) -> Result<v1::ListConversationsResponse, Failure> {
        let after = CONVERSATIONS.parse(&request.page_token)?;
        let (filter, earlier) = match request.which {
            None => (RowFilter::Inbox, None),
            Some(Which::Filter(filter)) => (row_filter(filter)?, None),
            Some(Which::ChangedAfter(token)) => {
                let earlier = CHANGES.parse(&token)?.ok_or_else(invalid_page_token)?;
                (
                    RowFilter::ChangedAfter(InboxSeq(earlier.inbox_head)),
                    Some(earlier),
                )
            }
        };
        // A node of an older release cannot decode these.
        if matches!(
            filter,
            RowFilter::Threads | RowFilter::WithoutThreads | RowFilter::Mentions
        ) {
            self.gateway.router.require(ClusterVersion::V2)?;
        }

        let query = query::ConversationList {
            user: self.user.clone(),
            filter,
            after,
            limit: page_entries(request.page_size, PAGE_ENTRIES_DEFAULT),
            now: now(),
            // `rows` fills these in for its second scan.
            summaries: Default::default(),
        };
        // The generation changes when a recovery may have lost data. `rewind_inbox` needs the one
        // from before the rows were read. If it has changed since, the rows and the previews may be
        // of different histories, and `rewind_inbox` removes nothing.
        let history_generation = self.gateway.history_generation();
        let (mut list, mut token) = self.rows(query.clone(), earlier.as_ref()).await?;
        let mut previews = self.previews(&list.rows).await?;

        // After a recovery, rows can name messages that their conversations have lost. If the inbox
        // is corrected for that, the page is read again.
        let position = |row: &ListedRow| {
            (
                row.conversation.clone(),
                Seq(row.state.last_seq.max(row.state.read_seq)),
            )
        };
        let positions: Vec<_> = list.rows.iter().map(position).collect();

        // `version` is the last entry of the inbox when the rows were read.
        let as_of = (list.version, history_generation.as_str());
        if self.rewind_inbox(&positions, as_of, &previews).await? {
            (list, token) = self.rows(query, earlier.as_ref()).await?;
            previews = self.previews(&list.rows).await?;
        }
        // The inbox ends before the client's token, so the changes after that token are unknown.
        if let Some(earlier) = earlier.filter(|earlier| earlier.inbox_head > token.inbox_head) {
            return Err(Failure::cursor_beyond_head(
                earlier.inbox_head,
                token.inbox_head,
            ));
        }

        let conversations = self.complete_rows(&list.rows, previews).await?;
        // A page may end early because of its size in bytes, but always keeps its first row.
        let more = list.more || conversations.len() < list.rows.len();
        let last = list.rows[..conversations.len()].last().filter(|_| more);
        Ok(v1::ListConversationsResponse {
            conversations,
            next_page_token: CONVERSATIONS.after(last.map(ListedRow::cursor).as_ref()),
            unread_total: list.unread_total,
            // Unlike `unread_total`, this follows each conversation's notification level.
            badge: list.badge,
            change_token: CHANGES.after(Some(&token)),
            inbox_head: token.inbox_head,
            history_generation,
        })
    }

    /// Reads a page of the caller's rows, with the state of large groups from their own shards.
    async fn rows(
        &self,
        mut query: query::ConversationList,
        earlier: Option<&ChangeToken>,
    ) -> Result<(ConversationListAnswer, ChangeToken), Failure> {
        // The first scan names the large groups. If there are any, a second scan uses their
        // summaries, which can change the order and the counts of the rows.
        let first = self.scan_rows(query.clone()).await?;
        let refs = read_positions(&first.large_groups)?;
        let mut summaries = self.summaries(&refs).await?;
        for (group, summary) in &mut summaries {
            // The earlier token has the end of each large group. A group with another end has
            // changed.
            summary.has_news = earlier
                .is_some_and(|earlier| !earlier.contains(group.as_str(), summary.last_seq.0));
        }
        // The summaries belong to the read positions of the first answer. So does the token.
        // With the second answer's version, the next call would miss changes between the scans that
        // the summaries lack.
        let ends = summaries
            .iter()
            .map(|(group, summary)| (group.as_str(), summary.last_seq.0));
        let token = ChangeToken::new(first.version, ends);
        if summaries.is_empty() {
            return Ok((first, token));
        }
        query.summaries = summaries;
        Ok((self.scan_rows(query).await?, token))
    }

    /// Runs the query, and adds the price of its scan to the call.
    async fn scan_rows(
        &self,
        query: query::ConversationList,
    ) -> Result<ConversationListAnswer, Failure> {
        let answer = self.query(query).await?;
        work::add(work::price(ROW_PRICE, answer.rows_scanned));
        Ok(answer)
    }

    /// Reads the previews of as many rows as fit into a page.
    async fn previews(&self, rows: &[ListedRow]) -> Result<ResolvedMessages, Failure> {
        let refs = rows.iter().map(|row| {
            let through = row.active_seq.unwrap_or(Seq(row.state.last_seq));
            (row.conversation.clone(), through)
        });
        self.resolver().previews(&refs.collect::<Vec<_>>()).await
    }

    /// Adds names, previews and profiles to the rows that have previews.
    async fn complete_rows(
        &self,
        rows: &[ListedRow],
        mut resolved: ResolvedMessages,
    ) -> Result<Vec<v1::ConversationSummary>, Failure> {
        // `resolved` has an item for each row, in order, until the page is full in bytes.
        let shown = &rows[..resolved.messages.len()];
        let others: Vec<_> = shown
            .iter()
            .map(|row| other_user(&row.conversation, &self.user))
            .collect();
        let senders = resolved
            .messages
            .iter()
            .flatten()
            .map(|message| message.sender_id.as_str());
        let groups = resolved.conversations.values();
        let inviters = groups.map(|group| group.inviter_id.as_str());
        let users = others.iter().flatten().map(UserId::as_str);
        let users = users.chain(senders).chain(inviters);
        let profiles = self.profiles(users.collect()).await?;

        let rows = shown.iter().zip(others).zip(resolved.messages);
        let summaries = rows.map(|((row, other), last_message)| {
            let about = resolved
                .conversations
                .remove(row.conversation.as_str())
                .unwrap_or_default();
            v1::ConversationSummary {
                conversation_id: row.conversation.as_str().to_owned(),
                kind: about.kind,
                inviter: profiles.get(&about.inviter_id).cloned(),
                name: about.name,
                avatar_url: about.avatar_url,
                root: about.root,
                join_rule: about.join_rule,
                attributes: about.attributes.into_iter().collect(),
                other_user: other.and_then(|user| profiles.get(user.as_str()).cloned()),
                last_sender: last_message
                    .as_ref()
                    .and_then(|message| profiles.get(&message.sender_id).cloned()),
                last_message,
                active_at_ms: row.last_at.0,
                state: Some(row.state.clone()),
            }
        });
        Ok(summaries.collect())
    }
}

/// The user after whom a row of the caller is named: the other user of a direct conversation, the
/// author of posts, or the customer of a support conversation. A thread has that of its parent.
fn other_user(id: &ConversationId, caller: &UserId) -> Option<UserId> {
    let id = id.parent_or_self();
    match id.direct_pair() {
        Some((first, second)) => Some(if first == *caller { second } else { first }),
        None => id.author().or_else(|| Some(id.support_pair()?.1)),
    }
}

fn row_filter(filter: i32) -> Result<RowFilter, Failure> {
    match v1::ConversationFilter::try_from(filter) {
        Ok(v1::ConversationFilter::Unspecified) => Ok(RowFilter::Inbox),
        Ok(v1::ConversationFilter::Archived) => Ok(RowFilter::Archived),
        Ok(v1::ConversationFilter::All) => Ok(RowFilter::All),
        Ok(v1::ConversationFilter::Invitations) => Ok(RowFilter::Invitations),
        Ok(v1::ConversationFilter::Threads) => Ok(RowFilter::Threads),
        Ok(v1::ConversationFilter::WithoutThreads) => Ok(RowFilter::WithoutThreads),
        Ok(v1::ConversationFilter::Mentions) => Ok(RowFilter::Mentions),
        Err(_) => {
            let message = format!("unknown conversation filter {filter}");
            Err(Failure::new(Reason::InvalidFilter, message))
        }
    }
}
