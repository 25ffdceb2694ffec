//! `SearchUsers`, `SearchGroups` and `SearchMessages`: search over all users and conversations, for
//! the application backend.
//!
//! The name index finds users by their words. For groups, and for the list of all users, slots are
//! read in order, several at a time, until the page is full or the time is up. The next page
//! continues there.

use std::pin::pin;

use carillon_core::names::NameQuery;
use carillon_core::slots::SLOTS;
use carillon_core::{ConversationId, Slot, SlotRange};
use carillon_proto::internal::{self, SearchNamesAnswer, SearchNamesQuery, SearchQuery};
use carillon_proto::v1;
use futures_util::{StreamExt as _, stream};
use prost::Message;
use tokio::time::{Duration, Instant, timeout_at};

use crate::backend::Call;
use crate::unary::page_token::ACCOUNTS;
use carillon_base::clock::now;
use carillon_base::error::Failure;
use carillon_base::limits::{PAGE_BYTES_MAX, PAGE_ENTRIES_DEFAULT};
use carillon_base::pages::{invalid_page_token, page_entries};
use carillon_base::security::denied;
use carillon_search::check_name_query;

/// Slots that are searched at the same time.
const SLOTS_CONCURRENT_MAX: usize = 16;
/// Time before the caller's deadline at which an incomplete page is returned.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

/// The position where a page starts: a slot, and the id in it after which to continue, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SlotPosition {
    slot: u16,
    after_id: String,
}

impl SlotPosition {
    fn parse(token: &str) -> Result<Self, Failure> {
        let parts = match token {
            "" => Some(("0", "")),
            token => token.split_once(':'),
        };
        let position = parts.and_then(|(slot, after_id)| {
            let slot = slot.parse().ok().filter(|slot| *slot < SLOTS)?;
            let is_there = after_id.is_empty() || Slot::of(after_id.as_bytes()) == Slot(slot);
            is_there.then(|| Self {
                slot,
                after_id: after_id.to_owned(),
            })
        });
        position.ok_or_else(invalid_page_token)
    }

    fn token(&self) -> String {
        format!("{}:{}", self.slot, self.after_id)
    }
}

/// The parameters of a search for users or groups by name.
struct NameSearch {
    words: String,
    groups: bool,
    page_size: u32,
    page_token: String,
}

/// The results, and the token of the next page.
type Page<T> = (Vec<T>, String);

impl Call {
    pub(super) async fn search_users(
        &self,
        request: v1::SearchUsersRequest,
    ) -> Result<v1::SearchUsersResponse, Failure> {
        check_name_query(&request.query)?;
        if !NameQuery::new(&request.query).is_empty() {
            return self.search_accounts(request).await;
        }
        let search = NameSearch {
            words: String::new(),
            groups: false,
            page_size: request.page_size,
            page_token: request.page_token,
        };
        let id = |user: &v1::User| {
            let profile = user.profile.as_ref();
            profile.map_or_else(String::new, |profile| profile.user_id.clone())
        };
        let (users, next_page_token) = self.search_names(search, |answer| answer.users, id).await?;
        Ok(v1::SearchUsersResponse {
            users,
            next_page_token,
        })
    }

    async fn search_accounts(
        &self,
        request: v1::SearchUsersRequest,
    ) -> Result<v1::SearchUsersResponse, Failure> {
        let after = ACCOUNTS.parse(&request.page_token)?.unwrap_or_default();
        let limit = page_entries(request.page_size, PAGE_ENTRIES_DEFAULT) as usize;
        let search = internal::NameSearch {
            index: internal::NameIndex::Accounts.into(),
            query: request.query,
            now_ms: now().0,
            ..internal::NameSearch::default()
        };
        let (hits, next) = self
            .gateway
            .search_name_index(&search, after, limit, self.deadline)
            .await?;
        Ok(v1::SearchUsersResponse {
            users: hits.into_iter().filter_map(|hit| hit.user).collect(),
            next_page_token: ACCOUNTS.after(next.as_ref()),
        })
    }

    pub(super) async fn search_groups(
        &self,
        request: v1::SearchGroupsRequest,
    ) -> Result<v1::SearchGroupsResponse, Failure> {
        self.by.may_read_messages().map_err(|why| denied(&why))?;
        let search = NameSearch {
            words: request.query,
            groups: true,
            page_size: request.page_size,
            page_token: request.page_token,
        };
        let id = |group: &v1::Conversation| group.conversation_id.clone();
        let results = self.search_names(search, |answer| answer.conversations, id);
        let (groups, next_page_token) = results.await?;
        Ok(v1::SearchGroupsResponse {
            groups,
            next_page_token,
        })
    }

    async fn search_names<T: Message>(
        &self,
        search: NameSearch,
        items: impl Fn(SearchNamesAnswer) -> Vec<T>,
        id: impl Fn(&T) -> String,
    ) -> Result<Page<T>, Failure> {
        check_name_query(&search.words)?;
        let limit = page_entries(search.page_size, PAGE_ENTRIES_DEFAULT);
        let from = SlotPosition::parse(&search.page_token)?;
        let mut next = from.clone();
        let slots = (from.slot..SLOTS).map(|slot| {
            let query = SearchNamesQuery {
                query: search.words.clone(),
                groups: search.groups,
                slot: slot.into(),
                after_id: if slot == from.slot {
                    from.after_id.clone()
                } else {
                    String::new()
                },
                limit,
                now_ms: now().0,
            };
            async move {
                let answer = self.gateway.query(Slot(slot), query, self.deadline).await;
                answer.map(|answer| (slot, answer))
            }
        });
        let mut answers = pin!(stream::iter(slots).buffered(SLOTS_CONCURRENT_MAX));
        let ends = self.deadline.checked_sub(ANSWERS_WITHIN);
        let ends = ends.unwrap_or_else(Instant::now);
        let (mut page, mut bytes) = (Vec::new(), 0);
        loop {
            let answer = if next == from {
                // Without progress, wait for the error. With a token for the same position, the
                // caller would only repeat the request.
                answers.next().await
            } else {
                match timeout_at(ends, answers.next()).await {
                    Ok(answer) => answer,
                    Err(_) => return Ok((page, next.token())),
                }
            };
            let Some(answer) = answer else {
                return Ok((page, String::new()));
            };
            let (slot, answer) = answer?;
            let more = answer.more;
            for item in items(answer) {
                bytes += item.encoded_len();
                let is_full = page.len() == limit as usize || bytes > PAGE_BYTES_MAX as usize;
                if is_full && !page.is_empty() {
                    return Ok((page, next.token()));
                }
                let after_id = id(&item);
                next = SlotPosition { slot, after_id };
                page.push(item);
            }
            if more {
                return Ok((page, next.token()));
            }
            next = SlotPosition {
                slot: slot + 1,
                after_id: String::new(),
            };
            if next.slot == SLOTS {
                return Ok((page, String::new()));
            }
        }
    }

    pub(super) async fn search_messages(
        &self,
        request: v1::SearchRequest,
    ) -> Result<v1::SearchResponse, Failure> {
        self.by.may_read_messages().map_err(|why| denied(&why))?;
        let search = self.gateway.search_query(&request)?;
        let (limit, deadline) = (search.limit, self.deadline);
        if !request.conversation_id.is_empty() {
            let conversation = ConversationId::parse(request.conversation_id)?;
            let query = |_, ids: Vec<ConversationId>| SearchQuery {
                conversation_ids: ids.iter().map(|id| id.as_str().to_owned()).collect(),
                ..search.clone()
            };
            let ids = [conversation];
            let results = self
                .gateway
                .search(&ids, ConversationId::slot, query, limit, deadline);
            return results.await;
        }
        let query = |first: Slot, slots: Vec<Slot>| SearchQuery {
            first_slot: first.0.into(),
            last_slot: slots.last().unwrap_or(&first).0.into(),
            ..search.clone()
        };
        let slots: Vec<Slot> = SlotRange::ALL.slots().collect();
        let results = self
            .gateway
            .search(&slots, |slot| *slot, query, limit, deadline);
        results.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_token_names_slot_and_last_id() {
        let start = SlotPosition::parse("").ok();
        assert_eq!(
            start.map(|position| position.token()),
            Some("0:".to_owned())
        );
        let slot = Slot::of(b"al").0;
        let token = format!("{slot}:al");
        assert_eq!(
            SlotPosition::parse(&token)
                .map(|position| position.token())
                .ok(),
            Some(token)
        );
        let other = format!("{}:al", (slot + 1) % SLOTS);
        for wrong in ["7", "x:", "4096:", "-1:", &other] {
            assert!(SlotPosition::parse(wrong).is_err(), "{wrong}");
        }
    }
}
