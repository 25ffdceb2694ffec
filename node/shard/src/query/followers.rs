//! A user as an author, and the lists of followers and of followed users.
//!
//! An author's posts are a conversation in the author's shard. Followers are its members, and
//! requests to follow are its join requests. A block leaves these records in place, so the lists
//! leave out blocked users when they are read. A page may then be short, or empty, and still have a
//! next one.

use carillon_api::pages::PageRequest;
use carillon_core::groups::settings::JoinRule;
use carillon_core::records::FollowState;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, UserId, read};
use carillon_proto::{twin, v1};
use carillon_routing::query::{self, AuthorAnswer, ClientRead};

use crate::query::{Answerable, QueryError};

/// Maximum number of follow requests that are checked for blocks when they are counted. All further
/// ones count as not blocked. That bounds the reads of a query, but the count may then be too high.
const CHECKED_REQUESTS_MAX: usize = 1_000;

impl Answerable for query::Author {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let posts = ConversationId::posts(&self.user);
        let follow = read::follow_of(view, &posts, &self.reader);
        let head = read::posts_head(view, &posts);
        let counts = read::follow_counts(view, &self.user);
        let join_rule = twin!(head.rules.join_rule, JoinRule => v1::JoinRule {
            Invite, OnRequest, Public,
        });
        let state = twin!(follow.state, FollowState => v1::FollowState {
            Requested, Following;
            NotFollowing => v1::FollowState::Unspecified,
        });

        // Only the author sees the number of requests, without those of blocked users.
        let mut request_count = 0;
        if self.reader == self.user && head.join_requests > 0 {
            let mut blocked = read::join_requests(view, &posts, None, CHECKED_REQUESTS_MAX).items;
            blocked.retain(|(user, _)| !is_listed(view, &self.user, user));
            request_count = head.join_requests.saturating_sub(blocked.len() as u32);
        }

        let follow_of = |user| read::follow_of(view, &posts, user);
        Ok(AuthorAnswer {
            author: v1::Author {
                user_id: self.user.to_string(),
                conversation_id: posts.as_str().to_owned(),
                join_rule: join_rule.into(),
                // The author is a member, too.
                follower_count: head.member_count.saturating_sub(1),
                following_count: counts.following,
                request_count,
                state: state.into(),
            },
            // The author's shard decides who follows, and each follower's shard has a copy. These
            // are the records that the reader and the named followers must have there.
            follow,
            follows: counts.following + counts.requested,
            follower_records: self.followers.iter().map(follow_of).collect(),
        })
    }
}

/// Whether an author sees a user in the lists of followers and of requests.
fn is_listed(view: &impl ReadView, author: &UserId, user: &UserId) -> bool {
    user != author && read::contact(view, author, user).block_mode.is_none()
}

impl Answerable for ClientRead<v1::ListFollowersRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let posts = ConversationId::posts(&self.user);
        let PageRequest { after, limit } = self.page()?;
        let mut page = if self.request.requests {
            read::join_requests(view, &posts, after.as_ref(), limit).map(|(user, _)| user)
        } else {
            read::members_page(view, &posts, after.as_ref(), limit).map(|(user, _)| user)
        };
        page.items.retain(|user| is_listed(view, &self.user, user));
        Ok(v1::ListFollowersResponse {
            user_ids: page.items.iter().map(UserId::to_string).collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}

impl Answerable for ClientRead<v1::ListFollowingRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let PageRequest { after, limit } = self.page()?;
        let state = if self.request.requests {
            FollowState::Requested
        } else {
            FollowState::Following
        };
        let page = read::following_page(view, &self.user, state, after.as_ref(), limit);
        Ok(v1::ListFollowingResponse {
            user_ids: page.items.iter().map(UserId::to_string).collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}
