//! `SearchProfiles`, `SearchPublicGroups` and `ListMembers`: the calls that use the name index.
//!
//! The *name index* has a key for each word of a name. It lies in the slots (hash ranges) of the
//! named users and groups, so a search costs a seek in each slot. The *exact* user is the one whose
//! id is the query. The index never returns that user, who is read separately and appears only
//! once.
//!
//! `ListMembers` with a query has two ways to search, and three kinds of page token:
//! - A large group uses the index. Its token is `MEMBERS_BY_NAME`, a position in the name index.
//! - Any other conversation is read in pages of members, which are filtered and ranked.
//!   `MEMBERS_BY_RANK` continues after a rank within such a page.
//! - The ordinary token of the member list starts the next such page.

use std::collections::HashMap;

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{PAGE_ENTRIES_DEFAULT, PAGE_ENTRIES_MAX};
use carillon_api::pages::page_entries;
use carillon_clock::now;
use carillon_core::names::NameQuery;
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, MembersByIdAnswer, NameIndex, NameSearch};
use carillon_search::check_name_query;

use crate::admission::work::{self, FOUND_PROFILE_PRICE};
use crate::name_index::{MemberPosition, RankedPosition};
use crate::unary::Call;
use crate::unary::page_token::{MEMBERS_BY_NAME, MEMBERS_BY_RANK, PROFILES, PUBLIC_GROUPS};

/// Default number of profiles or groups on a page.
const RESULTS_DEFAULT: u32 = 20;
/// Maximum number of profiles or groups on a page.
const RESULTS_MAX: u32 = 100;

/// Never 0, because `page_entries` turns 0 into the default. Callers subtract 1 from their limits.
fn results_per_page(page_size: u32) -> usize {
    page_entries(page_size, RESULTS_DEFAULT).min(RESULTS_MAX) as usize
}

impl Call {
    pub(super) async fn search_profiles(
        self,
        request: v1::SearchProfilesRequest,
    ) -> Result<v1::SearchProfilesResponse, Failure> {
        let by_default = self.gateway.limits.consent.searchable;
        let search = self.name_search(NameIndex::Profiles { by_default }, request.query)?;
        let after = PROFILES.parse(&request.page_token)?;
        if request.all && !by_default {
            let message = "this cluster lists no users, because they are not searchable by \
                           default; search by name, or set clients.searchable";
            return Err(Failure::new(Reason::NotAllowed, message));
        }
        // A query of single letters matches a large part of all names, so it finds only an exact
        // id, unless the caller may list all users anyway.
        let (profiles, next) = if request.all || NameQuery::new(&search.query).is_specific() {
            self.find_users(&search, after, results_per_page(request.page_size))
                .await?
        } else {
            (self.exact_user(&search).await?, None)
        };
        work::add(work::price(FOUND_PROFILE_PRICE, profiles.len()));
        Ok(v1::SearchProfilesResponse {
            profiles,
            next_page_token: PROFILES.after(next.as_ref()),
        })
    }

    pub(super) async fn search_public_groups(
        self,
        request: v1::SearchPublicGroupsRequest,
    ) -> Result<v1::SearchPublicGroupsResponse, Failure> {
        let search = self.name_search(NameIndex::PublicGroups, request.query)?;
        let after = PUBLIC_GROUPS.parse(&request.page_token)?;
        let limit = results_per_page(request.page_size);
        let (hits, next) = self
            .gateway
            .search_names_by_rank(&search, after, limit, self.deadline)
            .await?;
        Ok(v1::SearchPublicGroupsResponse {
            groups: hits.into_iter().filter_map(|hit| hit.group).collect(),
            next_page_token: PUBLIC_GROUPS.after(next.as_ref()),
        })
    }

    pub(super) async fn list_members(
        self,
        request: v1::ListMembersRequest,
    ) -> Result<v1::ListMembersResponse, Failure> {
        if request.query.is_empty() {
            return self.read(request).await;
        }
        let group = ConversationId::copied(&request.conversation_id)?;
        let search = self.name_search(NameIndex::Members(group.clone()), request.query.clone())?;
        let limit = page_entries(request.page_size, PAGE_ENTRIES_DEFAULT) as usize;

        // A search continues in the way in which it began, also if the group changes its size. An
        // empty token parses as `None`. An error means one of the other two kinds of token, or an
        // invalid one, which the shard rejects.
        let Ok(after) = MEMBERS_BY_NAME.parse(&request.page_token) else {
            return self.search_member_page(request, &search, limit).await;
        };
        // A lookup of no members only asks whether the index has the group. It also checks the
        // caller's permission, before the search costs anything.
        let is_indexed = self.members_by_id(&group, Vec::new()).await?.is_indexed;
        // A query without words, such as one of punctuation only, has no key to seek in the index.
        if after.is_none() && (!is_indexed || NameQuery::new(&search.query).is_empty()) {
            return self.search_member_page(request, &search, limit).await;
        }

        let (mut profiles, next) = self.find_users(&search, after, limit).await?;
        if next.is_none() {
            profiles.extend(self.nameless_members(&group, &search).await?);
        }

        // Only the group's shard knows who is a member now.
        // The query may be the id of a stranger, and the users' shards learn of a departure late.
        let ids = Vec::from_iter(
            profiles
                .iter()
                .flat_map(|profile| UserId::copied(&profile.user_id)),
        );
        let mut members = self.members_by_id(&group, ids).await?.members;
        // Only nameless members can exceed the limit. They follow the last page of the index, and
        // no token continues them, so those that do not fit are left out.
        members.truncate(limit);
        Ok(v1::ListMembersResponse {
            next_page_token: MEMBERS_BY_NAME.after(next.as_ref()),
            ..with_profiles(members, profiles)
        })
    }

    /// Returns the first members without a name whose id starts with the query. The name index
    /// lacks them, but a group's members are in the order of their ids.
    ///
    /// It reads only `RESULTS_DEFAULT` members. They begin after the exact user, whom `find_users`
    /// returns.
    async fn nameless_members(
        &self,
        group: &ConversationId,
        search: &NameSearch,
    ) -> Result<Vec<v1::Profile>, Failure> {
        let Some(start) = &search.exact else {
            return Ok(Vec::new());
        };
        let request = v1::ListMembersRequest {
            conversation_id: group.as_str().to_owned(),
            page_size: RESULTS_DEFAULT,
            page_token: query::ClientRead::<v1::ListMembersRequest>::TOKEN.after(Some(start)),
            query: String::new(),
        };
        let page = self.read(request).await?;
        let ids = Vec::from_iter(
            page.members
                .iter()
                .filter(|member| member.user_id.starts_with(start.as_str()))
                .flat_map(|member| UserId::copied(&member.user_id)),
        );
        let mut profiles = self.named_users(search, &ids).await?;
        profiles.retain(|profile| profile.name.is_empty());
        Ok(profiles)
    }

    /// Searches one page of a conversation's members. That is all of a small group, and costs less
    /// than a search in the index.
    async fn search_member_page(
        &self,
        request: v1::ListMembersRequest,
        search: &NameSearch,
        limit: usize,
    ) -> Result<v1::ListMembersResponse, Failure> {
        // Any other token is empty or one of the member list, and the shard checks it.
        let (last, members_token) = match MEMBERS_BY_RANK.parse(&request.page_token) {
            Ok(Some(position)) => (Some(position.last), position.members_token),
            _ => (None, request.page_token),
        };
        let request = v1::ListMembersRequest {
            conversation_id: request.conversation_id,
            page_size: PAGE_ENTRIES_MAX,
            page_token: members_token.clone(),
            query: String::new(),
        };
        let page = self.read(request).await?;
        let ids = Vec::from_iter(
            page.members
                .iter()
                .flat_map(|member| UserId::copied(&member.user_id)),
        );
        let profiles = self.named_users(search, &ids).await?;

        // The member whose id is the query comes first, and then the best matches of names.
        let query = NameQuery::new(&search.query);
        let place_of = |profile: &v1::Profile| {
            let is_exact = search
                .exact
                .as_ref()
                .is_some_and(|id| id.as_str() == profile.user_id);
            // Lower ranks are better. The id breaks ties, so a place is unique and can serve as a
            // token.
            let rank = if is_exact {
                0
            } else {
                1 + query.rank(&profile.name) as u8
            };
            (rank, profile.user_id.clone())
        };
        let found = with_profiles(page.members, profiles);
        let mut found = Vec::from_iter(found.members.into_iter().zip(found.profiles));
        found.retain(|(_, profile)| last.as_ref().is_none_or(|last| place_of(profile) > *last));
        found.sort_by_cached_key(|(_, profile)| place_of(profile));

        // Matches that do not fit are found again in the same page of members.
        let next_page_token = if found.len() > limit {
            found.truncate(limit);
            MEMBERS_BY_RANK.after(Some(&MemberPosition {
                last: place_of(&found[limit - 1].1),
                members_token,
            }))
        } else {
            page.next_page_token
        };
        let (members, profiles) = found.into_iter().unzip();
        Ok(v1::ListMembersResponse {
            members,
            next_page_token,
            profiles,
        })
    }

    /// Checks a query. It also names an exact user if it is an id of the caller's tenant, with or
    /// without `@`.
    fn name_search(&self, index: NameIndex, query: String) -> Result<NameSearch, Failure> {
        check_name_query(&query)?;
        let id = query.trim();
        let exact = UserId::copied(id.strip_prefix('@').unwrap_or(id)).ok();
        let tenancy = self.gateway.limits.tenancy;
        Ok(NameSearch {
            index,
            tenancy,
            exact: exact.filter(|other| tenancy.is_same_tenant(&self.user, other)),
            query,
            user: Some(self.user.clone()),
            now: now(),
            only_whole_names: false,
        })
    }

    /// Returns a page of users. The first page begins with the user whose id is the query.
    async fn find_users(
        &self,
        search: &NameSearch,
        after: Option<RankedPosition>,
        limit: usize,
    ) -> Result<(Vec<v1::Profile>, Option<RankedPosition>), Failure> {
        let mut profiles = if after.is_none() {
            self.exact_user(search).await?
        } else {
            Vec::new()
        };
        // With a page size of 1 this may be 0. The search then returns no hits, but still a
        // position if there are more.
        let limit = limit - profiles.len();
        let (hits, next) = self
            .gateway
            .search_names_by_rank(search, after, limit, self.deadline)
            .await?;
        profiles.extend(hits.into_iter().filter_map(|hit| hit.user?.profile));
        Ok((profiles, next))
    }

    /// Returns the user whose id is the query, if the search may find one.
    async fn exact_user(&self, search: &NameSearch) -> Result<Vec<v1::Profile>, Failure> {
        self.named_users(search, search.exact.as_slice()).await
    }

    /// Returns the profiles of those `ids` that match the search and that the caller may find. In a
    /// search for members, the id of a user without a name counts as the name.
    async fn named_users(
        &self,
        search: &NameSearch,
        ids: &[UserId],
    ) -> Result<Vec<v1::Profile>, Failure> {
        let ask = |users| {
            let search = search.clone();
            self.query(query::NamedUsers { search, users })
        };
        let router = &self.gateway.router;
        let answers = router
            .ask_shards(ids, UserId::slot, self.deadline, ask)
            .await?;
        let users = answers.into_iter().flat_map(|(_, users)| users);
        Ok(users.filter_map(|user| user.profile).collect())
    }

    /// Returns those of `members` who are in the group, in the given order. Fails if the caller may
    /// not list its members.
    async fn members_by_id(
        &self,
        group: &ConversationId,
        members: Vec<UserId>,
    ) -> Result<MembersByIdAnswer, Failure> {
        let query = query::MembersById {
            conversation: group.clone(),
            user: self.user.clone(),
            members,
        };
        self.query(query).await
    }
}

/// The members who have one of these profiles, each with it.
fn with_profiles(members: Vec<v1::Member>, profiles: Vec<v1::Profile>) -> v1::ListMembersResponse {
    let by_id = |profile: v1::Profile| (profile.user_id.clone(), profile);
    let mut profiles: HashMap<String, v1::Profile> = profiles.into_iter().map(by_id).collect();
    let mut page = v1::ListMembersResponse::default();
    for member in members {
        if let Some(profile) = profiles.remove(&member.user_id) {
            page.members.push(member);
            page.profiles.push(profile);
        }
    }
    page
}
