//! Answers queries: `execute(reader, query) -> Answer`, without own I/O. The caller ensures that
//! the state is fresh enough. Commands may be applied between two reads of a query. Its answer then
//! matches the state before them, or after some of them.
//!
//! Each row of `queries!` in `carillon-routing` has an implementation of [`Answerable`] here.

mod annotations;
mod cold;
mod consent;
mod contacts;
mod counting;
mod dead_letters;
mod devices;
mod feed;
mod large;
mod messages;
mod messages_by_sender;
mod search_names;
mod subscribe;
mod support;
mod timers;
mod users;
mod viewer;

use std::collections::{HashMap, HashSet};

use carillon_base::pages::Page;
use carillon_core::read::{self, Membership, RowCursor, RowFilter, RowsQuery};
use carillon_core::records::{InboxEntry, MemberRecord, MessageRecord};
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, DeviceId, InboxSeq, Seq, TimestampMs, UserId};
use carillon_proto::{internal, v1};
use carillon_routing::query::{Answer, AnswerKind, ClientRead, Query, QueryError, TypedQuery};
use carillon_routing::with_query;

use crate::conversation_list_cache::ConversationListCache;
use crate::query::counting::CountingView;
use crate::query::viewer::Viewer;
use carillon_base::convert::{self, contact, conversation, conversation_state, support};

/// Maximum size of the drafts on a page of a conversation list, in bytes. Messages use the rest of
/// the page.
const DRAFTS_BYTES_MAX: usize = 256 << 10;

/// A query that a shard answers from its state.
trait Answerable: TypedQuery {
    /// Checks that the query's user may read the data, and reads it.
    fn answer(&self, _reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Err(QueryError::Malformed)
    }
}

// These queries need more than the state. `execute` answers the first with its cache, and the shard's
// leader answers the others.
impl Answerable for internal::ConversationListQuery {}
impl Answerable for internal::OffloadQuery {}
impl Answerable for internal::RehydrateQuery {}
impl Answerable for internal::RewriteSegmentsQuery {}
impl Answerable for internal::SearchQuery {}

/// Answers a query. For a subscription, it only returns the state of the topics. The shard's leader
/// registers the node before it calls this function.
///
/// # Panics
/// When a record of the state is damaged.
pub fn execute(reader: &impl ReadView, lists: &ConversationListCache, query: &Query) -> Answer {
    let reader = CountingView::new(reader);
    let result = match query {
        Query::ConversationList(query) => {
            conversation_list(&reader, lists, query).map(AnswerKind::ConversationList)
        }
        query => with_query!(query, query => answer_to(&reader, query)),
    };
    Answer {
        result,
        records_read: reader.records_read(),
    }
}

fn answer_to<Q: Answerable>(reader: &impl ReadView, query: &Q) -> Result<AnswerKind, QueryError> {
    query.answer(reader).map(Q::answer_kind)
}

/// Whether the answer lacks some of the messages that the query references.
pub fn lacks_messages(query: &Query, answer: &Answer) -> bool {
    let (Query::MessagesByRef(query), Ok(AnswerKind::MessagesByRef(answer))) =
        (query, &answer.result)
    else {
        return false;
    };
    if query.previews {
        return query.refs.iter().any(|reference| {
            let mut found = answer.conversations.iter();
            !found.any(|one| {
                one.conversation_id == reference.conversation_id && one.last_seq >= reference.seq
            })
        });
    }
    let mut found = query.refs.iter().zip(&answer.messages);
    found.any(|(reference, message)| reference.seq > 0 && message.seq == 0)
}

/// Maximum number of a user's conversations that are searched.
const ROW_IDS_MAX: usize = 20_000;

impl Answerable for internal::ConversationIdsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let ids = read::row_ids(reader, &user, ROW_IDS_MAX).into_iter();
        Ok(internal::ConversationIdsAnswer {
            conversation_ids: ids.map(|id| id.as_str().to_owned()).collect(),
        })
    }
}

/// Returns the caller's membership, or the error if the caller may not see the conversation.
fn member(
    reader: &impl ReadView,
    conversation: &ConversationId,
    user: &str,
) -> Result<MemberRecord, QueryError> {
    match read::membership(reader, conversation, &UserId::copied(user)?) {
        Membership::Member(member) => Ok(member),
        Membership::NotAMember => Err(CommandError::NotAMember.into()),
        Membership::NoConversation => Err(CommandError::ConversationNotFound.into()),
    }
}

impl Answerable for ClientRead<v1::ListEditsRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.request.conversation_id)?;
        let seq = Seq(self.request.seq);
        visible_message(reader, &conversation, &self.user_id, seq)?;
        let former = read::edit_records(reader, &conversation, seq).into_iter();
        Ok(v1::ListEditsResponse {
            edits: former
                .map(|former| convert::edit(&conversation, seq, former))
                .collect(),
        })
    }
}

/// Returns a message if the user is a member who may see it. System messages are not found.
fn visible_message(
    reader: &impl ReadView,
    conversation: &ConversationId,
    user: &str,
    seq: Seq,
) -> Result<MessageRecord, QueryError> {
    let member = member(reader, conversation, user)?;
    let user = UserId::copied(user)?;
    let mut hidden = read::HiddenMessages::of(reader, conversation, &user);
    let is_visible =
        seq >= read::visible_from(reader, conversation, &member) && !hidden.contains(seq);
    let message = read::message(reader, conversation, seq).filter(|_| is_visible);
    let message = message.filter(|message| message.countable && message.is_seen_by(&user));
    Ok(message.ok_or(CommandError::MessageNotFound)?)
}

/// Whether a user is now a member who may see the entry.
fn can_see(reader: &impl ReadView, conversation: &ConversationId, user: &str, seq: Seq) -> bool {
    member(reader, conversation, user)
        .is_ok_and(|member| seq >= read::visible_from(reader, conversation, &member))
}

impl Answerable for internal::MessagesByRefQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = internal::MessagesByRefAnswer::default();
        let user = UserId::copied(&self.user_id).ok();
        if let Some(user) = user.as_ref().filter(|_| self.previews) {
            return messages::previews(reader, user, &self.refs);
        }
        let (mut viewers, mut added) = (HashMap::new(), HashSet::new());
        for reference in &self.refs {
            let id = ConversationId::copied(&reference.conversation_id)?;
            let seq = Seq(reference.seq);
            let found = (seq > Seq(0)).then(|| read::message(reader, &id, seq));
            let found = found.flatten();
            if found.is_none() {
                answer.ends.push(messages::end_of(reader, &id));
            }
            let message_id = found.as_ref().map(|record| record.message_id.0);
            answer.message_ids.push(message_id.unwrap_or_default());
            let message = found.map(|record| match &user {
                Some(user) => {
                    let viewer = viewers.entry(reference.conversation_id.as_str());
                    let viewer = viewer.or_insert_with(|| Viewer::new(reader, &id, user));
                    let may_see =
                        |seq| self.for_backend || can_see(reader, &id, &self.user_id, seq);
                    viewer.delivered_message(seq, record, may_see)
                }
                // The reader is the application backend, not a user.
                None => convert::annotated_message(reader, &id, seq, record),
            });
            answer.messages.push(message.unwrap_or_default());
            if added.insert(reference.conversation_id.as_str())
                && let Some(shown) = read::conversation(reader, &id).map(messages::listed)
            {
                let is_outsider = user.is_some()
                    && !self.for_backend
                    && member(reader, &id, &self.user_id).is_err();
                answer.conversations.push(match is_outsider {
                    true => messages::for_outsider(shown),
                    false => shown,
                });
            }
        }
        Ok(answer)
    }
}

impl Answerable for internal::InboxQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let page = read::inbox_page(
            reader,
            &user,
            InboxSeq(self.after_inbox_seq),
            self.limit as usize,
        );
        let reference = |conversation: &ConversationId, seq: Seq| internal::MessageRef {
            conversation_id: conversation.as_str().to_owned(),
            seq: seq.0,
        };
        let entries = page.entries.into_iter().map(|(inbox_seq, entry)| {
            let mut shown = internal::InboxRef {
                inbox_seq: inbox_seq.0,
                ..Default::default()
            };
            match &entry {
                InboxEntry::Message(record) => {
                    shown.message = Some(reference(&record.conversation, record.seq));
                }
                InboxEntry::Hidden(conversation, seq) => {
                    shown.message = Some(reference(conversation, *seq));
                }
                InboxEntry::ConversationState(conversation) => {
                    let state = read::row_state(reader, &user, conversation).unwrap_or_default();
                    shown.state = Some(Box::new(conversation_state(conversation, &state)));
                }
                InboxEntry::Contact(other) => {
                    let record = read::contact(reader, &user, other);
                    shown.contact = Some(Box::new(contact(other, &record)));
                }
            }
            shown
        });
        Ok(internal::InboxAnswer {
            entries: entries.collect(),
            inbox_head: page.head.0,
            expired_through: page.expired_through.0,
        })
    }
}

fn conversation_list(
    reader: &impl ReadView,
    lists: &ConversationListCache,
    query: &internal::ConversationListQuery,
) -> Result<internal::ConversationListAnswer, QueryError> {
    let user = UserId::copied(&query.user_id)?;
    let after = match query.after_last_at_ms {
        Some(last_at_ms) => Some(RowCursor {
            pinned: query.after_pinned,
            last_at: TimestampMs(last_at_ms),
            conversation: ConversationId::copied(&query.after_conversation_id)?,
        }),
        None => None,
    };
    let filter = match (query.changed_after, query.filter()) {
        (Some(version), _) => RowFilter::ChangedAfter(InboxSeq(version)),
        (None, v1::ConversationFilter::Unspecified) => RowFilter::Inbox,
        (None, v1::ConversationFilter::Archived) => RowFilter::Archived,
        (None, v1::ConversationFilter::All) => RowFilter::All,
        (None, v1::ConversationFilter::Invitations) => RowFilter::Invitations,
    };
    let summaries = large::from_wire(&query.large_group_summaries)?;
    let rows_query = RowsQuery {
        filter,
        after: after.as_ref(),
        limit: query.page_size as usize,
        bytes_max: DRAFTS_BYTES_MAX,
        now: TimestampMs(query.now_ms),
        large_group_summaries: &summaries,
    };
    let (page, rows_scanned) = lists.with_rows(reader, &user, |rows| {
        (read::page_of(reader, &user, rows, &rows_query), rows.len())
    });
    let rows = page
        .rows
        .iter()
        .map(|(conversation, state)| internal::ConversationRow {
            conversation_id: conversation.as_str().to_owned(),

            last_at_ms: state.row.last_at.0,
            state: Some(conversation_state(conversation, state)),
        });
    Ok(internal::ConversationListAnswer {
        rows: rows.collect(),
        more: page.next.is_some(),
        unread_total: page.unread_total,
        badge: page.badge,
        version: page.version.0,
        large_groups: match summaries.is_empty() {
            true => large::of_user(reader, &user),
            false => Vec::new(),
        },
        rows_scanned: rows_scanned as u64,
    })
}

impl Answerable for internal::ConversationQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let id = ConversationId::copied(&self.conversation_id)?;
        let (mut inviter_id, mut invite_code) = (String::new(), None);
        if !self.user_id.is_empty() {
            let membership = member(reader, &id, &self.user_id);
            if self.with_invitations
                && let Some(invited) =
                    messages::for_invitee(reader, &id, &UserId::copied(&self.user_id)?)
            {
                // A user who is invited to moderate a room sees all of it, as every visitor does.
                if membership.is_err() {
                    return Ok(invited);
                }
                inviter_id = invited.inviter_id;
            }
            membership?;
            if self.with_invitations {
                let may_add = |_: &_| consent::check_may_add(reader, &id, &self.user_id).is_ok();
                invite_code = read::invite_code(reader, &id).filter(may_add);
            }
        }
        let summary = read::conversation(reader, &id).ok_or(CommandError::ConversationNotFound)?;
        Ok(v1::Conversation {
            support: read::support(reader, &id).map(|record| Box::new(support(&record))),
            inviter_id,
            invite_code: invite_code.unwrap_or_default().as_str().to_owned(),
            ..conversation(&summary)
        })
    }
}

impl Answerable for ClientRead<v1::ListMembersRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.request.conversation_id)?;
        member(reader, &conversation, &self.user_id)?;
        let Page { after, limit } = self.page()?;
        let page = read::members_page(reader, &conversation, after.as_ref(), limit);
        Ok(v1::ListMembersResponse {
            members: page
                .members
                .iter()
                .map(|(user, record)| convert::member(user, record))
                .collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}

impl Answerable for internal::CursorQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let device = DeviceId::copied(&self.device_id)?;
        Ok(internal::CursorAnswer {
            inbox_seq: read::cursor(reader, &user, &device).0,
        })
    }
}

#[cfg(test)]
mod tests;
