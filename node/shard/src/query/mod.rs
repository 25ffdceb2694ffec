//! Answers queries: `execute(reader, query) -> Answer`, without own I/O. The caller ensures that
//! the state is fresh enough. Commands may be applied between two reads of a query. Its answer then
//! matches the state before them, or after some of them.
//!
//! A rejected query returns `Answer.rejected`: an encoded core [`Reply::Rejected`]. A malformed
//! query (an invalid id, or a kind of a newer version) gets an empty answer. The requesting node
//! reports this as an internal error. Gateways never send malformed queries.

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

use carillon_core::read::{self, Membership, RowCursor, RowFilter, RowsQuery};
use carillon_core::records::{InboxEntry, MemberRecord, MessageRecord, Record as _};
use carillon_core::view::ReadView;
use carillon_core::{
    CommandError, ConversationId, DeviceId, InboxSeq, Reply, Seq, Slot, SlotRange, TimestampMs,
    UserId,
};
use carillon_proto::internal::{self, Answer, Query, answer, query};
use carillon_proto::v1;

use crate::conversation_list_cache::ConversationListCache;
use crate::query::counting::CountingView;
use crate::query::viewer::Viewer;
use carillon_base::convert::{self, contact, conversation, conversation_state, support};

/// Maximum size of the drafts on a page of a conversation list, in bytes. Messages use the rest of
/// the page.
const DRAFTS_BYTES_MAX: usize = 256 << 10;

/// Why a query has no answer of its kind.
enum QueryError {
    /// The query is rejected; the caller gets this error.
    Rejected(CommandError),
    /// The query is malformed. Gateways never send such queries.
    Malformed,
}

impl From<CommandError> for QueryError {
    fn from(error: CommandError) -> Self {
        QueryError::Rejected(error)
    }
}

impl From<carillon_core::ParseIdError> for QueryError {
    fn from(_: carillon_core::ParseIdError) -> Self {
        QueryError::Malformed
    }
}

/// Answers a query. For a subscription, it only returns the state of the topics. The shard's leader
/// registers the node before it calls this function.
///
/// # Panics
/// When a record of the state is damaged.
pub fn execute(reader: &impl ReadView, lists: &ConversationListCache, query: &Query) -> Answer {
    let reader = CountingView::new(reader);
    let kind = match answer_to(&reader, lists, query) {
        Ok(kind) => Some(kind),
        Err(QueryError::Rejected(error)) => {
            Some(answer::Kind::Rejected(Reply::Rejected(error).encoded()))
        }
        Err(QueryError::Malformed) => None,
    };
    Answer {
        kind,
        records_read: reader.records_read(),
    }
}

/// An answer that [`execute`] has not made. It reports no records.
pub(crate) fn answered(kind: answer::Kind) -> Answer {
    Answer {
        kind: Some(kind),
        records_read: 0,
    }
}

/// The same for a rejection.
pub(crate) fn rejected(rejection: CommandError) -> Answer {
    answered(answer::Kind::Rejected(Reply::Rejected(rejection).encoded()))
}

fn answer_to(
    reader: &impl ReadView,
    lists: &ConversationListCache,
    query: &Query,
) -> Result<answer::Kind, QueryError> {
    Ok(match query.kind.as_ref().ok_or(QueryError::Malformed)? {
        query::Kind::Messages(query) => answer::Kind::Messages(messages::page(reader, query)?),
        query::Kind::Changes(query) => answer::Kind::Changes(messages::changes(reader, query)?),
        query::Kind::Settings(query) => answer::Kind::Settings(users::settings(reader, query)?),
        query::Kind::Delivered(query) => answer::Kind::Delivered(users::delivered(reader, query)?),
        query::Kind::Consent(query) => answer::Kind::Consent(consent::consent(reader, query)?),
        query::Kind::Candidates(query) => {
            answer::Kind::Candidates(consent::candidates(reader, query)?)
        }
        query::Kind::Invitations(query) => {
            answer::Kind::Invitations(consent::invitations(reader, query)?)
        }
        query::Kind::Blockers(query) => answer::Kind::Blockers(consent::blockers(reader, query)?),
        query::Kind::MessagesByRef(query) => {
            answer::Kind::MessagesByRef(messages_by_ref(reader, query)?)
        }
        query::Kind::Inbox(query) => answer::Kind::Inbox(inbox(reader, query)?),
        query::Kind::ConversationList(query) => {
            answer::Kind::ConversationList(conversation_list(reader, lists, query)?)
        }
        query::Kind::Conversation(query) => {
            answer::Kind::Conversation(one_conversation(reader, query)?)
        }
        query::Kind::Members(query) => answer::Kind::Members(members(reader, query)?),
        query::Kind::Cursor(query) => answer::Kind::Cursor(cursor(reader, query)?),
        query::Kind::Subscribe(query) => {
            answer::Kind::Subscribe(subscribe::subscribe(reader, query)?)
        }
        query::Kind::Edits(query) => answer::Kind::Edits(edits(reader, query)?),
        query::Kind::Reactions(query) => {
            answer::Kind::Reactions(annotations::reactions(reader, query)?)
        }
        query::Kind::Pins(query) => answer::Kind::Pins(annotations::pins(reader, query)?),
        query::Kind::Receipts(query) => {
            answer::Kind::Receipts(annotations::receipts(reader, query)?)
        }
        query::Kind::LargeGroups(query) => {
            answer::Kind::LargeGroups(large::large_groups(reader, query)?)
        }
        query::Kind::LargeGroupSummaries(query) => {
            answer::Kind::LargeGroupSummaries(large::large_group_summaries(reader, query)?)
        }
        query::Kind::Devices(query) => answer::Kind::Devices(devices::devices(reader, query)?),
        query::Kind::Contacts(query) => answer::Kind::Contacts(contacts::contacts(reader, query)?),
        query::Kind::Users(query) => answer::Kind::Users(users::users(reader, query)?),
        query::Kind::JoinRequests(query) => {
            answer::Kind::JoinRequests(timers::join_requests(reader, query)?)
        }
        query::Kind::Scheduled(query) => answer::Kind::Scheduled(timers::scheduled(reader, query)?),
        query::Kind::Feed(query) => answer::Kind::Feed(feed::feed(reader, query)?),
        query::Kind::Support(query) => answer::Kind::Support(support::customers(reader, query)?),
        query::Kind::DeadLetters(query) => {
            answer::Kind::DeadLetters(dead_letters::list(reader, query)?)
        }
        query::Kind::ColdTier(query) => answer::Kind::ColdTier(cold::cold_tier(reader, query)?),
        // The shard's leader answers these queries itself.
        query::Kind::Rehydrate(_)
        | query::Kind::Offload(_)
        | query::Kind::RewriteSegments(_)
        | query::Kind::Search(_) => {
            return Err(QueryError::Malformed);
        }
        query::Kind::ConversationIds(query) => {
            answer::Kind::ConversationIds(row_ids(reader, query)?)
        }
        query::Kind::MessagesBySender(query) => {
            answer::Kind::MessagesBySender(messages_by_sender::query_messages(reader, query)?)
        }
        query::Kind::SearchNames(query) => {
            answer::Kind::SearchNames(search_names::search(reader, query)?)
        }
    })
}

/// Whether the answer lacks some of the messages that the query references.
pub fn lacks_messages(query: &Query, answer: &Answer) -> bool {
    let (Some(query::Kind::MessagesByRef(query)), Some(answer::Kind::MessagesByRef(answer))) =
        (&query.kind, &answer.kind)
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

/// Whether a shard with these slots has all data for a query.
pub fn is_within(query: &Query, slots: SlotRange) -> bool {
    let has = |id: &str| slots.contains(Slot::of(id.as_bytes()));
    // A query without its request gets an empty answer from every shard.
    let have = |refs: &[internal::MessageRef]| refs.iter().all(|one| has(&one.conversation_id));
    let id = match &query.kind {
        Some(query::Kind::MessagesByRef(query)) => return have(&query.refs),
        Some(query::Kind::LargeGroupSummaries(query)) => return have(&query.refs),
        Some(query::Kind::Subscribe(query)) => {
            let mut topics = query.topics.iter();
            return topics.all(|topic| has(&topic.id));
        }
        Some(query::Kind::Devices(query)) => {
            let mut users = query.user_ids.iter();
            return users.all(|user| has(user));
        }
        Some(query::Kind::Users(query)) => {
            let mut users = query.user_ids.iter();
            return users.all(|user| has(user));
        }
        Some(query::Kind::Consent(query)) => return query.user_ids.iter().all(|user| has(user)),
        Some(query::Kind::Candidates(query)) => Some(&query.conversation_id),
        Some(query::Kind::Invitations(query)) => query
            .request
            .as_ref()
            .map(|request| &request.conversation_id),
        Some(query::Kind::Blockers(query)) => Some(&query.user_id),
        Some(query::Kind::Feed(query)) => {
            let mut channels = query.conversation_ids.iter();
            return channels.all(|channel| has(channel));
        }
        Some(query::Kind::DeadLetters(query)) => {
            let mut ends = [query.first_slot, query.last_slot].into_iter();
            return ends
                .all(|slot| dead_letters::slot(slot).is_some_and(|slot| slots.contains(slot)));
        }
        Some(query::Kind::ColdTier(query)) => {
            let mut ends = [query.first_slot, query.last_slot].into_iter();
            return ends
                .all(|slot| dead_letters::slot(slot).is_some_and(|slot| slots.contains(slot)));
        }
        Some(query::Kind::RewriteSegments(query)) => {
            let mut ends = [query.first_slot, query.last_slot].into_iter();
            return ends
                .all(|slot| dead_letters::slot(slot).is_some_and(|slot| slots.contains(slot)));
        }
        // The shard's leader checks the slots of an application backend's search.
        Some(query::Kind::Search(query)) => {
            let mut conversations = query.conversation_ids.iter();
            return conversations.all(|conversation| has(conversation));
        }
        Some(query::Kind::MessagesBySender(query)) => {
            return dead_letters::slot(query.slot).is_some_and(|slot| slots.contains(slot));
        }
        Some(query::Kind::SearchNames(query)) => {
            return dead_letters::slot(query.slot).is_some_and(|slot| slots.contains(slot));
        }
        Some(query::Kind::ConversationIds(query)) => Some(&query.user_id),
        Some(query::Kind::Rehydrate(query)) => Some(&query.conversation_id),
        Some(query::Kind::Offload(query)) => Some(&query.conversation_id),
        Some(query::Kind::JoinRequests(query)) => query
            .request
            .as_ref()
            .map(|request| &request.conversation_id),
        Some(query::Kind::Scheduled(query)) => Some(&query.user_id),
        Some(query::Kind::Support(query)) => query.request.as_ref().map(|request| &request.team_id),
        Some(query::Kind::Messages(query)) => query
            .request
            .as_ref()
            .map(|request| &request.conversation_id),
        Some(query::Kind::Edits(query)) => query
            .request
            .as_ref()
            .map(|request| &request.conversation_id),
        Some(query::Kind::Reactions(query)) => query
            .request
            .as_ref()
            .map(|request| &request.conversation_id),
        Some(query::Kind::Pins(query)) => Some(&query.conversation_id),
        Some(query::Kind::Receipts(query)) => query
            .request
            .as_ref()
            .map(|request| &request.conversation_id),
        Some(query::Kind::Changes(query)) => Some(&query.conversation_id),
        Some(query::Kind::Settings(query)) => Some(&query.user_id),
        Some(query::Kind::Delivered(query)) => Some(&query.user_id),
        Some(query::Kind::Inbox(query)) => Some(&query.user_id),
        Some(query::Kind::ConversationList(query)) => Some(&query.user_id),
        Some(query::Kind::Conversation(query)) => Some(&query.conversation_id),
        Some(query::Kind::Members(query)) => Some(&query.conversation_id),
        Some(query::Kind::Cursor(query)) => Some(&query.user_id),
        Some(query::Kind::LargeGroups(query)) => Some(&query.user_id),
        Some(query::Kind::Contacts(query)) => Some(&query.user_id),
        None => None,
    };
    id.is_none_or(|id| has(id))
}

/// Maximum number of a user's conversations that are searched.
const ROW_IDS_MAX: usize = 20_000;

fn row_ids(
    reader: &impl ReadView,
    query: &internal::ConversationIdsQuery,
) -> Result<internal::ConversationIdsAnswer, QueryError> {
    let user = UserId::copied(&query.user_id)?;
    let ids = read::row_ids(reader, &user, ROW_IDS_MAX).into_iter();
    Ok(internal::ConversationIdsAnswer {
        conversation_ids: ids.map(|id| id.as_str().to_owned()).collect(),
    })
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

fn edits(
    reader: &impl ReadView,
    query: &internal::EditsQuery,
) -> Result<v1::ListEditsResponse, QueryError> {
    let request = query.request.as_ref().ok_or(QueryError::Malformed)?;
    let conversation = ConversationId::copied(&request.conversation_id)?;
    let seq = Seq(request.seq);
    visible_message(reader, &conversation, &query.user_id, seq)?;
    let former = read::edit_records(reader, &conversation, seq).into_iter();
    Ok(v1::ListEditsResponse {
        edits: former
            .map(|former| convert::edit(&conversation, seq, former))
            .collect(),
    })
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

fn messages_by_ref(
    reader: &impl ReadView,
    query: &internal::MessagesByRefQuery,
) -> Result<internal::MessagesByRefAnswer, QueryError> {
    let mut answer = internal::MessagesByRefAnswer::default();
    let user = UserId::copied(&query.user_id).ok();
    if let Some(user) = user.as_ref().filter(|_| query.previews) {
        return messages::previews(reader, user, &query.refs);
    }
    let (mut viewers, mut added) = (HashMap::new(), HashSet::new());
    for reference in &query.refs {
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
                let may_see = |seq| query.for_backend || can_see(reader, &id, &query.user_id, seq);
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
                && !query.for_backend
                && member(reader, &id, &query.user_id).is_err();
            answer.conversations.push(match is_outsider {
                true => messages::for_outsider(shown),
                false => shown,
            });
        }
    }
    Ok(answer)
}

fn inbox(
    reader: &impl ReadView,
    query: &internal::InboxQuery,
) -> Result<internal::InboxAnswer, QueryError> {
    let user = UserId::copied(&query.user_id)?;
    let page = read::inbox_page(
        reader,
        &user,
        InboxSeq(query.after_inbox_seq),
        query.limit as usize,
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

fn one_conversation(
    reader: &impl ReadView,
    query: &internal::ConversationQuery,
) -> Result<v1::Conversation, QueryError> {
    let id = ConversationId::copied(&query.conversation_id)?;
    let (mut inviter_id, mut invite_code) = (String::new(), None);
    if !query.user_id.is_empty() {
        let membership = member(reader, &id, &query.user_id);
        if query.with_invitations
            && let Some(invited) =
                messages::for_invitee(reader, &id, &UserId::copied(&query.user_id)?)
        {
            // A user who is invited to moderate a room sees all of it, as every visitor does.
            if membership.is_err() {
                return Ok(invited);
            }
            inviter_id = invited.inviter_id;
        }
        membership?;
        if query.with_invitations {
            let may_add = |_: &_| consent::check_may_add(reader, &id, &query.user_id).is_ok();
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

/// Lists members. The next page's token is the last user's id; the gateway wraps it for clients.
fn members(
    reader: &impl ReadView,
    query: &internal::MembersQuery,
) -> Result<v1::ListMembersResponse, QueryError> {
    let conversation = ConversationId::copied(&query.conversation_id)?;
    member(reader, &conversation, &query.user_id)?;
    let after = match query.after_user_id.as_str() {
        "" => None,
        id => Some(UserId::copied(id)?),
    };
    let page = read::members_page(
        reader,
        &conversation,
        after.as_ref(),
        query.page_size as usize,
    );
    Ok(v1::ListMembersResponse {
        members: page
            .members
            .iter()
            .map(|(user, record)| convert::member(user, record))
            .collect(),
        next_page_token: page
            .next
            .map(|user| user.as_str().to_owned())
            .unwrap_or_default(),
    })
}

fn cursor(
    reader: &impl ReadView,
    query: &internal::CursorQuery,
) -> Result<internal::CursorAnswer, QueryError> {
    let user = UserId::copied(&query.user_id)?;
    let device = DeviceId::copied(&query.device_id)?;
    Ok(internal::CursorAnswer {
        inbox_seq: read::cursor(reader, &user, &device).0,
    })
}

#[cfg(test)]
mod tests;
