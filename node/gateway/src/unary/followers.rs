//! `Follow`, `Unfollow`, `AddFollowers`, `RemoveFollowers` and `GetAuthor`. An author is a user
//! with posts, which are a conversation whose members are the followers.
//!
//! The author's shard decides, and its fan-out tells the shards of the followers. A call that adds a
//! follower, and `Unfollow`, do not wait for that: they also write the result to the follower's shard.
//!
//! The *fan-out* is the shard's background delivery. The direct write lets the follower's next call
//! see the change. If an author's posts are not public, a follow is only a request until the author
//! approves it.
//!
//! The two writes may arrive in any order. A follow record has a version, and the follower's shard
//! keeps the newer one.

use carillon_api::convert::conversation;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::PAGE_ENTRIES_MAX;
use carillon_core::command::{ChangeFollowers, UpdateFollow};
use carillon_core::feeds::{FOLLOWS_MAX, FollowersChange};
use carillon_core::groups::settings::{JoinRule, SettingsChange};
use carillon_core::records::FollowState;
use carillon_core::reply::GroupChanged;
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, AuthorAnswer};
use futures_util::future::try_join_all;

use crate::intake::consent::user_ids;
use crate::unary::Call;
use crate::unary::members::{admit_members, named_users};

/// Maximum number of commands to the shards of new followers that one call has in flight.
const UPDATES_IN_FLIGHT_MAX: usize = 256;

impl Call {
    pub(super) async fn follow(
        self,
        request: v1::FollowRequest,
    ) -> Result<v1::FollowResponse, Failure> {
        let author = self.other_user(request.user_id)?;
        // A follow may create the author's posts, which the application can reserve for its
        // backend.
        self.check_may_begin(&ConversationId::posts(&author))
            .await?;
        // This check and the change are separate steps, so concurrent calls can exceed the limit.
        let follows = self.author(&self.user).await?.follows;
        if follows >= FOLLOWS_MAX {
            // The limit applies only to a new author. So a retry of the last follow succeeds.
            let known = self.author(&author).await?.author;
            if known.state() == v1::FollowState::Unspecified {
                let (max, actual) = (u64::from(FOLLOWS_MAX), u64::from(follows) + 1);
                return Err(Failure::quota_reached("follows_max", max, actual));
            }
        }
        let change = FollowersChange::Follow(self.user.clone());
        let author = self.change_follow(author, change).await?;
        Ok(v1::FollowResponse { author })
    }

    pub(super) async fn unfollow(
        self,
        request: v1::UnfollowRequest,
    ) -> Result<v1::UnfollowResponse, Failure> {
        let author = self.other_user(request.user_id)?;
        let change = FollowersChange::Unfollow(self.user.clone());
        let author = self.change_follow(author, change).await?;
        Ok(v1::UnfollowResponse { author })
    }

    pub(super) async fn add_followers(
        self,
        request: v1::AddFollowersRequest,
    ) -> Result<v1::AddFollowersResponse, Failure> {
        let users = named_users(request.user_ids)?;
        admit_members(users.len())?;
        // No user can put their posts into the feed of another one. So a user only approves
        // requests, while an application backend adds followers who have not asked.
        let change = if self.caller.is_user() {
            FollowersChange::Approve(users.clone())
        } else {
            FollowersChange::Add(users.clone())
        };
        let added_ids = user_ids(&self.admit_followers(change, users).await?.changed);
        Ok(v1::AddFollowersResponse { added_ids })
    }

    pub(super) async fn remove_followers(
        self,
        request: v1::RemoveFollowersRequest,
    ) -> Result<v1::RemoveFollowersResponse, Failure> {
        let users = named_users(request.user_ids)?;
        admit_members(users.len())?;
        let reply = self.change_followers(FollowersChange::Remove(users));
        let removed_ids = user_ids(&reply.await?.changed);
        Ok(v1::RemoveFollowersResponse { removed_ids })
    }

    pub(super) async fn get_author(
        self,
        request: v1::GetAuthorRequest,
    ) -> Result<v1::GetAuthorResponse, Failure> {
        let author = Some(self.author(&UserId::parse(request.user_id)?).await?.author);
        Ok(v1::GetAuthorResponse { author })
    }

    /// `UpdateConversation` for the posts of an author.
    pub(super) async fn change_follow_rules(
        &self,
        author: UserId,
        change: &SettingsChange,
    ) -> Result<v1::Conversation, Failure> {
        if author != self.user {
            let message = "only the author changes the rules of their posts; name your own posts";
            return Err(Failure::new(Reason::InsufficientRole, message));
        }

        let (join_rule, large_group_threshold) = (change.join_rule, change.large_group_threshold);
        let reply_permission = change.reply_permission;
        // A copy with only the settings that posts have. It differs if the request sets any other.
        let allowed = SettingsChange {
            join_rule,
            large_group_threshold,
            reply_permission,
            ..SettingsChange::default()
        };
        if *change != allowed {
            let message = "posts have no such setting; set only join_rule, reply_permission and large_group_threshold";
            return Err(Failure::new(Reason::NotAGroup, message));
        }

        let change = FollowersChange::Rules {
            join_rule,
            large_group_threshold,
            reply_permission,
        };
        let mut reply = self.change_followers(change).await?;
        // Public posts need no approval, so the waiting requests are approved. The rule is read
        // again, because it may have changed since the first attempt of this call.
        if join_rule == Some(JoinRule::Public)
            && self.author(&author).await?.author.join_rule() == v1::JoinRule::Public
        {
            reply = self.approve_all().await?.unwrap_or(reply);
        }
        Ok(conversation(&reply.summary))
    }

    /// Approves the listed requests to follow the caller. Returns the last reply, if there are any.
    async fn approve_all(&self) -> Result<Option<GroupChanged>, Failure> {
        let (mut last, mut page_token) = (None, String::new());
        loop {
            let request = v1::ListFollowersRequest {
                requests: true,
                page_size: PAGE_ENTRIES_MAX,
                page_token,
            };
            let page: v1::ListFollowersResponse = self.read(request).await?;
            if !page.user_ids.is_empty() {
                let users = named_users(page.user_ids)?;
                let change = FollowersChange::Approve(users.clone());
                last = Some(self.admit_followers(change, users).await?);
            }
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(last);
            }
        }
    }

    /// Adds followers of the caller, in the shards of all. A retry writes to the shards of all `users`
    /// who follow, because the first call may have ended before that.
    async fn admit_followers(
        &self,
        change: FollowersChange,
        users: Vec<UserId>,
    ) -> Result<GroupChanged, Failure> {
        let reply = self.change_followers(change).await?;

        let query = query::Author {
            user: self.user.clone(),
            reader: self.user.clone(),
            followers: users.clone(),
        };
        let answer = self.query(query).await?;

        let mut commands = Vec::with_capacity(users.len());
        for (user, record) in users.into_iter().zip(answer.follower_records) {
            if record.state == FollowState::Following {
                commands.push(UpdateFollow {
                    user,
                    author: self.user.clone(),
                    record,
                });
            }
        }
        for commands in commands.chunks(UPDATES_IN_FLIGHT_MAX) {
            let updates = try_join_all(commands.iter().map(|command| self.execute(command)));
            updates.await?;
        }
        Ok(reply)
    }

    /// Parses the id of an author, who must not be the caller.
    fn other_user(&self, id: String) -> Result<UserId, Failure> {
        let user = UserId::parse(id)?;
        if user == self.user {
            let message = "a user's feed always has their own posts; name another user";
            return Err(Failure::new(Reason::InvalidId, message).with("field", "user id"));
        }
        Ok(user)
    }

    /// Reads an author from the author's shard, with the caller's state as a follower.
    async fn author(&self, author: &UserId) -> Result<AuthorAnswer, Failure> {
        let query = query::Author {
            user: author.clone(),
            reader: self.user.clone(),
            followers: Vec::new(),
        };
        self.query(query).await
    }

    /// Changes the followers of the caller.
    async fn change_followers(&self, change: FollowersChange) -> Result<GroupChanged, Failure> {
        let author = self.user.clone();
        self.check_may_begin(&ConversationId::posts(&author))
            .await?;
        self.execute(&ChangeFollowers { author, change }).await
    }

    /// Changes whether the caller follows an author, in the shards of both.
    async fn change_follow(
        &self,
        author: UserId,
        change: FollowersChange,
    ) -> Result<Option<v1::Author>, Failure> {
        let command = ChangeFollowers { author, change };
        self.execute(&command).await?;
        // Copy the state that the author's shard has now. It may be only a request, or be newer
        // than this call's change.
        let answer = self.author(&command.author).await?;
        let command = UpdateFollow {
            user: self.user.clone(),
            author: command.author,
            record: answer.follow,
        };
        self.execute(&command).await?;
        Ok(Some(answer.author))
    }
}
