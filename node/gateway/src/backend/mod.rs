//! `carillon.v1.Backend`: the application backend's API for users, search, import, dead letters and
//! notifications. `carillon.v1.Moderation`: the API for moderators' tools.
//!
//! This file has the calls that change accounts and profiles; the submodules have all others. Nodes
//! cache whether an account is banned or deleted, so each change of an account is announced to
//! them.
//!
//! Owner of no state. The dispatcher authorizes and records each call. Then the method of [`Call`]
//! with its name runs.

mod dead_letters;
mod diagnosis;
mod erasure;
mod filters;
mod groups;
mod import;
mod inspection;
mod media;
mod messages;
mod push;
mod reports;
mod revocation;
mod search_names;
mod tenants;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use carillon_api::convert::user;
use carillon_api::error::{Failure, Reason};
use carillon_api::handlers;
use carillon_api::limits::{BAN_SECONDS_MAX, QUERIES_CONCURRENT_MAX, USER_TAGS_MAX, text};
use carillon_api::rpc::Running;
use carillon_auth::caller::Caller;
use carillon_clock::now;
use carillon_core::command::{ChangeAccount, ChangeProfile, RoutedCommand};
use carillon_core::files::Holder;
use carillon_core::records::UserRecord;
use carillon_core::users::{AccountChange, LOCKED_FIELDS_MAX, ProfileChange, ProfileField};
use carillon_core::{TimestampMs, UserId, UserTag};
use carillon_proto::methods::{BACKEND, Method};
use carillon_proto::v1;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::Instant;

use crate::Gateway;
use crate::accounts::{check_count, parse_users, profile_change};
use crate::intake::Actor;
use crate::intake::file_access::Uploaders;

const MS_PER_SECOND: i64 = 1_000;

/// One call, with its caller and deadline.
pub(crate) struct Call {
    pub gateway: Arc<Gateway>,
    pub caller: Caller,
    pub deadline: Instant,
}

impl Call {
    /// Runs a method of `Backend` or `Moderation`.
    pub fn start(self, method: &Method, request: Bytes) -> Running {
        if method.is_of(BACKEND) {
            carillon_proto::backend_methods!(handlers).start(method.name(), self, request)
        } else {
            carillon_proto::moderation_methods!(handlers).start(method.name(), self, request)
        }
    }

    /// Executes a change of a user, and returns the user after it.
    async fn execute<C>(&self, id: &UserId, command: &C) -> Result<v1::User, Failure>
    where
        C: RoutedCommand<Reply = Box<UserRecord>>,
    {
        let record = self.gateway.execute(command, self.deadline).await?;
        Ok(user(id, &record, now()))
    }

    /// Changes an account, and applies the result on all nodes before it returns.
    async fn change_account(
        &self,
        user: UserId,
        change: AccountChange,
    ) -> Result<v1::User, Failure> {
        let changes_posts = change.changes_posts();
        let command = ChangeAccount {
            user: user.clone(),
            change,
        };
        let changed = self.execute(&user, &command).await;
        // After an error, such as a timeout, the account may be changed nevertheless. So the cache
        // drops it before the result is checked.
        self.gateway.accounts.cache.invalidate(&user);
        let first_reply = match changed {
            // An earlier attempt with the same idempotency key has made the change, but may have
            // ended before its announcements. So this attempt goes on, and makes them.
            Err(failure) if failure.reason == Reason::AlreadyApplied => None,
            changed => Some(changed?),
        };

        let accounts = &self.gateway.accounts;
        // The announcement uses the account as it is now. A repeated call gets the reply of its
        // first attempt, and must not announce a ban that has ended since.
        let present = accounts.users(std::slice::from_ref(&user), self.deadline);
        let present = present.await?.pop();
        let present = present.ok_or_else(|| Failure::internal("a shard has left out a user"))?;
        accounts.announce_account(&present, self.deadline).await?;

        // The change also affects whether the user's posts are visible, so followers learn of it.
        if changes_posts {
            accounts.announce_to_followers(&user, self.deadline).await?;
        }
        Ok(first_reply.unwrap_or(present))
    }

    async fn ban_user(&self, request: v1::BanUserRequest) -> Result<v1::BanUserResponse, Failure> {
        if request.seconds > BAN_SECONDS_MAX {
            return Err(Failure::argument_limit(
                "ban_seconds_max",
                BAN_SECONDS_MAX.into(),
                request.seconds.into(),
            ));
        }
        let length_ms = i64::from(request.seconds) * MS_PER_SECOND;

        // A ban of 0 seconds has no end.
        let until = (length_ms > 0).then(|| TimestampMs(now().0 + length_ms));
        let reason = text("ban_reason_bytes_max", request.reason)?;
        let id = UserId::parse(request.user_id)?;
        let user = Some(
            self.change_account(id, AccountChange::Ban { until, reason })
                .await?,
        );
        Ok(v1::BanUserResponse { user })
    }

    async fn reactivate_user(
        &self,
        request: v1::ReactivateUserRequest,
    ) -> Result<v1::ReactivateUserResponse, Failure> {
        let id = UserId::parse(request.user_id)?;
        self.check_not_erasing(&id).await?;
        let user = Some(self.change_account(id, AccountChange::Reactivate).await?);
        Ok(v1::ReactivateUserResponse { user })
    }

    async fn delete_user(
        &self,
        request: v1::DeleteUserRequest,
    ) -> Result<v1::DeleteUserResponse, Failure> {
        let id = UserId::parse(request.user_id)?;
        let user = Some(self.change_account(id, AccountChange::Delete).await?);
        Ok(v1::DeleteUserResponse { user })
    }

    async fn sign_out_user(
        &self,
        request: v1::SignOutUserRequest,
    ) -> Result<v1::SignOutUserResponse, Failure> {
        let id = UserId::parse(request.user_id)?;
        self.change_account(id, AccountChange::SignOut).await?;
        Ok(v1::SignOutUserResponse {})
    }

    async fn get_users(
        &self,
        request: v1::GetUsersRequest,
    ) -> Result<v1::GetUsersResponse, Failure> {
        let users = parse_users(request.user_ids)?;
        let users = self.gateway.accounts.users(&users, self.deadline).await?;
        Ok(v1::GetUsersResponse { users })
    }

    async fn update_users(
        &self,
        request: v1::UpdateUsersRequest,
    ) -> Result<v1::UpdateUsersResponse, Failure> {
        check_count(request.users.len())?;

        // All users are parsed first, so that an invalid one changes none. The changes themselves
        // are independent: after a failure, some may have been stored.
        let mut changes = Vec::with_capacity(request.users.len());
        for one in request.users {
            let user = UserId::parse(one.user_id)?;
            let change = ProfileChange {
                tags: one.tags.map(tags).transpose()?,
                locked_fields: one.locked_fields.map(locked_fields).transpose()?,
                ..profile_change(one.update.unwrap_or_default())?
            };
            changes.push((user, Box::new(change)));
        }

        let changes = changes.into_iter().map(|(id, change)| async move {
            // An uploaded avatar is stored before the profile names it. `OfKey` also allows a file
            // that another user of this API key has uploaded.
            let picture = change.avatar_url.as_ref();
            let (intake, holder) = (&self.gateway.intake, Holder::User(id.clone()));
            let (caller, user) = (&self.caller, &id);
            intake
                .store_picture(holder, Actor { caller, user }, Uploaders::OfKey, picture)
                .await?;
            let user = id.clone();
            self.execute(&id, &ChangeProfile { user, change }).await
        });
        let users = futures_util::stream::iter(changes)
            .buffered(QUERIES_CONCURRENT_MAX)
            .try_collect()
            .await?;
        Ok(v1::UpdateUsersResponse { users })
    }
}

/// Parses a user's tags and checks their number. The result is sorted, and has no duplicates.
fn tags(tags: v1::UserTags) -> Result<Vec<UserTag>, Failure> {
    let tags = tags.tags.into_iter().map(UserTag::parse);
    let tags: BTreeSet<UserTag> = tags.collect::<Result<_, _>>()?;
    if tags.len() > USER_TAGS_MAX {
        let (max, actual) = (USER_TAGS_MAX as u64, tags.len() as u64);
        return Err(Failure::argument_limit("user_tags_max", max, actual));
    }
    Ok(tags.into_iter().collect())
}

/// Parses a user's locked fields and checks their number.
fn locked_fields(locked: v1::LockedFields) -> Result<Vec<ProfileField>, Failure> {
    if locked.fields.len() > LOCKED_FIELDS_MAX {
        let (max, actual) = (LOCKED_FIELDS_MAX as u64, locked.fields.len() as u64);
        return Err(Failure::argument_limit("locked_fields_max", max, actual));
    }
    let mut fields = BTreeSet::new();
    for text in &locked.fields {
        fields.insert(ProfileField::parse(text).ok_or_else(|| {
            let message = format!("cannot lock {text:?}; use {}", ProfileField::FORMS);
            Failure::new(Reason::InvalidRequest, message)
        })?);
    }
    Ok(fields.into_iter().collect())
}
