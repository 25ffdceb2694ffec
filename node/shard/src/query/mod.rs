//! Answers queries: `execute(reader, query) -> Answer`, without own I/O. The caller ensures that
//! the state is fresh enough. Commands may be applied between two reads of a query. Its answer then
//! matches the state before them, or after some of them.
//!
//! Each row of `queries!` in `carillon-routing` has an implementation of [`Answerable`] here.
//! A feature's file has the same name as in the gateway.

mod annotations;
mod audit;
mod changes;
mod cold;
mod consent;
mod contacts;
mod conversation_list;
mod conversations;
mod dead_letters;
mod devices;
mod feed;
mod files;
mod filters;
mod followers;
mod inspection;
mod invitations;
mod join_requests;
mod large;
mod members;
mod messages;
mod messages_by_sender;
mod moderation;
mod name_index;
mod notifications;
mod push;
mod resolve;
mod schedule;
mod search_names;
mod settings;
mod subscribe;
mod support;
mod sync;
mod users;
mod viewer;

use carillon_clock::now;
use carillon_core::read::{self, Membership};
use carillon_core::records::{MemberRecord, MessageRecord};
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, Seq, UserId};
use carillon_routing::query::{self, Answer, AnswerKind, Query, QueryError, TypedQuery};
use carillon_routing::with_query;
use carillon_store::CountingView;

use crate::conversation_list_cache::ConversationListCache;
pub use crate::query::resolve::lacks_messages;

/// A query that a shard answers from its state.
trait Answerable: TypedQuery {
    /// Checks that the query's user may read the data, and reads it.
    fn answer(&self, _reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Err(QueryError::Malformed)
    }
}

// These queries need more than the state. `execute` answers the first with its cache, and the shard's
// leader answers the others.
impl Answerable for query::ConversationList {}
impl Answerable for query::Offload {}
impl Answerable for query::Rehydrate {}
impl Answerable for query::RewriteSegments {}
impl Answerable for query::Search {}

/// Answers a query. For a subscription, it only returns the state of the topics. The shard's leader
/// registers the node before it calls this function.
///
/// # Panics
/// When a record of the state is damaged.
pub fn execute(reader: &impl ReadView, lists: &ConversationListCache, query: &Query) -> Answer {
    let reader = CountingView::new(reader);
    let result = match query {
        Query::ConversationList(query) => Ok(AnswerKind::ConversationList(
            conversation_list::page(&reader, lists, query),
        )),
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

/// Whether a user may read a conversation now.
pub(crate) fn membership(
    reader: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> Membership {
    if conversation.is_posts() && read::hides_posts(reader, conversation, user, now()) {
        return Membership::NotAMember;
    }
    read::membership(reader, conversation, user)
}

/// Returns the caller's membership, or the error if the caller may not see the conversation.
fn member(
    reader: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> Result<MemberRecord, QueryError> {
    match membership(reader, conversation, user) {
        Membership::Member(member) => Ok(member),
        Membership::NotAMember => Err(CommandError::NotAMember.into()),
        Membership::NoConversation => Err(CommandError::ConversationNotFound.into()),
    }
}

/// Rejects a user who may not see who the members of the conversation are.
fn check_may_list_members(
    reader: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> Result<(), QueryError> {
    member(reader, conversation, user)?;
    if read::hides_members_from(reader, conversation, user) {
        return Err(CommandError::InsufficientRole.into());
    }
    Ok(())
}

/// Returns a message if the user is a member who may see it. System messages are not found.
fn visible_message(
    reader: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
    seq: Seq,
) -> Result<MessageRecord, QueryError> {
    let member = member(reader, conversation, user)?;
    let mut hidden = read::HiddenMessages::of(reader, conversation, user);
    let is_visible =
        seq >= read::visible_from(reader, conversation, &member) && !hidden.contains(seq);
    let message = read::message(reader, conversation, seq).filter(|_| is_visible);
    let message = message.filter(|message| message.countable && message.is_seen_by(user));
    Ok(message.ok_or(CommandError::MessageNotFound)?)
}

#[cfg(test)]
mod tests;
