//! `Search`: full-text search in one or all conversations of the caller.
//!
//! Each shard returns the best hits of its conversations. The merged page ends where an incomplete
//! shard could have better hits. The next page starts after the last hit, in every shard.

use carillon_core::{ConversationId, Slot};
use carillon_proto::internal::{ConversationIdsQuery, SearchAnswer, SearchQuery, SearchRank};
use carillon_proto::v1;
use tokio::time::Instant;

use crate::Gateway;
use crate::admission::work::{self, CONVERSATION_PRICE};
use crate::unary::Call;
use carillon_base::clock::now;
use carillon_base::error::{Failure, Reason};
use carillon_base::pages::{invalid_page_token, page_entries};
use carillon_search::search_query;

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
        let base_query = self.gateway.search_query(&request)?;
        let is_one = !request.conversation_id.is_empty();
        let ids = if is_one {
            ConversationId::copied(&request.conversation_id)?;
            vec![request.conversation_id]
        } else {
            self.conversation_ids().await?
        };
        let query = |_, conversation_ids| SearchQuery {
            user_id: self.user_id(),
            is_one,
            conversation_ids,
            ..base_query.clone()
        };
        work::add_search_time();
        let slot_of = |id: &String| Slot::of(id.as_bytes());
        let response = self
            .gateway
            .search(&ids, slot_of, query, base_query.limit, self.deadline);
        response.await
    }

    /// The ids of all current and former conversations of the caller.
    pub(super) async fn conversation_ids(&self) -> Result<Vec<String>, Failure> {
        let query = ConversationIdsQuery {
            user_id: self.user_id(),
        };
        let answer = self.query(self.user.slot(), query).await?;
        work::add(work::price(
            CONVERSATION_PRICE,
            answer.conversation_ids.len(),
        ));
        Ok(answer.conversation_ids)
    }
}

impl Gateway {
    /// Builds the query that all shards get.
    pub(crate) fn search_query(&self, request: &v1::SearchRequest) -> Result<SearchQuery, Failure> {
        let query = search_query(request, &self.intake.attributes, now().0)?;
        if request.page_token.len() > TOKEN_BYTES_MAX {
            return Err(invalid_page_token());
        }
        Ok(SearchQuery {
            limit: page_entries(request.page_size, HITS_DEFAULT).min(HITS_MAX),
            after: request.page_token.clone(),
            conversations: CONVERSATIONS_MAX as u32,
            ..query
        })
    }

    /// Queries all shards that have some of `things`, each for its own.
    pub(crate) async fn search<T: Clone>(
        &self,
        things: &[T],
        slot_of: impl Fn(&T) -> Slot,
        query: impl Fn(Slot, Vec<T>) -> SearchQuery,
        limit: u32,
        deadline: Instant,
    ) -> Result<v1::SearchResponse, Failure> {
        let ask = |slot, things| {
            let query = query(slot, things);
            async move {
                let answer = self.query(slot, query, deadline).await;
                // The only message that the query names is that of the page token.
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
        let answers = self
            .router
            .ask_shards(things, slot_of, deadline, ask)
            .await?;
        let answers = answers.into_iter().map(|(_, answer)| answer);
        Ok(merge(answers.collect(), limit as usize))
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
fn merge(answers: Vec<SearchAnswer>, limit: usize) -> v1::SearchResponse {
    let mut merged = v1::SearchResponse::default();
    let (mut hits, mut end) = (Vec::new(), None::<SearchRank>);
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
    let mut hits: Vec<(SearchRank, v1::SearchHit)> = hits
        .into_iter()
        .filter_map(|hit| Some((hit.rank?, hit.hit?)))
        .collect();
    hits.sort_by(|(one, _), (other, _)| other.key.cmp(&one.key));
    if let Some(end) = &end {
        hits.retain(|(rank, _)| rank.key >= end.key);
    }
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
    use carillon_proto::internal::SearchHit;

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
        let hit = |at: &i64| SearchHit {
            rank: Some(rank_at(*at)),
            hit: Some(v1::SearchHit {
                snippet: at.to_string(),
                ..v1::SearchHit::default()
            }),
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
