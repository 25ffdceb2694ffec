//! `SearchConversations`: the caller's conversations by name.
//!
//! There is no index. Each call reads all conversations of the caller, and the profiles of the
//! other users of the direct ones. It then filters and sorts them, and returns the matches after
//! the token.

use std::collections::HashMap;

use carillon_api::error::Failure;
use carillon_api::limits::{PAGE_BYTES_MAX, USERS_MAX};
use carillon_api::pages::page_entries;
use carillon_core::names::NameQuery;
use carillon_core::{Seq, UserId};
use carillon_proto::v1;
use carillon_search::check_name_query;
use prost::Message as _;

use crate::unary::Call;
use crate::unary::page_token::{CONVERSATION_MATCHES, MatchPosition};

/// Default number of conversations on a page.
const MATCHES_DEFAULT: u32 = 20;
/// Maximum number of conversations on a page.
const MATCHES_MAX: u32 = 100;

impl Call {
    pub(super) async fn search_conversations(
        self,
        request: v1::SearchConversationsRequest,
    ) -> Result<v1::SearchConversationsResponse, Failure> {
        check_name_query(&request.query)?;
        let limit = page_entries(request.page_size, MATCHES_DEFAULT).min(MATCHES_MAX) as usize;
        let after = CONVERSATION_MATCHES.parse(&request.page_token)?;
        let name_query = NameQuery::new(&request.query);

        // A direct conversation matches by its other user, and any other by its own name. `Seq(0)`
        // asks the resolver for a conversation without a message.
        let (mut refs, mut others) = (Vec::new(), Vec::new());
        for id in self.conversation_ids().await? {
            match id.direct_pair() {
                Some((one, other)) if one == self.user => others.push((other, id)),
                Some((one, _)) => others.push((one, id)),
                // A thread has only the name of its parent.
                None if id.is_thread() => {}
                None => refs.push((id, Seq(0))),
            }
        }

        // The other user of each matching direct conversation, by the id of that conversation.
        let mut profiles: HashMap<String, v1::Profile> = HashMap::new();
        for others in others.chunks(USERS_MAX) {
            let ids: Vec<UserId> = others.iter().map(|(user, _)| user.clone()).collect();
            let users = self
                .gateway
                .accounts
                .users_for(Some(&self.user), &ids, self.deadline)
                .await?;
            for ((id, conversation_id), user) in others.iter().zip(users) {
                // Of a deleted user, only the id is visible.
                let is_gone = matches!(
                    user.restriction,
                    Some(v1::user::Restriction::DeletedAtMs(_))
                );
                let profile = user.profile.filter(|_| !is_gone).unwrap_or_default();
                if name_query.is_in([profile.name.as_str(), id.as_str()]) {
                    refs.push((conversation_id.clone(), Seq(0)));
                    profiles.insert(conversation_id.to_string(), profile);
                }
            }
        }

        let resolved = self.resolver().resolve(&refs).await?;
        let mut matches = Vec::new();
        for (id, conversation) in resolved.conversations {
            if conversation.member_count == 0 {
                // The caller has left it. The ids include former conversations, of which the shard
                // returns only the id and the kind.
                continue;
            }
            let other = profiles.remove(&id);
            // A direct conversation is here only if its other user has matched.
            if other.is_some() || name_query.is_in([conversation.name.as_str(), &id]) {
                matches.push(v1::ConversationMatch {
                    conversation: Some(conversation),
                    other,
                });
            }
        }
        Ok(page(matches, after.as_ref(), limit))
    }
}

/// The position of a match in the order of all matches.
/// The order is by lower-case name, and the id breaks ties. A direct conversation has the name of
/// its other user.
fn position(one: &v1::ConversationMatch) -> MatchPosition {
    let conversation = one.conversation.as_ref();
    let name = one.other.as_ref().map(|other| &other.name);
    let name = name.or(conversation.map(|conversation| &conversation.name));
    MatchPosition {
        name: name.map_or_else(String::new, |name| name.to_lowercase()),
        conversation_id: conversation.map_or_else(String::new, |conversation| {
            conversation.conversation_id.clone()
        }),
    }
}

/// Returns the matches after a position, at most `limit`, sorted by name.
fn page(
    matches: Vec<v1::ConversationMatch>,
    after: Option<&MatchPosition>,
    limit: usize,
) -> v1::SearchConversationsResponse {
    let matches = matches.into_iter().map(|found| (position(&found), found));
    let mut matches: Vec<_> = matches
        .filter(|(position, _)| after.is_none_or(|after| position > after))
        .collect();
    matches.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let (mut page, mut bytes) = (v1::SearchConversationsResponse::default(), 0);
    let mut last = None::<MatchPosition>;
    for (position, one) in matches {
        bytes += one.encoded_len();
        // `last` is `None` for the first match, which is returned even if it is too large.
        if (page.conversations.len() == limit || bytes > PAGE_BYTES_MAX as usize)
            && let Some(last) = &last
        {
            page.next_page_token = CONVERSATION_MATCHES.after(Some(last));
            break;
        }
        last = Some(position);
        page.conversations.push(one);
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(name: &str, id: &str) -> v1::ConversationMatch {
        v1::ConversationMatch {
            conversation: Some(v1::Conversation {
                conversation_id: id.to_owned(),
                name: name.to_owned(),
                ..Default::default()
            }),
            other: None,
        }
    }

    #[test]
    fn pages_contain_each_match_once_in_order() {
        let matches = || {
            let all = [("b", "2"), ("A", "9"), ("", "1"), ("B", "1"), ("a", "3")];
            all.map(|(name, id)| group(name, id)).to_vec()
        };
        for limit in 1..7 {
            let (mut seen, mut token) = (Vec::new(), String::new());
            loop {
                let after = CONVERSATION_MATCHES.parse(&token).expect("a valid token");
                let page = page(matches(), after.as_ref(), limit);
                assert!(page.conversations.len() <= limit);
                let positions = page.conversations.iter().map(position);
                seen.extend(positions.map(|position| position.name + &position.conversation_id));
                token = page.next_page_token;
                if token.is_empty() {
                    break;
                }
            }
            assert_eq!(seen, ["1", "a3", "a9", "b1", "b2"], "pages of {limit}");
        }
    }
}
