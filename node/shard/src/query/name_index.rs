//! The queries that find users, members and public groups by name.
//!
//! The *name index* has keys for the words of names, in the slot of each user or group. So the
//! gateway sends `Names` to all shards, and merges their pages by key. `exact` is the user whose id
//! equals the typed text. `NamedUsers` reads that user directly, so `Names` leaves them out. A
//! *tenant* is one customer of the app, whose users find only each other.

use bytes::Bytes;
use carillon_api::convert;
use carillon_api::limits::PAGE_BYTES_MAX;
use carillon_clock::now;
use carillon_core::groups::settings::LARGE_GROUP_THRESHOLD;
use carillon_core::names::{NameQuery, UserList};
use carillon_core::read::Reader;
use carillon_core::read::{self, NameMatches, NameSearch, Searcher};
use carillon_core::records::UserRecord;
use carillon_core::reply::ConversationSummary;
use carillon_core::tenants::Tenant;
use carillon_core::view::ReadView;
use carillon_core::{Page, TimestampMs, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, MembersByIdAnswer, NameHit, NameIndex};

use crate::query::{Answerable, QueryError, check_may_list_members};

impl Answerable for query::Names {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let request = &self.search;
        let query = NameQuery::new(&request.query).only_whole_names(request.only_whole_names);
        let search = NameSearch {
            query: &query,
            slots: self.slots,
            after: &self.after,
            limit: self.limit,
        };
        let now = request.now;
        let for_user = |lists: &[UserList<'_>]| -> Result<Self::Answer, QueryError> {
            let searcher = searcher(request)?;
            let mut matches = read::search_users(view, &search, lists, Some(searcher));
            matches
                .found
                .retain(|(_, (id, _))| Some(id) != request.exact.as_ref());
            Ok(answer(matches, |(id, record)| NameHit {
                user: Some(user_without_attributes(&id, record, now)),
                ..NameHit::default()
            }))
        };

        match &request.index {
            // Only the application backend searches these, and it sees all accounts in full.
            NameIndex::Accounts => {
                let matches = read::search_users(view, &search, &[UserList::Accounts], None);
                Ok(answer(matches, |(id, record)| NameHit {
                    user: Some(convert::user(&id, &record, now)),
                    ..NameHit::default()
                }))
            }
            NameIndex::Profiles { by_default } => {
                for_user(&profile_lists(searcher(request)?.tenant, *by_default))
            }
            NameIndex::Members(group) => for_user(&[UserList::Members(group)]),
            NameIndex::PublicGroups => {
                let matches = read::search_public_groups(view, &search, searcher(request)?.tenant);
                Ok(answer(matches, |summary| NameHit {
                    group: Some(public_group(&summary)),
                    ..NameHit::default()
                }))
            }
        }
    }
}

/// Checks given users without the index: the members of a small group, or the `exact` user. No
/// other profile can be asked for by id.
impl Answerable for query::NamedUsers {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let searcher = searcher(&self.search)?;
        let query = NameQuery::new(&self.search.query);
        let exact = self.search.exact.as_ref();
        let mut found = Vec::new();
        for id in &self.users {
            let record = match self.search.index {
                NameIndex::Members(_) => searcher.member(view, id, &query, exact),
                NameIndex::Profiles { by_default } if exact == Some(id) => {
                    searcher.profile(view, id, &profile_lists(searcher.tenant, by_default))
                }
                _ => return Err(QueryError::Malformed),
            };
            found.extend(record.map(|record| user_without_attributes(id, record, searcher.now)));
        }
        Ok(found)
    }
}

impl Answerable for query::MembersById {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        check_may_list_members(&Reader::new(view, &self.conversation, &self.user, now()))?;
        let mut members = Vec::new();
        for id in &self.members {
            let member = read::listed_member(view, &self.conversation, id);
            members.extend(member.map(|member| convert::member(id, &member)));
        }
        // Tells the gateway to use the index. A group can be large with fewer members, by its own
        // threshold, and is then still short enough to read.
        let is_indexed = read::conversation(view, &self.conversation).is_some_and(|group| {
            self.conversation.is_group()
                && group.is_large
                && group.member_count > LARGE_GROUP_THRESHOLD
        });
        Ok(MembersByIdAnswer {
            members,
            is_indexed,
        })
    }
}

/// The user who searches. Only the search for accounts has none.
fn searcher(search: &query::NameSearch) -> Result<Searcher<'_>, QueryError> {
    let user = search.user.as_ref().ok_or(QueryError::Malformed)?;
    Ok(Searcher {
        user,
        tenant: search.tenancy.index_of(user.as_str()),
        now: search.now,
    })
}

/// The lists of searchable users. With `by_default`, users who have not chosen are searchable, too.
fn profile_lists(tenant: Tenant<'_>, by_default: bool) -> Vec<UserList<'_>> {
    if by_default {
        vec![UserList::Searchable(tenant), UserList::Undecided(tenant)]
    } else {
        vec![UserList::Searchable(tenant)]
    }
}

fn user_without_attributes(id: &UserId, mut record: UserRecord, now: TimestampMs) -> v1::User {
    record.attributes.clear();
    convert::user(id, &record, now)
}

/// What users outside of a public group see of it.
pub(super) fn public_group(summary: &ConversationSummary) -> v1::Conversation {
    let all = convert::conversation(summary);
    v1::Conversation {
        conversation_id: all.conversation_id,
        kind: all.kind,
        name: all.name,
        avatar_url: all.avatar_url,
        member_count: all.member_count,
        join_rule: all.join_rule,
        allow_preview: summary.rules.has_preview(),
        ..v1::Conversation::default()
    }
}

/// Converts as many matches as fit into a page. The hit that exceeds the size is still included, so
/// a page always makes progress. The next page then begins after that hit. If all matches fit, it
/// begins after `stopped_at`: the last key that was read, if a limit has ended the scan.
fn answer<T>(matches: NameMatches<T>, hit: impl Fn(T) -> NameHit) -> Page<NameHit, Bytes> {
    let (mut hits, mut bytes) = (Vec::new(), 0);
    let mut next = matches.stopped_at.map(Bytes::from);
    for (key, found) in matches.found {
        let hit = NameHit {
            key: key.into(),
            ..hit(found)
        };
        bytes += hit.bytes();
        let last_key = (bytes > PAGE_BYTES_MAX as usize).then(|| hit.key.clone());
        hits.push(hit);
        if last_key.is_some() {
            next = last_key;
            break;
        }
    }
    Page { items: hits, next }
}
