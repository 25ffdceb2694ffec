//! `ReadMessages` and `DeleteMessages`: moderators read and delete in any conversation.
//!
//! The deletion of a sender's messages has no state: its page token is the position of the scan,
//! and each step can be repeated. So it continues through any node.
//!
//! The scan visits lists of conversations. First come those of each slot that have changed since
//! the given day, and in which the sender can write without a row. A row is a user's entry in the
//! conversation list. Then come the sender's rows. A deletion in one conversation visits that one,
//! and then its threads.
//!
//! The two kinds of lists exist because no index has all messages of a sender. A *step* of the scan
//! is one page of a list, or one page of the sender's messages and reactions in a conversation. A
//! slot is one of the 4,096 hash ranges of ids; a shard holds consecutive slots.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{
    PAGE_ENTRIES_DEFAULT, PAGE_ENTRIES_MAX, QUERIES_CONCURRENT_MAX, text, time,
};
use carillon_api::pages::page_entries;
use carillon_core::command::ModerateMessage;
use carillon_core::ids::parent_of;
use carillon_core::read::PageStart;
use carillon_core::text::Text;
use carillon_core::{ConversationId, SLOTS, Seq, Slot, SlotRange, TimestampMs, UserId};
use carillon_proto::v1;
use carillon_proto::v1::read_messages_request::Start;
use carillon_routing::query;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use crate::backend::Call;
use crate::unary::page_token::{DELETION, DeletionPosition, READ_BACKWARD, READ_FORWARD};

/// Maximum size of the reason of a call, in bytes.
const REASON_BYTES_MAX: usize = 256;
/// A deletion begins steps only during the call's time divided by this, so that the last step can
/// end.
const STEPS_TIME_PART: u32 = 4;
/// Maximum time during which a deletion begins steps, so that the caller sees progress.
const STEPS_TIME_MAX: Duration = Duration::from_secs(2);

fn invalid(message: &str) -> Failure {
    Failure::new(Reason::InvalidRequest, message)
}

fn parse_reason(reason: String) -> Result<Text<REASON_BYTES_MAX>, Failure> {
    text("reason_bytes_max", reason)
}

impl Call {
    pub(super) async fn read_messages(
        &self,
        request: v1::ReadMessagesRequest,
    ) -> Result<v1::ReadMessagesResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        if parse_reason(request.reason)?.as_str().trim().is_empty() {
            return Err(invalid(
                "the request's field reason is empty; say why you read these messages",
            ));
        }

        let is_forward = matches!(request.start, Some(Start::AfterSeq(_)));
        let token = if is_forward {
            READ_FORWARD
        } else {
            READ_BACKWARD
        };

        // A page token overrides the request's start. Only `after_seq` pages forward.
        let start = match (token.parse(&request.page_token)?, request.start) {
            (Some(seq), _) if is_forward => PageStart::After(Seq(seq)),
            (Some(seq), _) | (None, Some(Start::BeforeSeq(seq))) => PageStart::Before(Seq(seq)),
            (None, Some(Start::AfterSeq(seq))) => PageStart::After(Seq(seq)),
            (None, Some(Start::AroundSeq(seq))) => PageStart::Around(Seq(seq)),
            (None, None) => PageStart::Before(Seq(u64::MAX)),
        };

        let query = query::ModeratedMessages {
            conversation,
            start,
            limit: page_entries(request.page_size, PAGE_ENTRIES_DEFAULT),
        };
        let page = self.gateway.query(query, self.deadline).await?;
        Ok(v1::ReadMessagesResponse {
            next_page_token: token.after(page.next.as_ref()),
            messages: page.items,
        })
    }

    pub(super) async fn delete_messages(
        &self,
        request: v1::DeleteMessagesRequest,
    ) -> Result<v1::DeleteMessagesResponse, Failure> {
        // Only the audit log needs the reason. Here its size is checked.
        parse_reason(request.reason)?;
        let conversation = match request.conversation_id.as_str() {
            "" => None,
            id => Some(ConversationId::copied(id)?),
        };
        let since = time("since_ms", request.since_ms)?;
        let position = DELETION.parse(&request.page_token)?;
        let (sender, seqs) = (request.sender_id, request.seqs);
        match (conversation, since) {
            // The first form names single messages. It ends in one call, so it takes no page token.
            (Some(conversation), None) if sender.is_empty() && position.is_none() => {
                self.delete_seqs(&conversation, seqs).await
            }
            (only, Some(since)) if !sender.is_empty() && seqs.is_empty() => {
                let deletion = SenderDeletion::new(self, UserId::copied(&sender)?, since, only);
                deletion.run(position).await
            }
            _ => Err(invalid(
                "the request names no messages, or mixes two forms; give either conversation_id and seqs, or sender_id and since_ms",
            )),
        }
    }

    async fn delete_seqs(
        &self,
        conversation: &ConversationId,
        mut seqs: Vec<u64>,
    ) -> Result<v1::DeleteMessagesResponse, Failure> {
        Failure::check_list("seqs", seqs.len(), "seqs_max", PAGE_ENTRIES_MAX as usize)?;
        seqs.sort_unstable();
        seqs.dedup();
        let requested = seqs.len();
        let not_found_seqs = self.moderate_messages(conversation, seqs, None).await?;
        Ok(v1::DeleteMessagesResponse {
            deleted_messages: (requested - not_found_seqs.len()) as u32,
            not_found_seqs,
            ..Default::default()
        })
    }

    /// Deletes messages, or a user's reactions to them. Returns the seqs at which no message is.
    async fn moderate_messages(
        &self,
        conversation: &ConversationId,
        seqs: Vec<u64>,
        reactor: Option<&UserId>,
    ) -> Result<Vec<u64>, Failure> {
        let commands = seqs.into_iter().map(|seq| async move {
            let command = ModerateMessage {
                conversation: conversation.clone(),
                seq: Seq(seq),
                reactor: reactor.cloned(),
            };
            match self.gateway.execute(&command, self.deadline).await {
                Ok(()) => Ok(None),
                Err(failure) if failure.reason == Reason::MessageNotFound => Ok(Some(seq)),
                Err(failure) => Err(failure),
            }
        });
        let results = futures_util::stream::iter(commands).buffered(QUERIES_CONCURRENT_MAX);
        let not_found: Vec<Option<u64>> = results.try_collect().await?;
        Ok(not_found.into_iter().flatten().collect())
    }
}

/// The part of one call in the deletion of a sender's messages.
struct SenderDeletion<'a> {
    call: &'a Call,
    sender: UserId,
    since: TimestampMs,
    /// The conversation to which the deletion is limited, with its threads.
    only: Option<ConversationId>,
    /// No step begins after this time, except the first.
    pause_at: Instant,
    response: v1::DeleteMessagesResponse,
}

impl<'a> SenderDeletion<'a> {
    fn new(
        call: &'a Call,
        sender: UserId,
        since: TimestampMs,
        only: Option<ConversationId>,
    ) -> Self {
        let now = Instant::now();
        let steps_time = call.deadline.saturating_duration_since(now) / STEPS_TIME_PART;
        Self {
            call,
            sender,
            since,
            only,
            pause_at: now + steps_time.min(STEPS_TIME_MAX),
            response: v1::DeleteMessagesResponse::default(),
        }
    }

    /// Deletes from `position` on.
    async fn run(
        mut self,
        position: Option<DeletionPosition>,
    ) -> Result<v1::DeleteMessagesResponse, Failure> {
        let next = match self.only.clone() {
            Some(conversation) => {
                let mut position =
                    // Here any list but `THREADS`, such as 0, stands for the conversation itself.
                    position.unwrap_or_else(|| DeletionPosition::begin(0, conversation.clone()));
                let query = query::ModeratedMessages {
                    conversation: conversation.clone(),
                    start: PageStart::Before(Seq(1)),
                    limit: 1,
                };
                // This page is empty. It only fails if the conversation does not exist.
                self.call.gateway.query(query, self.call.deadline).await?;

                // First the conversation itself, unless an earlier call has completed it. Then its
                // threads.
                let mut paused = None;
                if position.list != DeletionPosition::THREADS {
                    position.conversation = Some(conversation);
                    paused = self.delete_in_conversation(position).await?;
                    position = DeletionPosition {
                        list: DeletionPosition::THREADS,
                        ..Default::default()
                    };
                }
                match paused {
                    Some(_) => paused,
                    None => self.delete_in_lists(position).await?,
                }
            }
            None => self.delete_in_lists(position.unwrap_or_default()).await?,
        };
        self.response.next_page_token = DELETION.after(next.as_ref());
        Ok(self.response)
    }

    /// Completes the conversation of `position`, and continues with the following ones. Returns the
    /// position at which the time is up; `None` at the end.
    async fn delete_in_lists(
        &mut self,
        mut position: DeletionPosition,
    ) -> Result<Option<DeletionPosition>, Failure> {
        if let Some(paused) = self.delete_in_conversation(position.clone()).await? {
            return Ok(Some(paused));
        }
        loop {
            let (ids, next) = self.conversations_after(&position).await?;
            for id in ids {
                let begin = DeletionPosition::begin(position.list, id);
                if let Some(paused) = self.delete_in_conversation(begin).await? {
                    return Ok(Some(paused));
                }
            }
            match next {
                Some(next) if Instant::now() < self.pause_at => position = next,
                next => return Ok(next),
            }
        }
    }

    /// The next page of conversations, and the position after it; `None` at the end.
    async fn conversations_after(
        &self,
        position: &DeletionPosition,
    ) -> Result<(Vec<ConversationId>, Option<DeletionPosition>), Failure> {
        let (gateway, deadline) = (&self.call.gateway, self.call.deadline);
        let user = self.sender.clone();
        let after = position.conversation.clone();

        // `position.list` is the slot from which to list, or `ROWS`. `next_list` follows the last
        // page of this list; `None` ends the scan. `ROWS` equals `SLOTS`, so it follows the last
        // slot without a special case. `THREADS` has the same value, and `only` tells them apart.
        let (page, next_list) = if let Some(only) = &self.only {
            // Threads are in the slot of their parent.
            let query = query::ConversationsWithoutRow {
                slots: only.slot().into(),
                user,
                since: self.since,
                after: after.filter(|id| id.slot() == only.slot()),
            };
            let mut page = gateway.query(query, deadline).await?;
            page.items.retain(|id| id != only);
            (page, None)
        } else if position.list == DeletionPosition::ROWS {
            let query = query::ConversationsWithRow { user, after };
            (gateway.query(query, deadline).await?, None)
        } else {
            // One query covers the following slots, as far as they belong to the same shard.
            let first = after
                .as_ref()
                .map_or(Slot(position.list), ConversationId::slot);
            let shard = gateway.router.shard_of(first);
            let mut end = first.0 + 1;
            while end < SLOTS && gateway.router.shard_of(Slot(end)) == shard {
                end += 1;
            }
            let last = Slot(end - 1);
            let query = query::ConversationsWithoutRow {
                slots: SlotRange { first, last },
                user,
                since: self.since,
                after,
            };
            (gateway.query(query, deadline).await?, Some(end))
        };

        // The scan stays in this list until its last page.
        let list = if page.next.is_some() {
            Some(position.list)
        } else {
            next_list
        };
        let next = list.map(|list| DeletionPosition {
            list,
            conversation: page.next,
            ..Default::default()
        });
        Ok((page.items, next))
    }

    /// Deletes the sender's reactions to messages, except to those in lost segments. Each message
    /// has its own call of `moderate_messages`, because that function ends at its first failure.
    async fn delete_reactions(
        &mut self,
        conversation: &ConversationId,
        seqs: Vec<u64>,
    ) -> Result<(), Failure> {
        for part in seqs.chunks(QUERIES_CONCURRENT_MAX) {
            let mut deletions = Vec::with_capacity(part.len());
            for seq in part {
                let reactor = Some(&self.sender);
                deletions.push(
                    self.call
                        .moderate_messages(conversation, vec![*seq], reactor),
                );
            }
            let results = join_all(deletions).await;
            for result in results {
                match result {
                    Ok(_) => self.response.deleted_reactions += 1,
                    Err(failure) if failure.reason == Reason::SegmentLost => {
                        self.response.incomplete = true;
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
        Ok(())
    }

    /// Deletes in the conversation of a position. Returns the position at which the time is up;
    /// `None` if the conversation is complete before.
    async fn delete_in_conversation(
        &mut self,
        mut position: DeletionPosition,
    ) -> Result<Option<DeletionPosition>, Failure> {
        // The position comes from the caller's token, and the list of threads may have other
        // conversations of the slot. Neither may widen a deletion that is limited to `only`.
        let is_covered = |id: &ConversationId| {
            let only = self.only.as_ref();
            only.is_none_or(|only| id == only || parent_of(id.as_str()) == only.as_str())
        };
        let Some(conversation) = position.conversation.clone().filter(is_covered) else {
            return Ok(None);
        };
        let call = self.call;

        // Both scans go from new to old, each before its `seq`. The value 0 means that it has
        // ended.
        while position.messages_before > 0 || position.reactions_before > 0 {
            let query = query::SentSince {
                conversation: conversation.clone(),
                user: self.sender.clone(),
                since: self.since,
                messages_before: position.messages_before,
                reactions_before: position.reactions_before,
            };
            let page = call.gateway.query(query, call.deadline).await?;

            // Old messages are in segments of an object store. A lost segment cannot be scanned, so
            // the response says that the deletion is incomplete.
            self.response.incomplete |= page.ranges_lost > 0;

            // `seqs` has only messages that still have content, so a repeated step counts none
            // twice.
            self.response.deleted_messages += page.seqs.len() as u32;
            self.delete_reactions(&conversation, page.reacted_seqs)
                .await?;
            // A message that is not found was trimmed meanwhile.
            call.moderate_messages(&conversation, page.seqs, None)
                .await?;
            position.messages_before = page.messages_before;
            position.reactions_before = page.reactions_before;
            if Instant::now() >= self.pause_at {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }
}
