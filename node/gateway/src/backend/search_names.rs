//! `SearchUsers`, `SearchGroups` and `SearchMessages`: search over all users and conversations, for
//! the application backend.
//!
//! The name index finds users by their words. For groups, and for the list of all users, slots are
//! read in order, several at a time, until the page is full or the time is up. The next page
//! continues there.
//!
//! A slot is one of the 4,096 hash values of ids, and each has its own users and groups. So results
//! come in the order of their slots, and a short or empty page does not mean the end.

use std::pin::pin;

use carillon_api::error::Failure;
use carillon_api::limits::{PAGE_BYTES_MAX, PAGE_ENTRIES_DEFAULT};
use carillon_api::pages::{PageRequest, invalid_page_token, page_entries};
use carillon_clock::now;
use carillon_core::names::NameQuery;
use carillon_core::slots::SLOTS;
use carillon_core::{ConversationId, Slot, SlotRange};
use carillon_ports::security::denied;
use carillon_proto::v1;
use carillon_routing::query::{self, NameIndex, NameSearch, SearchScope, TypedQuery};
use carillon_search::check_name_query;
use futures_util::{StreamExt as _, stream};
use prost::Message;
use tokio::time::{Duration, Instant, timeout_at};

use crate::backend::Call;
use crate::unary::page_token::ACCOUNTS;

/// Slots that are searched at the same time. More pass empty slots faster, but waste more answers
/// when the page is full.
const SLOTS_CONCURRENT_MAX: usize = 16;
/// Time before the caller's deadline at which an incomplete page is returned. The response
/// needs it to reach the caller; otherwise the progress of the scan would be lost.
const RESPONSE_MARGIN: Duration = Duration::from_secs(1);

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

            // The caller could alter a token, so its id must belong to its slot.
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

impl Call {
    pub(super) async fn search_users(
        &self,
        request: v1::SearchUsersRequest,
    ) -> Result<v1::SearchUsersResponse, Failure> {
        check_name_query(&request.query)?;

        // A query without words lists all users.
        if !NameQuery::new(&request.query).is_empty() {
            return self.search_accounts(request).await;
        }
        let query = |slot, page| query::UsersOfSlot {
            slot,
            page,
            now: now(),
        };
        let (users, next_page_token) = self
            .scan_slots(request.page_size, &request.page_token, query)
            .await?;
        Ok(v1::SearchUsersResponse {
            users,
            next_page_token,
        })
    }

    /// Finds users by the words of their names, in the name index.
    async fn search_accounts(
        &self,
        request: v1::SearchUsersRequest,
    ) -> Result<v1::SearchUsersResponse, Failure> {
        let after = ACCOUNTS.parse(&request.page_token)?.unwrap_or_default();
        let limit = page_entries(request.page_size, PAGE_ENTRIES_DEFAULT) as usize;
        let search = NameSearch {
            index: NameIndex::Accounts,
            query: request.query,
            // The backend searches, so no user's tenant limits the results.
            user: None,
            tenancy: self.gateway.limits.tenancy,
            // No lookup of the query as a user id.
            exact: None,
            now: now(),
            only_whole_names: false,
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
        self.caller
            .may_read_messages()
            .map_err(|why| denied(&why))?;
        check_name_query(&request.query)?;
        let query = |slot, page| query::GroupsOfSlot {
            slot,
            page,
            query: request.query.clone(),
        };
        let (groups, next_page_token) = self
            .scan_slots(request.page_size, &request.page_token, query)
            .await?;
        Ok(v1::SearchGroupsResponse {
            groups,
            next_page_token,
        })
    }

    /// Fills a page from one slot after the other. Also returns the token of the next page.
    async fn scan_slots<Q, K, T>(
        &self,
        page_size: u32,
        page_token: &str,
        query: impl Fn(Slot, PageRequest<K>) -> Q,
    ) -> Result<(Vec<T>, String), Failure>
    where
        Q: TypedQuery<Answer = Vec<(K, T)>>,
        K: std::str::FromStr + ToString,
        T: Message,
    {
        let limit = page_entries(page_size, PAGE_ENTRIES_DEFAULT) as usize;
        let from = SlotPosition::parse(page_token)?;
        let mut after = match from.after_id.as_str() {
            "" => None,
            id => Some(id.parse().map_err(|_| invalid_page_token())?),
        };

        // The position after the last item of the page.
        let mut next = from.clone();

        let slots = (from.slot..SLOTS).map(|slot| {
            // One more result tells whether the slot has a next page.
            let page = PageRequest {
                // Only the first slot continues after an id; the others begin at their start.
                after: after.take(),
                limit: limit + 1,
            };
            let query = query(Slot(slot), page);
            async move {
                let answer = self.gateway.query(query, self.deadline).await;
                answer.map(|answer| (slot, answer))
            }
        });
        let mut answers = pin!(stream::iter(slots).buffered(SLOTS_CONCURRENT_MAX));
        let pause_at = self.deadline.checked_sub(RESPONSE_MARGIN);
        let pause_at = pause_at.unwrap_or_else(Instant::now);

        let (mut page, mut bytes) = (Vec::new(), 0);
        loop {
            let answer = if next == from {
                // Without progress, wait for the error. With a token for the same position, the
                // caller would only repeat the request.
                answers.next().await
            } else {
                match timeout_at(pause_at, answers.next()).await {
                    Ok(answer) => answer,
                    Err(_) => return Ok((page, next.token())),
                }
            };
            let Some(answer) = answer else {
                return Ok((page, String::new()));
            };

            let (slot, answer) = answer?;
            for (id, item) in answer {
                bytes += item.encoded_len();
                let is_full = page.len() == limit || bytes > PAGE_BYTES_MAX as usize;
                if is_full && !page.is_empty() {
                    return Ok((page, next.token()));
                }
                let after_id = id.to_string();
                next = SlotPosition { slot, after_id };
                page.push(item);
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
        self.caller
            .may_read_messages()
            .map_err(|why| denied(&why))?;
        let terms = self.gateway.search_terms(&request)?;
        let scope = match request.conversation_id.as_str() {
            "" => SearchScope::Slots(SlotRange::ALL),
            id => SearchScope::Conversations(vec![ConversationId::copied(id)?]),
        };

        // `None` names no user, so the results are not limited to what a user may see.
        self.gateway.search(None, scope, terms, self.deadline).await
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
