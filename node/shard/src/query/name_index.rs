//! The queries that find users, members and public groups by name.

use bytes::Bytes;
use carillon_base::convert;
use carillon_base::limits::PAGE_BYTES_MAX;
use carillon_core::names::{NameQuery, UserList};
use carillon_core::read::{self, NameMatches, NameSearch, Searcher};
use carillon_core::records::UserRecord;
use carillon_core::reply::ConversationSummary;
use carillon_core::settings::LARGE_GROUP_THRESHOLD;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, SlotRange, TimestampMs, UserId};
use carillon_proto::internal::{self, NameHit, NameIndex};
use carillon_proto::v1;
use carillon_routing::query::slot;
use prost::Message as _;

use crate::query::{Answerable, QueryError, check_may_list_members};

impl Answerable for internal::NameIndexQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let request = self.search.as_ref().ok_or(QueryError::Malformed)?;
        let (Some(first), Some(last)) = (slot(self.first_slot), slot(self.last_slot)) else {
            return Err(QueryError::Malformed);
        };
        let query = NameQuery::new(&request.query).only_whole_names(request.only_whole_names);
        let search = NameSearch {
            query: &query,
            slots: SlotRange { first, last },
            after: &self.after,
            limit: self.limit as usize,
        };
        let now = TimestampMs(request.now_ms);
        let for_user = |lists: &[UserList<'_>]| -> Result<Self::Answer, QueryError> {
            let user = UserId::copied(&request.user_id)?;
            let searcher = Searcher { user: &user, now };
            let mut matches = read::search_users(reader, &search, lists, Some(searcher));
            matches
                .found
                .retain(|(_, (id, _))| id.as_str() != request.exact_id);
            Ok(answer(matches, |(id, record)| NameHit {
                user: Some(brief(&id, record, now)),
                ..NameHit::default()
            }))
        };
        match request.index() {
            NameIndex::Unspecified => Err(QueryError::Malformed),
            NameIndex::Accounts => {
                let matches = read::search_users(reader, &search, &[UserList::Accounts], None);
                Ok(answer(matches, |(id, record)| NameHit {
                    user: Some(convert::user(&id, &record, now)),
                    ..NameHit::default()
                }))
            }
            NameIndex::Profiles => for_user(profile_lists(request)),
            NameIndex::Members => {
                let group = ConversationId::copied(&request.conversation_id)?;
                for_user(&[UserList::Members(&group)])
            }
            NameIndex::PublicGroups => {
                let matches = read::search_public_groups(reader, &search);
                Ok(answer(matches, |summary| NameHit {
                    group: Some(public_group(&summary)),
                    ..NameHit::default()
                }))
            }
        }
    }
}

impl Answerable for internal::NamedUsersQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let request = self.search.as_ref().ok_or(QueryError::Malformed)?;
        let (user, now) = (
            UserId::copied(&request.user_id)?,
            TimestampMs(request.now_ms),
        );
        let searcher = Searcher { user: &user, now };
        let query = NameQuery::new(&request.query);
        let exact = UserId::copied(&request.exact_id).ok();
        let mut answer = internal::UsersAnswer::default();
        for id in &self.user_ids {
            let id = UserId::copied(id)?;
            let record = match request.index() {
                NameIndex::Members => searcher.member(reader, &id, &query, exact.as_ref()),
                NameIndex::Profiles if exact.as_ref() == Some(&id) => {
                    searcher.profile(reader, &id, profile_lists(request))
                }
                _ => return Err(QueryError::Malformed),
            };
            let found = record.map(|record| brief(&id, record, now));
            answer.users.extend(found);
        }
        Ok(answer)
    }
}

impl Answerable for internal::MembersByIdQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.conversation_id)?;
        check_may_list_members(reader, &conversation, &self.user_id)?;
        let mut members = Vec::new();
        for id in &self.member_ids {
            let id = UserId::copied(id)?;
            let member = read::listed_member(reader, &conversation, &id);
            members.extend(member.map(|member| convert::member(&id, &member)));
        }
        let is_indexed = read::conversation(reader, &conversation).is_some_and(|group| {
            conversation.is_group() && group.is_large && group.member_count > LARGE_GROUP_THRESHOLD
        });
        Ok(internal::MembersByIdAnswer {
            members,
            is_indexed,
        })
    }
}

fn profile_lists(request: &internal::NameSearch) -> &'static [UserList<'static>] {
    if request.default_searchable {
        &[UserList::Searchable, UserList::Undecided]
    } else {
        &[UserList::Searchable]
    }
}

fn brief(id: &UserId, mut record: UserRecord, now: TimestampMs) -> v1::User {
    record.attributes.clear();
    convert::user(id, &record, now)
}

/// What users outside of a public group see of it.
fn public_group(summary: &ConversationSummary) -> v1::Conversation {
    let all = convert::conversation(summary);
    v1::Conversation {
        conversation_id: all.conversation_id,
        kind: all.kind,
        name: all.name,
        avatar_url: all.avatar_url,
        member_count: all.member_count,
        join_rule: all.join_rule,
        ..v1::Conversation::default()
    }
}

/// Converts as many matches as fit into a page.
fn answer<T>(matches: NameMatches<T>, hit: impl Fn(T) -> NameHit) -> internal::NameIndexAnswer {
    let (mut hits, mut bytes) = (Vec::new(), 0);
    let mut stopped_at = Bytes::from(matches.stopped_at.unwrap_or_default());
    for (key, found) in matches.found {
        let hit = NameHit {
            key: key.into(),
            ..hit(found)
        };
        bytes += hit.encoded_len();
        let last_key = (bytes > PAGE_BYTES_MAX as usize).then(|| hit.key.clone());
        hits.push(hit);
        if let Some(key) = last_key {
            stopped_at = key;
            break;
        }
    }
    internal::NameIndexAnswer { hits, stopped_at }
}
