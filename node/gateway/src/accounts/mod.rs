//! User accounts: profiles, revoked tokens, and whether a user is banned or deleted.
//!
//! The user's shard stores these restrictions. This node learns of them at once
//! ([`changes`]), unless it is unreachable. So for each call it also queries the
//! shard, and caches the answer for [`ACCOUNT_CACHE_TTL`]. If the shard does not answer, the last
//! known state applies; unknown users are allowed.
//!
//! Owner of the state: [`cache`] has the accounts, and [`active_users`] the streams and calls that
//! a ban ends. [`tenants`] has the budgets and the suspension of tenants.

pub(crate) mod active_users;
pub(crate) mod cache;
mod changes;
pub(crate) mod tenants;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::convert;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{USERS_MAX, text, time};
use carillon_auth::caller::Caller;
use carillon_clock::now;
use carillon_core::command::ChangeAccount;
use carillon_core::groups::settings::Attributes;
use carillon_core::users::{AccountChange, ProfileChange, Status};
use carillon_core::{NodeId, UserId, UserTag};
use carillon_proto::v1;
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::query;
use carillon_routing::scatter_gather::in_order;
use tokio::time::Instant;

pub use crate::accounts::cache::ACCOUNT_CACHE_TTL;
use crate::accounts::cache::{AccountCache, tags_of};
use crate::accounts::tenants::Tenants;
use crate::admission::limits::Limits;
use crate::shards::Shards;

/// How long a call waits for the user's shard. It leaves the rest of the call's deadline for
/// the call itself, which continues with the last known state.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the accounts of users, and applies their changes on all nodes.
pub struct Accounts {
    pub(crate) node: NodeId,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) shards: Shards,
    pub(crate) cache: Arc<AccountCache>,
    pub(crate) tenants: Arc<Tenants>,
}

impl Accounts {
    pub(crate) fn new(
        node: NodeId,
        limits: Arc<Limits>,
        cluster: Arc<Cluster>,
        calls: Arc<PeerCalls>,
        shards: Shards,
    ) -> Self {
        let cache = Arc::<AccountCache>::default();
        let tenants = Arc::new(Tenants {
            node,
            limits,
            cluster: cluster.clone(),
            shards: shards.clone(),
            active_users: cache.active_users.clone(),
            active: Default::default(),
        });
        Self {
            node,
            cluster,
            calls,
            shards,
            cache,
            tenants,
        }
    }

    /// Rejects a revoked token, a banned or deleted user, and a suspended tenant. The application
    /// backend may still act for the user.
    pub(crate) async fn check_account(
        &self,
        caller: &Caller,
        user: &UserId,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if matches!(caller, Caller::Backend(_)) {
            return Ok(());
        }
        let of_tenant = deadline.min(Instant::now() + QUERY_TIMEOUT);
        self.tenants.check_active(user, of_tenant).await?;
        let now = Instant::now();
        // `true`: the cached account has not expired.
        if let Some((restriction, true)) = self.cache.get(user, now) {
            return restriction.check(caller);
        }
        let answer = self.users(
            std::slice::from_ref(user),
            deadline.min(now + QUERY_TIMEOUT),
        );
        let account = match answer.await {
            Ok(users) => users.into_iter().next(),
            Err(failure) => {
                tracing::debug!(%user, error = %failure, "cannot check user restrictions; using the last known ones");
                None
            }
        };
        // With `None`, the cache keeps the last known restriction and renews its entry. So not
        // every call waits for an unreachable shard.
        let restriction = self.cache.store(user, account.as_ref(), now);
        restriction.check(caller)
    }

    /// Rejects a user whom this node knows to be banned or deleted, without a query. That suffices
    /// for a frame on a stream, because the user's shard tells all nodes with streams of the user.
    /// An expired cache entry is ignored, because its ban may have ended.
    pub(crate) fn check_known_account(
        &self,
        caller: &Caller,
        user: &UserId,
    ) -> Result<(), Failure> {
        match self.cache.get(user, Instant::now()) {
            Some((restriction, true)) if !matches!(caller, Caller::Backend(_)) => {
                restriction.check(caller)
            }
            _ => Ok(()),
        }
    }

    /// Returns the tags of a user; `None` if the user's shard does not answer.
    pub(crate) async fn tags(&self, user: &UserId) -> Option<Vec<UserTag>> {
        if let Some(tags) = self.cache.tags(user) {
            return Some(tags);
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let users = self.users(std::slice::from_ref(user), deadline).await;
        Some(users.ok()?.first().map(tags_of).unwrap_or_default())
    }

    /// Erases a user's account data and bans the user permanently. Messages in conversations are
    /// erased separately. Returns whether all nodes have confirmed that they reject the user.
    pub async fn erase_account(&self, user: &UserId, deadline: Instant) -> Result<bool, Failure> {
        let command = ChangeAccount {
            user: user.clone(),
            change: AccountChange::Erase,
        };
        let record = self.shards.execute(&command, deadline).await?;
        let account = convert::user(user, &record, now());
        let is_everywhere = self.announce_account(&account, deadline).await?;
        self.announce_to_followers(user, deadline).await?;
        Ok(is_everywhere)
    }

    /// Reads users, in the order of `users`.
    pub async fn users(
        &self,
        users: &[UserId],
        deadline: Instant,
    ) -> Result<Vec<v1::User>, Failure> {
        self.users_for(None, users, deadline).await
    }

    /// Like [`Self::users`], but as `reader` sees them: without the status of users who block the
    /// reader.
    pub(crate) async fn users_for(
        &self,
        reader: Option<&UserId>,
        users: &[UserId],
        deadline: Instant,
    ) -> Result<Vec<v1::User>, Failure> {
        let ask = |users| {
            let query = query::Users {
                reader: reader.cloned(),
                ..query::Users::of(users)
            };
            self.shards.query(query, deadline)
        };
        let answers = self
            .shards
            .router
            .ask_shards(users, UserId::slot, deadline, ask)
            .await?;
        let all = in_order(users.len(), answers);
        all.ok_or_else(|| Failure::internal("the answer to a user query lacks some users"))
    }
}

/// Parses the user ids of a request.
pub(crate) fn parse_users(ids: Vec<String>) -> Result<Vec<UserId>, Failure> {
    check_count(ids.len())?;
    let users = ids.into_iter().map(UserId::parse);
    Ok(users.collect::<Result<_, _>>()?)
}

/// Rejects a request that names no user or too many.
pub(crate) fn check_count(users: usize) -> Result<(), Failure> {
    Failure::check_list("the list of users", users, "users_max", USERS_MAX)
}

/// Checks the changes of a profile.
pub(crate) fn profile_change(update: v1::ProfileUpdate) -> Result<ProfileChange, Failure> {
    let status = update.status.map(|status| -> Result<Status, Failure> {
        Ok(Status {
            text: text("status_bytes_max", status.text)?,
            until: time("until_ms", status.until_ms)?,
        })
    });
    Ok(ProfileChange {
        name: update
            .name
            .map(|name| text("user_name_bytes_max", name))
            .transpose()?,
        avatar_url: update
            .avatar_url
            .map(|url| text("avatar_url_bytes_max", url))
            .transpose()?,
        status: status.transpose()?,
        attributes: attributes(update.attributes)?,

        // Only the application backend sets these.
        tags: None,
        locked_fields: None,
        locked_for_all: None,
    })
}

/// Checks custom attributes.
pub(crate) fn attributes(given: HashMap<String, String>) -> Result<Attributes, Failure> {
    let mut attributes = Attributes::new();
    for (name, value) in given {
        if name.is_empty() {
            let message = "an attribute name is empty";
            return Err(Failure::new(Reason::InvalidRequest, message));
        }
        let name = text("attribute_name_bytes_max", name)?;
        let value = text("attributes_bytes_max", value)?;
        attributes.insert(name, value);
    }
    Ok(attributes)
}
