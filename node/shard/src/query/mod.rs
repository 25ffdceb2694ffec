//! Answers queries: `execute(reader, query) -> Answer`, without own I/O. The caller ensures that
//! the state is fresh enough. Commands may be applied between two reads of a query. Its answer then
//! matches the state before them, or after some of them.
//!
//! The `Replica` of the shard's leader calls `execute`, and fetches old messages from the cold tier
//! for it. The answer has the number of records that were read, by which the gateway charges the
//! work to its caller.
//!
//! Each row of `queries!` in `carillon-routing` has an implementation of [`Answerable`] here.
//! A feature's file has the same name as in the gateway.

mod annotations;
mod audit;
mod bans;
mod changes;
mod cold;
mod consent;
mod contacts;
mod conversation_list;
mod conversations;
mod dead_letters;
mod devices;
mod erasure;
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
mod moderation;
mod name_index;
mod notifications;
mod partials;
mod push;
mod resolve;
mod schedule;
mod search_names;
mod settings;
mod shown;
mod subscribe;
mod support;
mod sync;
mod tenants;
mod users;

use carillon_core::CommandError;
use carillon_core::groups::permissions::Action;
use carillon_core::read::Reader;
use carillon_core::view::ReadView;
use carillon_routing::query::{self, Answer, AnswerKind, Query, QueryError, TypedQuery};
use carillon_routing::with_query;
use carillon_store::CountingView;

use crate::conversation_list_cache::ConversationListCache;
pub use crate::query::resolve::lacks_messages;

/// A query that a shard answers from its state.
trait Answerable: TypedQuery {
    /// Checks that the query's user may read the data, and reads it. The default rejects the query,
    /// because other code must have answered it before.
    fn answer(&self, _view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Err(QueryError::Malformed)
    }
}

// These queries need more than the state, so they keep the default. `execute` answers the first with
// its cache, and the shard's leader answers the others.
impl Answerable for query::CompactSegments {}
impl Answerable for query::ConversationList {}
impl Answerable for query::Offload {}
impl Answerable for query::Rehydrate {}
impl Answerable for query::RewriteSegments {}
impl Answerable for query::Search {}
impl Answerable for query::SearchPosts {}

/// Answers a query. For a subscription, it only returns the state of the topics. The shard's leader
/// registers the node before it calls this function.
///
/// # Panics
/// When a record of the state is damaged.
pub fn execute(view: &impl ReadView, lists: &ConversationListCache, query: &Query) -> Answer {
    let view = CountingView::new(view);
    let result = match query {
        Query::ConversationList(query) => {
            conversation_list::page(&view, lists, query).map(AnswerKind::ConversationList)
        }
        query => with_query!(query, query => answer_to(&view, query)),
    };
    Answer {
        result,
        records_read: view.records_read(),
    }
}

fn answer_to<Q: Answerable>(view: &impl ReadView, query: &Q) -> Result<AnswerKind, QueryError> {
    query.answer(view).map(Q::answer_kind)
}

/// Rejects a user who may not see who the members of the conversation are.
fn check_may_list_members(reader: &Reader<'_, impl ReadView>) -> Result<(), QueryError> {
    if !reader.access()?.allows(Action::ListMembers) {
        return Err(CommandError::InsufficientRole.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
