//! A user as an author, and the lists of followers and of followed users.

use carillon_base::pages::Page;
use carillon_core::records::{FollowState, Record as _};
use carillon_core::settings::JoinRule;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, UserId, read};
use carillon_proto::{internal, v1};
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError};

impl Answerable for internal::AuthorQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let author = UserId::copied(&self.user_id)?;
        let caller = UserId::copied(&self.reader_id)?;
        let posts = ConversationId::posts(&author);
        let follow = read::follow_of(reader, &posts, &caller);
        let head = read::posts_head(reader, &posts);
        let counts = read::follow_counts(reader, &author);
        let join_rule = match head.rules.join_rule {
            JoinRule::Invite => v1::JoinRule::Invite,
            JoinRule::OnRequest => v1::JoinRule::OnRequest,
            JoinRule::Public => v1::JoinRule::Public,
        };
        let state = match follow.state {
            FollowState::NotFollowing => v1::FollowState::Unspecified,
            FollowState::Requested => v1::FollowState::Requested,
            FollowState::Following => v1::FollowState::Following,
        };
        let mut request_count = 0;
        if caller == author && head.join_requests > 0 {
            let (all, _) = read::join_requests(reader, &posts, None, head.join_requests as usize);
            for (user, _) in &all {
                request_count += u32::from(is_listed(reader, &author, user));
            }
        }
        let mut follower_records = Vec::with_capacity(self.follower_ids.len());
        for id in &self.follower_ids {
            let record = read::follow_of(reader, &posts, &UserId::copied(id)?);
            follower_records.push(record.encoded());
        }
        Ok(internal::AuthorAnswer {
            author: Some(v1::Author {
                user_id: self.user_id.clone(),
                conversation_id: posts.as_str().to_owned(),
                join_rule: join_rule.into(),
                follower_count: head.member_count.saturating_sub(1),
                following_count: counts.following,
                request_count,
                state: state.into(),
            }),
            follow: follow.encoded(),
            follows: counts.following + counts.requested,
            follower_records,
        })
    }
}

/// Whether an author sees a user in the lists of followers and of requests.
fn is_listed(reader: &impl ReadView, author: &UserId, user: &UserId) -> bool {
    user != author && read::contact(reader, author, user).block_mode.is_none()
}

impl Answerable for ClientRead<v1::ListFollowersRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let author = UserId::copied(&self.user_id)?;
        let posts = ConversationId::posts(&author);
        let Page { after, limit } = self.page()?;
        let (mut users, next): (Vec<UserId>, _) = if self.request.requests {
            let (page, next) = read::join_requests(reader, &posts, after.as_ref(), limit);
            (page.into_iter().map(|(user, _)| user).collect(), next)
        } else {
            let page = read::members_page(reader, &posts, after.as_ref(), limit);
            let members = page.members.into_iter();
            (members.map(|(user, _)| user).collect(), page.next)
        };
        users.retain(|user| is_listed(reader, &author, user));
        Ok(v1::ListFollowersResponse {
            user_ids: users.iter().map(UserId::to_string).collect(),
            next_page_token: Self::TOKEN.after(next.as_ref()),
        })
    }
}

impl Answerable for ClientRead<v1::ListFollowingRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let Page { after, limit } = self.page()?;
        let state = if self.request.requests {
            FollowState::Requested
        } else {
            FollowState::Following
        };
        let (authors, more) = read::following_page(reader, &user, state, after.as_ref(), limit);
        Ok(v1::ListFollowingResponse {
            user_ids: authors.iter().map(UserId::to_string).collect(),
            next_page_token: Self::TOKEN.after(authors.last().filter(|_| more)),
        })
    }
}
