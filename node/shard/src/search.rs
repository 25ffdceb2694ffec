//! Searches the messages of a shard for a user. The node's index finds the messages; the shard's
//! state decides what the user may see.
//!
//! Has no state.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use carillon_core::read::{self, HiddenMessages, Membership};
use carillon_core::{CommandError, ConversationId, Slot, UserId};
use carillon_proto::internal::{
    MessageRef, MessagesByRefQuery, SearchAnswer, SearchHit, SearchQuery, SearchRank,
};
use carillon_proto::v1;
use carillon_search_index::{Hit, Order, Page, Scope, SearchError};

use crate::{READ_INDEX_TIMEOUT, Replica};
use carillon_routing::operation::AttemptError;
use carillon_routing::query::{Answer, AnswerKind, Query, QueryError};
use carillon_search::{parse_query, text_of};

/// Maximum length of a snippet, in characters.
const SNIPPET_CHARACTERS_MAX: usize = 160;

fn failed(error: impl std::fmt::Display) -> AttemptError {
    AttemptError::Failed(format!("cannot search: {error}"))
}

impl Replica {
    /// Searches messages of the requested conversations that the user may see.
    pub(super) async fn search(&self, request: &SearchQuery) -> Result<Answer, AttemptError> {
        let Some(search) = self.services.search.clone() else {
            let off = SearchAnswer {
                is_off: true,
                ..SearchAnswer::default()
            };
            return Ok(Answer::of(AnswerKind::Search(off)));
        };
        if !search.is_open() {
            return Err(AttemptError::Retry(None));
        }
        let confirmed = tokio::time::timeout(READ_INDEX_TIMEOUT, self.group.read_index()).await;
        if !matches!(confirmed, Ok(Ok(()))) || self.persisted_merge().is_some() {
            return Err(AttemptError::Retry(None));
        }
        let ids = request.conversation_ids.iter();
        let ids: Result<Vec<_>, _> = ids.map(|id| ConversationId::copied(id)).collect();
        let ids = ids.map_err(failed)?;
        let slots = self.reader.slots();
        if !ids.iter().all(|id| slots.contains(id.slot())) {
            return Err(AttemptError::Moved);
        }
        let is_whole_shard = request.user_id.is_empty() && ids.is_empty();
        let searched: BTreeSet<Slot> = ids.iter().map(|id| id.slot()).collect();
        let is_searched =
            |slot: Slot| searched.contains(&slot) || is_whole_shard && slots.contains(slot);
        let has_gap = search.slots_with_gaps().into_iter().any(is_searched)
            || search.lacks_general_part(is_searched);
        let scope = match request.user_id.as_str() {
            "" if ids.is_empty() => {
                let ends = [request.first_slot, request.last_slot].map(u16::try_from);
                let [Ok(first), Ok(last)] = ends else {
                    return Err(failed("invalid slots"));
                };
                if !slots.contains(Slot(first)) || !slots.contains(Slot(last)) {
                    return Err(AttemptError::Moved);
                }
                Ok(Scope::slots(first..=last))
            }
            "" => Ok(Scope::conversations(ids.iter().map(|id| (id.as_str(), 0)))),
            user => self.visible_scope(user, ids, request.is_one).await?,
        };
        let scope = match scope {
            Ok(scope) => scope,
            Err(rejection) => return Ok(Answer::rejected(rejection)),
        };
        let parsed = parse_query(request).map_err(failed)?;
        let parsed = parsed.with_word_forms(search.languages());
        if let Some(unindexed_attribute) = search.unindexed_attribute(&parsed, is_searched) {
            return Ok(Answer::of(AnswerKind::Search(SearchAnswer {
                unindexed_attribute,
                ..SearchAnswer::default()
            })));
        }
        let page = Page {
            order: match request.order() {
                v1::SearchOrder::Unspecified | v1::SearchOrder::Newest => Order::Newest,
                v1::SearchOrder::Relevance => Order::Relevant,
                v1::SearchOrder::AttributeAscending => Order::Ascending,
                v1::SearchOrder::AttributeDescending => Order::Descending,
            },
            limit: request.limit as usize,
            after: (!request.after.is_empty()).then(|| request.after.clone()),
            conversations: request.conversations as usize,
            ..Page::default()
        };
        let place = search.place(&request.user_id).await;
        let place = place.map_err(|full| AttemptError::Overloaded {
            limit: "searches_waiting_max",
            max: full.max as u64,
        })?;
        let result = match search.search(place, parsed.clone(), scope, page).await {
            Ok(result) => result,
            Err(SearchError::Cursor) => return Ok(Answer::rejected(CommandError::MessageNotFound)),
            Err(error) => return Err(failed(error)),
        };
        let last = result.hits.last().filter(|_| result.next.is_some());
        let last = last.map(search_rank);
        let messages = self
            .messages_of_hits(&request.user_id, &result.hits)
            .await?;
        let messages = match messages {
            Ok(messages) => messages,
            // The cold tier does not answer.
            Err(rejection) => return Ok(Answer::rejected(rejection)),
        };
        let hits = result.hits.iter().filter_map(|hit| {
            let message = messages.get(&(hit.conversation.as_str(), hit.seq))?;
            let content = message.content()?;
            if !parsed.is_in_order(hit.value, &content.attributes) {
                return None;
            }
            let shown = parsed.highlight(&text_of(content), SNIPPET_CHARACTERS_MAX);
            let ranges = shown.ranges.iter().map(|range| v1::TextRange {
                start: range.start as u32,
                end: range.end as u32,
            });
            Some(SearchHit {
                rank: Some(search_rank(hit)),
                hit: Some(v1::SearchHit {
                    message: Some(message.clone()),
                    snippet: shown.text.clone(),
                    ranges: ranges.collect(),
                    page_token: hit.after.clone(),
                }),
            })
        });
        let conversations = result.conversations.iter();
        Ok(Answer::of(AnswerKind::Search(SearchAnswer {
            hits: hits.collect(),
            last,
            total: result.total,
            conversations: conversations
                .map(|(id, hits)| v1::ConversationHits {
                    conversation_id: id.clone(),
                    hits: *hits,
                })
                .collect(),
            is_incomplete: has_gap || !result.is_complete,
            ..SearchAnswer::default()
        })))
    }

    /// The part of each conversation that the user may see. The user is or was a member of them.
    async fn visible_scope(
        &self,
        user: &str,
        ids: Vec<ConversationId>,
        is_one: bool,
    ) -> Result<Result<Scope, CommandError>, AttemptError> {
        let user = UserId::copied(user).map_err(failed)?;
        let reader = self.reader.clone();
        let visible = move || {
            let mut visible = Vec::new();
            for id in ids {
                let member = match crate::query::membership(&reader, &id, &user) {
                    Membership::Member(member) => member,
                    // The user may have left some of their earlier conversations.
                    _ if !is_one => continue,
                    Membership::NotAMember => return Err(CommandError::NotAMember),
                    Membership::NoConversation => return Err(CommandError::ConversationNotFound),
                };
                let begins = HiddenMessages::of(&reader, &id, &user).begins();
                let from = read::visible_from(&reader, &id, &member).max(begins);
                visible.push((id, from.previous()));
            }
            let visible = visible.iter().map(|(id, through)| (id.as_str(), through.0));
            Ok(Scope::conversations(visible).for_reader(user.as_str()))
        };
        tokio::task::spawn_blocking(visible).await.map_err(failed)
    }

    /// The found messages as the user sees them now, by position. Leaves out deleted ones.
    async fn messages_of_hits<'a>(
        &self,
        user: &str,
        hits: &'a [Hit],
    ) -> Result<Result<HashMap<(&'a str, u64), v1::Message>, CommandError>, AttemptError> {
        let refs = hits.iter().map(|hit| MessageRef {
            conversation_id: hit.conversation.clone(),
            seq: hit.seq,
        });
        let query = Query::MessagesByRef(MessagesByRefQuery {
            user_id: user.to_owned(),
            for_backend: user.is_empty(),
            previews: false,
            refs: refs.collect(),
        });
        let answer = match self.tiered_answer(&Arc::new(query)).await?.result {
            Ok(AnswerKind::MessagesByRef(answer)) => answer,
            Err(QueryError::Rejected(rejection)) => return Ok(Err(rejection)),
            _ => return Err(failed("the index has an invalid id")),
        };
        let found = hits.iter().zip(answer.messages);
        let found = found.filter(|(hit, message)| message.seq == hit.seq);
        Ok(Ok(found
            .map(|(hit, message)| ((hit.conversation.as_str(), hit.seq), message))
            .collect()))
    }
}

fn search_rank(hit: &Hit) -> SearchRank {
    SearchRank {
        key: hit.key.clone().into(),
        after: hit.after.clone(),
    }
}
