//! User accounts: profiles, and whether a user is banned or deleted.
//!
//! The user's shard stores bans and deletions. This node learns of them at once
//! ([`crate::account_changes`]), unless it is unreachable. So for each call it also queries the
//! shard, and caches the answer for [`ACCOUNT_CACHE_TTL`]. If the shard does not answer, the last
//! known state applies; unknown users are allowed.
//!
//! Owner of the state: [`Accounts`], with a lock that is held for one lookup.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use carillon_auth::caller::Caller;
use carillon_core::command::ChangeAccount;
use carillon_core::settings::Attributes;
use carillon_core::text::Text;
use carillon_core::users::{AccountChange, ProfileChange, Status};
use carillon_core::{CommandError, Slot, TimestampMs, UserId, UserTag};
use carillon_proto::internal;
use carillon_proto::v1::{self, user::Restriction};
use carillon_routing::scatter_gather::in_order;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::active_users::ActiveUsers;
use crate::{Gateway, now_ms};
use carillon_base::clock::now;
use carillon_base::convert;
use carillon_base::error::{Failure, Reason};
use carillon_base::limits::{USERS_MAX, text, time};

/// How long a cached account is valid.
pub const ACCOUNT_CACHE_TTL: Duration = Duration::from_secs(10);
/// How long a call waits for the user's shard.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of cached accounts.
const CACHED_ACCOUNTS_MAX: usize = 65_536;

/// The error for a banned or deleted user; `None` if there is no restriction.
type AccountRestriction = Option<Failure>;

/// A cache of account restrictions and tags, and the streams and calls that a ban ends.
#[derive(Default)]
pub(super) struct Accounts {
    cached: Mutex<HashMap<UserId, CachedAccount>>,
    /// The running streams and calls.
    pub active_users: Arc<ActiveUsers>,
}

struct CachedAccount {
    at: Instant,
    /// When the account was changed, by the clock of its shard. It grows with each change.
    changed_at_ms: i64,
    restriction: AccountRestriction,
    /// The user's tags, as set by the application backend; `None` if unknown.
    tags: Option<Vec<UserTag>>,
}

impl Accounts {
    /// Returns the cached restriction, and whether it is still valid.
    fn get(&self, user: &UserId, now: Instant) -> Option<(AccountRestriction, bool)> {
        let cached = self.cached.lock();
        let cached = cached.get(user)?;
        Some((
            cached.restriction.clone(),
            cached.at + ACCOUNT_CACHE_TTL > now,
        ))
    }

    /// The cached tags of a user, if known.
    fn tags(&self, user: &UserId) -> Option<Vec<UserTag>> {
        self.cached.lock().get(user)?.tags.clone()
    }

    /// Removes a user from the cache.
    pub fn invalidate(&self, user: &UserId) {
        self.cached.lock().remove(user);
    }

    /// Applies a changed account. If the user is banned or deleted, tells the user's streams and
    /// calls to end, and returns the channel that closes when they have ended.
    pub fn update(&self, user: &UserId, account: &v1::User) -> Option<mpsc::Receiver<Infallible>> {
        let restriction = self.store(user, Some(account), Instant::now())?;
        Some(self.active_users.end(user, &restriction))
    }

    /// Tells the streams and calls of a user to end, who was banned, deleted or signed out.
    pub fn disconnect(&self, user: &UserId, account: &v1::User) {
        self.update(user, account);
        if account.restriction.is_none() {
            let message = "the application backend has signed the user out";
            let signed_out = Failure::new(Reason::CredentialInvalid, message);
            self.active_users.end(user, &signed_out);
        }
    }

    /// Stores an account as read from its shard; `None` if the shard did not answer. Ignores an
    /// account that is older than the known one. Returns the last known restriction.
    fn store(&self, user: &UserId, account: Option<&v1::User>, now: Instant) -> AccountRestriction {
        let mut cached = self.cached.lock();
        if cached.len() >= CACHED_ACCOUNTS_MAX {
            cached.retain(|_, one| one.at + ACCOUNT_CACHE_TTL > now);
            if cached.len() >= CACHED_ACCOUNTS_MAX {
                // All accounts are queried again.
                cached.clear();
            }
        }
        let known = cached.entry(user.clone()).or_insert(CachedAccount {
            at: now,
            changed_at_ms: 0,
            restriction: None,
            tags: None,
        });
        known.at = now;
        if let Some(account) = account {
            let profile = account.profile.as_ref();
            let changed_at_ms = profile.map_or(0, |profile| profile.changed_at_ms);
            if changed_at_ms >= known.changed_at_ms {
                known.changed_at_ms = changed_at_ms;
                known.restriction = restriction_of(account);
                known.tags = Some(tags_of(account));
            }
        }
        known.restriction.clone()
    }
}

impl Gateway {
    /// Rejects a banned or deleted user. The application backend may still act for the user.
    pub(super) async fn check_account(
        &self,
        caller: &Caller,
        user: &UserId,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if matches!(caller, Caller::Backend(_)) {
            return Ok(());
        }
        let now = Instant::now();
        if let Some((restriction, true)) = self.accounts.get(user, now) {
            return restriction.map_or(Ok(()), Err);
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
        let restriction = self.accounts.store(user, account.as_ref(), now);
        restriction.map_or(Ok(()), Err)
    }

    /// Returns the tags of a user; `None` if the user's shard does not answer.
    pub(super) async fn tags(&self, user: &UserId) -> Option<Vec<UserTag>> {
        if let Some(tags) = self.accounts.tags(user) {
            return Some(tags);
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let users = self.users(std::slice::from_ref(user), deadline).await;
        Some(users.ok()?.first().map(tags_of).unwrap_or_default())
    }

    /// Erases a user's account data and bans the user permanently. Messages in conversations are
    /// erased separately.
    pub async fn erase_account(&self, user: &UserId, deadline: Instant) -> Result<(), Failure> {
        let command = ChangeAccount {
            user: user.clone(),
            change: AccountChange::Erase,
        };
        let record = self.execute(&command, deadline).await?;
        let account = convert::user(user, &record, now());
        self.announce_account(&account, deadline).await
    }

    /// Reads users, in the order of `users`.
    pub async fn users(
        &self,
        users: &[UserId],
        deadline: Instant,
    ) -> Result<Vec<v1::User>, Failure> {
        self.users_for(None, users, deadline).await
    }

    /// The same for a reader, who sees no status of users who block them.
    pub(super) async fn users_for(
        &self,
        reader: Option<&UserId>,
        users: &[UserId],
        deadline: Instant,
    ) -> Result<Vec<v1::User>, Failure> {
        let ask = |slot: Slot, users: Vec<UserId>| async move {
            let user_ids = users.iter().map(|user| user.as_str().to_owned());
            let query = internal::UsersQuery {
                user_ids: user_ids.collect(),
                now_ms: now_ms(),
                is_brief: false,
                reader_id: reader.map_or_else(String::new, |reader| reader.as_str().to_owned()),
            };
            let answer = self.query(slot, query, deadline).await;
            answer.map(|answer| answer.users)
        };
        let answers = self
            .router
            .ask_shards(users, UserId::slot, deadline, ask)
            .await?;
        let all = in_order(users.len(), answers);
        all.ok_or_else(|| Failure::internal("the answer to a user query lacks some users"))
    }
}

fn tags_of(user: &v1::User) -> Vec<UserTag> {
    let tags = user.tags.iter();
    tags.filter_map(|tag| UserTag::copied(tag).ok()).collect()
}

fn restriction_of(user: &v1::User) -> AccountRestriction {
    let error = match user.restriction.as_ref()? {
        Restriction::Ban(ban) => CommandError::Banned {
            until: (ban.until_ms != 0).then_some(TimestampMs(ban.until_ms)),
            reason: Text::parse(ban.reason.clone()).unwrap_or_default(),
        },
        Restriction::DeletedAtMs(_) => CommandError::UserDeleted,
    };
    Some(error.into())
}

/// Parses the user ids of a request.
pub(super) fn parse_users(ids: Vec<String>) -> Result<Vec<UserId>, Failure> {
    check_count(ids.len())?;
    let users = ids.into_iter().map(UserId::parse);
    Ok(users.collect::<Result<_, _>>()?)
}

/// Rejects a request that names no user or too many.
pub(super) fn check_count(users: usize) -> Result<(), Failure> {
    Failure::check_list("the list of users", users, "users_max", USERS_MAX)
}

/// Checks the changes of a profile.
pub(super) fn profile_change(update: v1::ProfileUpdate) -> Result<ProfileChange, Failure> {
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

        // Users cannot set their own tags.
        tags: None,
    })
}

/// Checks custom attributes.
pub(super) fn attributes(given: HashMap<String, String>) -> Result<Attributes, Failure> {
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

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn cached_accounts_expire_and_are_limited() {
        let accounts = Accounts::default();
        let start = Instant::now();
        let user = |number: usize| UserId::parse(format!("user{number}")).expect("an id");
        accounts.store(&user(0), None, start);
        assert_eq!(accounts.get(&user(0), start), Some((None, true)));
        let later = start + ACCOUNT_CACHE_TTL;
        assert_eq!(accounts.get(&user(0), later), Some((None, false)));
        for number in 1..=CACHED_ACCOUNTS_MAX {
            accounts.store(&user(number), None, later);
        }
        assert_eq!(accounts.get(&user(0), later), None);
        assert!(accounts.cached.lock().len() <= CACHED_ACCOUNTS_MAX);
    }

    fn account(changed_at_ms: i64, restriction: Option<Restriction>) -> v1::User {
        v1::User {
            profile: Some(v1::Profile {
                changed_at_ms,
                ..Default::default()
            }),
            restriction,
            tags: Vec::new(),
        }
    }

    #[test]
    fn ban_replaces_older_accounts_only() {
        let accounts = Accounts::default();
        let (al, now) = (UserId::copied("al").expect("an id"), Instant::now());
        let ban = v1::Ban {
            until_ms: 0,
            reason: "spam".to_owned(),
        };
        let banned = account(2, Some(Restriction::Ban(ban)));
        assert_eq!(accounts.store(&al, Some(&account(1, None)), now), None);
        assert!(accounts.update(&al, &banned).is_some());
        // A query that began before the ban is answered after it, and another one fails.
        for late in [Some(&account(1, None)), None] {
            let restriction = accounts.store(&al, late, now);
            assert_eq!(restriction.map(|why| why.reason), Some(Reason::Banned));
        }
        assert!(accounts.update(&al, &account(3, None)).is_none());
        assert!(accounts.update(&al, &banned).is_none(), "a late ban");
    }

    #[tokio::test]
    async fn sign_out_ends_calls_but_not_later_ones() {
        let accounts = Accounts::default();
        let al = UserId::copied("al").expect("an id");
        let work = || std::future::ready(Ok(()));
        let mut call = accounts.active_users.begin(&al);
        accounts.disconnect(&al, &account(1, None));
        let failure = call.run(work()).await.expect_err("the call must end");
        assert_eq!(failure.reason, Reason::CredentialInvalid);
        let mut later = accounts.active_users.begin(&al);
        assert_eq!(later.run(work()).await, Ok(()));
    }
}
