//! Searches the messages of a shard for a user. The node's index finds the messages; the shard's
//! state decides what the user may see.
//!
//! A *scope* is the part of the index that a search covers: conversations, or *slots*, the hash
//! values of their ids. *Hidden* messages are those that the user has deleted for themselves.
//! *Posts* are an author's messages to followers, and a *tenant* is one customer of the app. Hits
//! are read from the state at the end, so a stale index shows no deleted or hidden text.
//!
//! Has no state.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use carillon_clock::now;
use carillon_core::read::Reader;
use carillon_core::tenants::Tenancy;
use carillon_core::{CommandError, ConversationId, Seq, Slot, UserId};
use carillon_proto::v1;
use carillon_search_index::{
    Hit, Order, Page, Query as IndexQuery, Scope, SearchError, SearchResults, Visible,
};
use carillon_store::{ShardReader, contain};

use crate::{READ_INDEX_TIMEOUT, Replica};
use carillon_routing::operation::AttemptError;
use carillon_routing::query::{
    self, Answer, AnswerKind, Query, QueryError, SearchAnswer, SearchRank, SearchScope,
    Subject as _,
};
use carillon_search::{parse_query, text_of};

/// Maximum length of a snippet, in characters.
const SNIPPET_CHARACTERS_MAX: usize = 160;
/// Maximum number of blocks of hidden messages that a search reads in one conversation.
const HIDDEN_BLOCKS_MAX: usize = 256;
/// Number of hidden messages after which a search reads no more. The index then finds further
/// hidden messages and includes them in its counts, but they are never returned as hits.
const HIDDEN_MESSAGES_MAX: usize = 10_000;

fn failed(error: impl std::fmt::Display) -> AttemptError {
    AttemptError::Failed(format!("cannot search: {error}"))
}

/// The user of one search.
struct Searcher {
    view: ShardReader,
    user: UserId,
    tenancy: Tenancy,
    /// The number of hidden messages that the search has read.
    hidden_count: AtomicUsize,
    /// A conversation is left out, because its records could not be read.
    has_failed: AtomicBool,
}

impl Searcher {
    /// The part of a conversation that the user may see.
    fn visible(&self, id: &ConversationId) -> Result<Visible, CommandError> {
        let timeline = Reader::new(&self.view, id, &self.user, now()).timeline()?;
        let mut hidden: Vec<u64> = Vec::new();
        if self.hidden_count.load(Ordering::Relaxed) < HIDDEN_MESSAGES_MAX {
            let seqs = timeline.hidden_seqs(HIDDEN_BLOCKS_MAX);
            hidden.extend(seqs.into_iter().map(|seq| seq.0));
            self.hidden_count.fetch_add(hidden.len(), Ordering::Relaxed);
        }
        let after = timeline.first_seq().previous().0;
        Ok(Visible { after, hidden })
    }

    /// Limits the threads and posts in a scope to what the user may see. The user has no list of all
    /// of them, so the index calls back for each conversation in which it finds a hit.
    fn restrict(self: Arc<Self>, scope: Scope) -> Scope {
        let scope = scope.for_reader(self.user.as_str());
        scope.checked_by(move |id| {
            let tenant = self.tenancy.tenant_of(self.user.as_str())?;
            let id = ConversationId::copied(id).ok();
            let id = id.filter(|id| tenant.has_conversation(id))?;
            let read = contain(|| self.visible(&id).ok());
            self.has_failed.fetch_or(read.is_err(), Ordering::Relaxed);
            read.ok().flatten()
        })
    }
}

impl Replica {
    /// Searches the messages that the user may see: in the requested conversations and their
    /// threads, or with `posts` in the posts of the user's tenant.
    pub(super) async fn search(
        &self,
        query: &query::Search,
        posts: Option<Tenancy>,
    ) -> Result<Answer, AttemptError> {
        let answer_of = |answer| match posts {
            Some(_) => Answer::of(AnswerKind::SearchPosts(answer)),
            None => Answer::of(AnswerKind::Search(answer)),
        };

        let Some(search) = self.services.search.clone() else {
            let off = SearchAnswer {
                is_off: true,
                ..SearchAnswer::default()
            };
            return Ok(answer_of(off));
        };
        // Opening the index may take a while after a crash, so the router retries.
        if !search.is_open() {
            return Err(AttemptError::Retry(None));
        }
        self.confirm_ownership(&query.scope).await?;

        // The answer says whether the index lacks messages of the searched slots.
        let searched: BTreeSet<Slot> = match &query.scope {
            SearchScope::Slots(slots) => slots.slots().collect(),
            SearchScope::Conversations(ids) => ids.iter().map(ConversationId::slot).collect(),
        };
        let is_searched = |slot: Slot| searched.contains(&slot);
        // The index may have missed messages, or may not have reached a slot. Or old messages may
        // still lack the word forms of a language, which is the *general part*.
        let has_gap = search.slots_with_gaps().into_iter().any(is_searched)
            || !search.has_indexed(&searched)
            || search.lacks_general_part(is_searched);

        let searcher = query.user.clone().map(|user| {
            Arc::new(Searcher {
                view: self.reader.clone(),
                user,
                // Only posts need the check of the tenant. Other searches name the user's own
                // conversations.
                tenancy: posts.unwrap_or_default(),
                hidden_count: AtomicUsize::new(0),
                has_failed: AtomicBool::new(false),
            })
        });
        let scope = match self.index_scope(query, searcher.clone(), posts).await? {
            Ok(scope) => scope,
            Err(rejection) => return Ok(Answer::rejected(rejection)),
        };

        let parsed = parse_query(&query.terms).map_err(failed)?;
        let parsed = parsed.with_word_forms(search.languages());
        // The query uses an attribute that old messages are not indexed by yet. The answer names
        // it, instead of an incomplete result.
        if let Some(unindexed_attribute) = search.unindexed_attribute(&parsed, is_searched) {
            return Ok(answer_of(SearchAnswer {
                unindexed_attribute,
                ..SearchAnswer::default()
            }));
        }

        // A place in the node's queue of searches, which limits each user. The application backend
        // has no user, and counts as the empty id.
        let place = search
            .place(query.user.as_ref().map_or("", UserId::as_str))
            .await;
        let place = place.map_err(|full| AttemptError::Overloaded {
            limit: "searches_waiting_max",
            max: full.max as u64,
        })?;
        let result = match search
            .search(place, parsed.clone(), scope, page_of(query))
            .await
        {
            Ok(result) => result,
            // The page token is invalid, or belongs to another search.
            Err(SearchError::Cursor) => return Ok(Answer::rejected(CommandError::MessageNotFound)),
            Err(error) => return Err(failed(error)),
        };

        // The index may be behind the state, so the messages themselves come from the state.
        let messages = self
            .messages_of_hits(query.user.clone(), &result.hits)
            .await?;
        let messages = match messages {
            Ok(messages) => messages,
            // The cold tier does not answer.
            Err(rejection) => return Ok(Answer::rejected(rejection)),
        };

        let has_failed = searcher.is_some_and(|one| one.has_failed.load(Ordering::Relaxed));
        let mut answer = found_answer(&parsed, &result, &messages);
        answer.is_incomplete |= has_gap || has_failed;
        Ok(answer_of(answer))
    }

    /// Checks with a majority that this replica leads, and that the shard has all slots of `scope`.
    /// A shard that is durably prepared for a merge does not answer. Its neighbour may absorb it at
    /// any time, without notifying this group.
    async fn confirm_ownership(&self, scope: &SearchScope) -> Result<(), AttemptError> {
        let confirmed = tokio::time::timeout(READ_INDEX_TIMEOUT, self.group.read_index()).await;
        if !matches!(confirmed, Ok(Ok(()))) || self.persisted_merge().is_some() {
            return Err(AttemptError::Retry(None));
        }
        if !scope.is_within(self.reader.slots()) {
            return Err(AttemptError::Moved);
        }
        Ok(())
    }

    /// The part of the index that a search covers. A query without a user has no `searcher`, and sees
    /// everything. The inner error is the rejection for the user.
    async fn index_scope(
        &self,
        query: &query::Search,
        searcher: Option<Arc<Searcher>>,
        posts: Option<Tenancy>,
    ) -> Result<Result<Scope, CommandError>, AttemptError> {
        let scope = match (&query.scope, searcher) {
            (SearchScope::Slots(slots), searcher) if posts.is_some() => {
                let all = Scope::posts(slots.first.0..=slots.last.0);
                Ok(match searcher {
                    Some(searcher) => searcher.restrict(all),
                    None => all,
                })
            }
            (SearchScope::Slots(slots), None) => Ok(Scope::slots(slots.first.0..=slots.last.0)),
            (SearchScope::Slots(_), Some(_)) => {
                return Err(failed("a user must name conversations"));
            }
            (SearchScope::Conversations(ids), None) => {
                // Each conversation is searched after seq 0, so completely.
                Ok(Scope::conversations(ids.iter().map(|id| (id.as_str(), 0))))
            }
            (SearchScope::Conversations(ids), Some(searcher)) => {
                let is_one = !query.terms.request.conversation_id.is_empty();
                self.visible_scope(searcher, ids.clone(), is_one).await?
            }
        };
        Ok(scope)
    }

    /// The part of each conversation that the user may see. The user is or was a member of them.
    /// With `is_one` the user has named the conversation, so a lack of access is an error.
    async fn visible_scope(
        &self,
        searcher: Arc<Searcher>,
        ids: Vec<ConversationId>,
        is_one: bool,
    ) -> Result<Result<Scope, CommandError>, AttemptError> {
        let visible = move || {
            let mut parts = Vec::new();
            for id in &ids {
                match searcher.visible(id) {
                    // The user may have left some of their earlier conversations.
                    Err(_) if !is_one => {}
                    part => parts.push((id.as_str(), part?)),
                }
            }
            let mut scope = Scope::conversations(parts.iter().map(|(id, part)| (*id, part.after)));
            for (id, part) in parts {
                if !part.hidden.is_empty() {
                    scope.hide(id, part.hidden);
                }
            }
            Ok(searcher.restrict(scope))
        };
        self.read_blocking(visible).await
    }

    /// The found messages as the user sees them now, by position. Leaves out deleted ones.
    async fn messages_of_hits<'a>(
        &self,
        user: Option<UserId>,
        hits: &'a [Hit],
    ) -> Result<Result<HashMap<(&'a str, u64), v1::Message>, CommandError>, AttemptError> {
        let mut refs = Vec::with_capacity(hits.len());
        for hit in hits {
            refs.push((
                ConversationId::copied(&hit.conversation).map_err(failed)?,
                Seq(hit.seq),
            ));
        }
        let query = Query::MessagesByRef(query::MessagesByRef {
            user,
            previews: false,
            refs,
        });
        let answer = match self.tiered_answer(&Arc::new(query)).await?.result {
            Ok(AnswerKind::MessagesByRef(answer)) => answer,
            Err(QueryError::Rejected(rejection)) => return Ok(Err(rejection)),
            _ => return Err(failed("the answer is of another kind")),
        };
        let found = hits.iter().zip(answer.messages);
        // The answer is in the order of `refs`. A missing message is empty there, and has the seq
        // 0.
        let found = found.filter(|(hit, message)| message.seq == hit.seq);
        Ok(Ok(found
            .map(|(hit, message)| ((hit.conversation.as_str(), hit.seq), message))
            .collect()))
    }
}

/// The order, the size and the start of the page that a query asks for.
fn page_of(query: &query::Search) -> Page {
    let request = &query.terms.request;
    Page {
        order: match request.order() {
            v1::SearchOrder::Unspecified | v1::SearchOrder::Newest => Order::Newest,
            v1::SearchOrder::Relevance => Order::Relevant,
            v1::SearchOrder::AttributeAscending => Order::Ascending,
            v1::SearchOrder::AttributeDescending => Order::Descending,
        },
        limit: query.limit,
        after: (!request.page_token.is_empty()).then(|| request.page_token.clone()),
        conversations: query.conversations_max,
        ..Page::default()
    }
}

/// Joins the hits of the index with their `messages`. Leaves out a hit whose message is missing, or
/// no longer has the value by which the index has sorted it.
fn found_answer(
    parsed: &IndexQuery,
    result: &SearchResults,
    messages: &HashMap<(&str, u64), v1::Message>,
) -> SearchAnswer {
    // The next page follows the index's last hit, even if that is left out below.
    let last = result.hits.last().filter(|_| result.next.is_some());
    let last = last.map(search_rank);
    // A message that the cold tier has lost comes as an unavailable one, without its text.
    let mut deletions = messages.values().filter_map(v1::Message::deletion);
    let has_lost = deletions.any(|one| one.reason() == v1::deletion::Reason::Unavailable);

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
        let found = v1::SearchHit {
            message: Some(message.clone()),
            snippet: shown.text.clone(),
            ranges: ranges.collect(),
            page_token: hit.after.clone(),
        };
        Some((search_rank(hit), found))
    });

    let conversations = result.conversations.iter();
    SearchAnswer {
        hits: hits.collect(),
        last,
        total: result.total,
        conversations: conversations
            .map(|(id, hits)| v1::ConversationHits {
                conversation_id: id.clone(),
                hits: *hits,
            })
            .collect(),
        is_incomplete: has_lost || !result.is_complete,
        ..SearchAnswer::default()
    }
}

fn search_rank(hit: &Hit) -> SearchRank {
    SearchRank {
        key: hit.key.clone().into(),
        after: hit.after.clone(),
    }
}
