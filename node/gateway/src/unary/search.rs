//! `Search`: full-text search in one or all conversations of the caller, or in posts.
//!
//! Each shard returns the best hits of its conversations. The merged page ends where an incomplete
//! shard could have better hits. The next page starts after the last hit, in every shard.
//!
//! A hit's *rank* has a key, and higher keys come first. For example, one shard returns 9 and 5,
//! and another returns 8 and 7 and has more. The page is 9, 8, 7, because the second shard may have
//! a 6.

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{PAGE_BYTES_MAX, SEARCHED_CONVERSATIONS_MAX};
use carillon_api::pages::{invalid_page_token, page_entries};
use carillon_clock::now;
use carillon_core::{ConversationId, SlotRange, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, SearchAnswer, SearchRank, SearchScope, SearchTerms};
use carillon_search::search_query;
use prost::Message as _;
use tokio::time::Instant;

use crate::Gateway;
use crate::admission::work::{self, CONVERSATION_PRICE};
use crate::unary::Call;

/// Default number of hits on a page.
const HITS_DEFAULT: u32 = 20;
/// Maximum number of hits on a page. Each hit's message is read.
const HITS_MAX: u32 = 100;
/// Maximum number of conversations that are listed with their number of hits.
const CONVERSATIONS_MAX: usize = 20;
/// Maximum size of a page token, in bytes.
const TOKEN_BYTES_MAX: usize = 1_024;

impl Call {
    pub(super) async fn search(
        self,
        request: v1::SearchRequest,
    ) -> Result<v1::SearchResponse, Failure> {
        let terms = self.gateway.search_terms(&request)?;
        // Posts of any author can match, so their search covers all slots, which means all shards.
        let scope = match request.conversation_id.as_str() {
            "" if request.posts => SearchScope::Slots(SlotRange::ALL),
            "" => SearchScope::Conversations(self.conversation_ids().await?),
            id => SearchScope::Conversations(vec![ConversationId::copied(id)?]),
        };
        // The caller's shard returns at most that many ids. With a full list, some conversations
        // may not be searched.
        let may_have_more = match &scope {
            SearchScope::Conversations(ids) => ids.len() >= SEARCHED_CONVERSATIONS_MAX,
            SearchScope::Slots(_) => false,
        };

        work::add_search_time();
        let mut response = self
            .gateway
            .search(Some(&self.user), scope, terms, self.deadline)
            .await?;
        response.incomplete |= may_have_more;

        // The originals of reposts make the hits larger, so fewer may fit into the page.
        let hits = &mut response.hits;
        let messages = Vec::from_iter(hits.iter_mut().filter_map(|hit| hit.message.as_mut()));
        let fitting = self.fill_originals(messages).await?;
        // Some hits do not fit. Each hit has the token of the page after it.
        if (1..hits.len()).contains(&fitting) {
            hits.truncate(fitting);
            let last = &hits[fitting - 1];
            response.next_page_token.clone_from(&last.page_token);
        }
        Ok(response)
    }

    /// The ids of all current and former conversations of the caller.
    pub(super) async fn conversation_ids(&self) -> Result<Vec<ConversationId>, Failure> {
        let user = self.user.clone();
        let ids = self.query(query::ConversationIds { user }).await?;
        work::add(work::price(CONVERSATION_PRICE, ids.len()));
        Ok(ids)
    }
}

impl Gateway {
    /// Checks a request, and returns what all shards get of it.
    pub(crate) fn search_terms(&self, request: &v1::SearchRequest) -> Result<SearchTerms, Failure> {
        let terms = search_query(request, &self.intake.attributes, now().0)?;
        if request.page_token.len() > TOKEN_BYTES_MAX {
            return Err(invalid_page_token());
        }
        Ok(terms)
    }

    /// Queries all shards that have a part of `scope`, each for its own.
    /// `user` is `None` for a search that is not limited to what one user may read.
    pub(crate) async fn search(
        &self,
        user: Option<&UserId>,
        scope: SearchScope,
        terms: SearchTerms,
        deadline: Instant,
    ) -> Result<v1::SearchResponse, Failure> {
        // The page size 0 means the default, so `merge` gets a limit of at least 1.
        let limit = page_entries(terms.request.page_size, HITS_DEFAULT).min(HITS_MAX) as usize;
        let ask = |scope| {
            let search = query::Search {
                user: user.cloned(),
                scope,
                terms: Box::new(terms.clone()),
                limit,
                conversations_max: CONVERSATIONS_MAX,
            };
            async move {
                let answer = if search.terms.request.posts {
                    let tenancy = self.limits.tenancy;
                    let query = query::SearchPosts { search, tenancy };
                    self.query(query, deadline).await
                } else {
                    self.query(search, deadline).await
                };

                // The only message that the query names is that of the page token. If it is
                // missing, the token is at fault.
                let answer = answer.map_err(|failure| match failure.reason {
                    Reason::MessageNotFound => invalid_page_token(),
                    _ => failure,
                });
                match answer? {
                    answer if answer.is_off => Err(Failure::new(
                        Reason::SearchNotConfigured,
                        "search is not configured: set the section [search] on all nodes",
                    )),
                    answer if answer.unindexed_attribute.is_empty() => Ok(answer),
                    answer => Err(not_indexed(&answer.unindexed_attribute)),
                }
            }
        };

        let answers = match scope {
            SearchScope::Slots(slots) => {
                let ask = |slots| ask(SearchScope::Slots(slots));
                self.router.ask_range(slots, deadline, ask).await?
            }
            SearchScope::Conversations(ids) => {
                let ask = |ids| ask(SearchScope::Conversations(ids));
                let answers = self
                    .router
                    .ask_shards(&ids, ConversationId::slot, deadline, ask)
                    .await?;
                answers.into_iter().map(|(_, answer)| answer).collect()
            }
        };
        Ok(merge(answers, limit))
    }
}

fn not_indexed(attribute: &str) -> Failure {
    let why = format!(
        "the attribute {attribute} is not indexed yet: a node still reads old messages, or does not \
         have the same declaration; try again later. `carillon admin status` shows the progress"
    );
    Failure::new(Reason::AttributeNotIndexed, why).with("attribute", attribute)
}

/// Merges the best hits of all shards.
/// `end` becomes the highest of the ranks at which shards have stopped. `limit` must be at least 1.
fn merge(answers: Vec<SearchAnswer>, limit: usize) -> v1::SearchResponse {
    let mut merged = v1::SearchResponse::default();
    let mut hits: Vec<(SearchRank, v1::SearchHit)> = Vec::new();

    // Below this rank, the hits of some shard may be missing.
    let mut end = None::<SearchRank>;
    for answer in answers {
        merged.total += answer.total;
        merged.incomplete |= answer.is_incomplete;
        merged.conversations.extend(answer.conversations);
        hits.extend(answer.hits);
        // A shard may have more hits after its last one.
        if let Some(last) = answer.last
            && end.as_ref().is_none_or(|end| end.key < last.key)
        {
            end = Some(last);
        }
    }

    let conversations = &mut merged.conversations;
    conversations.sort_by_key(|conversation| std::cmp::Reverse(conversation.hits));
    conversations.truncate(CONVERSATIONS_MAX);

    hits.sort_by(|(one, _), (other, _)| other.key.cmp(&one.key));
    if let Some(end) = &end {
        hits.retain(|(rank, _)| rank.key >= end.key);
    }

    // Lower the limit to the hits that fit into a page, but keep one so that the search advances.
    let mut bytes = 0;
    let full = hits.iter().position(|(_, hit)| {
        bytes += hit.encoded_len();
        bytes > PAGE_BYTES_MAX as usize
    });
    let limit = full.map_or(limit, |fitting| fitting.clamp(1, limit));

    // A full page continues after its last hit, if more can follow. A shorter one continues at
    // `end`, which may be past that hit, because shards leave out deleted messages.
    let next = match hits.get(limit - 1) {
        Some((last, _)) if hits.len() > limit || end.is_some() => Some(last),
        _ => end.as_ref(),
    };
    merged.next_page_token = next.map_or_else(String::new, |next| next.after.clone());
    merged.hits = hits.into_iter().take(limit).map(|(_, hit)| hit).collect();
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rank_at(at: i64) -> SearchRank {
        SearchRank {
            key: at.to_be_bytes().to_vec().into(),
            after: at.to_string(),
        }
    }

    /// A shard with hits at these times. It has searched up to `last`, and may have more hits after
    /// it.
    fn shard(times: &[i64], last: Option<i64>) -> SearchAnswer {
        let hit = |at: &i64| {
            let hit = v1::SearchHit {
                snippet: at.to_string(),
                ..v1::SearchHit::default()
            };
            (rank_at(*at), hit)
        };
        SearchAnswer {
            hits: times.iter().map(hit).collect(),
            last: last.map(rank_at),
            total: times.len() as u64,
            ..SearchAnswer::default()
        }
    }

    #[test]
    fn merged_hits_end_with_first_incomplete_shard_page() {
        let page = |answers, limit| {
            let merged = merge(answers, limit);
            let hits = merged.hits.iter().map(|hit| hit.snippet.clone());
            (hits.collect::<Vec<_>>().join(" "), merged.next_page_token)
        };
        let text = |hits: &str, next: &str| (hits.to_owned(), next.to_owned());
        let all = || vec![shard(&[9, 5], None), shard(&[8, 7], None)];
        assert_eq!(page(all(), 9), text("9 8 7 5", ""));
        assert_eq!(page(all(), 4), text("9 8 7 5", ""));
        assert_eq!(page(all(), 2), text("9 8", "8"));
        // The second shard may have hits between 7 and 5.
        let more = || vec![shard(&[9, 5], None), shard(&[8, 7], Some(7))];
        assert_eq!(page(more(), 9), text("9 8 7", "7"));
        assert_eq!(page(more(), 2), text("9 8", "8"));
        // The shard's hits were deleted meanwhile.
        assert_eq!(page(vec![shard(&[], Some(3))], 2), text("", "3"));
        assert_eq!(page(Vec::new(), 2), text("", ""));
    }
}
