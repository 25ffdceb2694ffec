//! What this node knows of accounts: their restrictions and their tags.
//!
//! Each call checks its user here, instead of asking the user's shard. Accounts arrive from queries
//! and from announcements, in any order, so `changed_at_ms` decides which is newer. An expired
//! account still has a use: it applies when the shard does not answer.
//!
//! Owner of the state: [`AccountCache`], with a lock that is held for one lookup.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_core::text::Text;
use carillon_core::{CommandError, TimestampMs, UserId, UserTag};
use carillon_proto::v1::{self, user::Restriction};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::accounts::active_users::ActiveUsers;

/// How long a cached account is valid.
pub const ACCOUNT_CACHE_TTL: Duration = Duration::from_secs(10);
/// Number of cached accounts from which expired ones are evicted.
const ACCOUNTS_SWEEP_MIN: usize = 32_768;
/// Maximum number of valid accounts that an eviction keeps.
const ACCOUNTS_KEPT_MAX: usize = 1 << 20;

/// Why the calls of a user may be rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AccountRestriction {
    /// The error for a banned or deleted user.
    failure: Option<Failure>,
    /// Tokens that were issued before this time are revoked; 0: none is.
    tokens_revoked_before_ms: i64,
}

impl AccountRestriction {
    /// Rejects a revoked token, and a banned or deleted user.
    pub fn check(self, caller: &Caller) -> Result<(), Failure> {
        if self.revokes(caller.token_issued_at_ms()) {
            return Err(self.revoked());
        }
        self.failure.map_or(Ok(()), Err)
    }

    fn revokes(&self, token_issued_at_ms: Option<i64>) -> bool {
        token_issued_at_ms.is_some_and(|at_ms| at_ms < self.tokens_revoked_before_ms)
    }

    /// The reason is that of an expired token, so that clients ask for a new one.
    fn revoked(&self) -> Failure {
        // `iat` is in seconds, so the time is rounded up.
        let message = format!(
            "the token is revoked; get a new one, whose claim iat is at least {}",
            self.tokens_revoked_before_ms.unsigned_abs().div_ceil(1_000)
        );
        Failure::new(Reason::TokenExpired, message)
    }
}

/// A cache of account restrictions and tags, and the streams and calls that a ban ends.
#[derive(Default)]
pub(crate) struct AccountCache {
    cached: Mutex<HashMap<UserId, CachedAccount>>,
    /// The running streams and calls.
    pub active_users: Arc<ActiveUsers>,
}

struct CachedAccount {
    /// When the entry was last stored, also after a failed query.
    at: Instant,
    /// When the account was changed, by the clock of its shard. It grows with each change.
    changed_at_ms: i64,
    restriction: AccountRestriction,
    /// The user's tags, as set by the application backend; `None` if unknown.
    tags: Option<Vec<UserTag>>,
}

impl AccountCache {
    /// Returns the cached restriction, and whether it is younger than [`ACCOUNT_CACHE_TTL`].
    pub(super) fn get(&self, user: &UserId, now: Instant) -> Option<(AccountRestriction, bool)> {
        let cached = self.cached.lock();
        let cached = cached.get(user)?;
        Some((
            cached.restriction.clone(),
            cached.at + ACCOUNT_CACHE_TTL > now,
        ))
    }

    /// The cached tags of a user, if known.
    pub(super) fn tags(&self, user: &UserId) -> Option<Vec<UserTag>> {
        self.cached.lock().get(user)?.tags.clone()
    }

    /// Removes a user from the cache.
    pub fn invalidate(&self, user: &UserId) {
        self.cached.lock().remove(user);
    }

    /// Applies a changed account. If it has a restriction, tells the streams and calls that it
    /// rejects to end, and returns the channel that closes when they have ended.
    pub fn update(&self, user: &UserId, account: &v1::User) -> Option<mpsc::Receiver<Infallible>> {
        let restriction = self.store(user, Some(account), Instant::now());
        if let Some(failure) = &restriction.failure {
            return Some(self.active_users.end(user, failure));
        }
        (restriction.tokens_revoked_before_ms > 0).then(|| {
            let is_revoked = |issued_at_ms| restriction.revokes(issued_at_ms);
            self.active_users
                .end_if(user, &restriction.revoked(), is_revoked)
        })
    }

    /// Tells the streams and calls of a user to end, who was banned, deleted or signed out.
    pub fn disconnect(&self, user: &UserId, account: &v1::User) {
        self.update(user, account);
        // `update` has ended all activities of a banned or deleted user. This is a sign-out.
        if account.restriction.is_none() {
            let message = "the application backend has signed the user out";
            let signed_out = Failure::new(Reason::CredentialInvalid, message);
            self.active_users.end(user, &signed_out);
        }
    }

    /// Stores an account as read from its shard; `None` if the shard did not answer. Ignores an
    /// account that is older than the known one. Returns the last known restriction.
    pub(super) fn store(
        &self,
        user: &UserId,
        account: Option<&v1::User>,
        now: Instant,
    ) -> AccountRestriction {
        let mut cached = self.cached.lock();
        // Evict only when the map would otherwise grow.
        if cached.len() >= ACCOUNTS_SWEEP_MIN.max(cached.capacity()) {
            cached.retain(|_, account| account.at + ACCOUNT_CACHE_TTL > now);
            if cached.len() > ACCOUNTS_KEPT_MAX {
                // All accounts are queried again.
                cached.clear();
            }
            // The next eviction waits until the number has doubled, so each account pays for one.
            let kept = cached.len();
            cached.reserve(kept);
        }

        // The id may be a slice of a request, which the cache must not keep.
        let user = UserId::copied(user.as_str()).unwrap_or_else(|_| user.clone());
        let known = cached.entry(user).or_insert(CachedAccount {
            at: now,
            changed_at_ms: 0,
            restriction: AccountRestriction::default(),
            tags: None,
        });
        // A failed query renews the entry, too, so that not each call waits for an unreachable
        // shard.
        known.at = now;

        if let Some(account) = account {
            let profile = account.profile.as_ref();
            let changed_at_ms = profile.map_or(0, |profile| profile.changed_at_ms);
            // An equal time must pass: a temporary ban ends without a change of the record, and the
            // shard then reports the same account without it.
            if changed_at_ms >= known.changed_at_ms {
                known.changed_at_ms = changed_at_ms;
                known.restriction = AccountRestriction {
                    failure: failure_of(account),
                    tokens_revoked_before_ms: account.tokens_revoked_before_ms,
                };
                known.tags = Some(tags_of(account));
            }
        }
        known.restriction.clone()
    }
}

pub(super) fn tags_of(user: &v1::User) -> Vec<UserTag> {
    let tags = user.tags.iter();
    tags.filter_map(|tag| UserTag::copied(tag).ok()).collect()
}

fn failure_of(user: &v1::User) -> Option<Failure> {
    let error = match user.restriction.as_ref()? {
        Restriction::Ban(ban) => CommandError::Banned {
            until: (ban.until_ms != 0).then_some(TimestampMs(ban.until_ms)),
            reason: Text::parse(ban.reason.clone()).unwrap_or_default(),
        },
        Restriction::DeletedAtMs(_) => CommandError::UserDeleted,
    };
    Some(error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_accounts_are_evicted_and_valid_ones_stay() {
        let accounts = AccountCache::default();
        let start = Instant::now();
        let user = |number: usize| UserId::parse(format!("user{number}")).expect("an id");
        accounts.store(&user(0), None, start);
        assert_eq!(
            accounts.get(&user(0), start),
            Some((AccountRestriction::default(), true))
        );
        let later = start + ACCOUNT_CACHE_TTL;
        assert_eq!(
            accounts.get(&user(0), later),
            Some((AccountRestriction::default(), false))
        );
        for number in 1..=4 * ACCOUNTS_SWEEP_MIN {
            accounts.store(&user(number), None, later);
        }
        assert_eq!(accounts.get(&user(0), later), None);
        assert_eq!(accounts.cached.lock().len(), 4 * ACCOUNTS_SWEEP_MIN);
    }

    fn account(changed_at_ms: i64, restriction: Option<Restriction>) -> v1::User {
        v1::User {
            profile: Some(v1::Profile {
                changed_at_ms,
                ..Default::default()
            }),
            restriction,
            ..Default::default()
        }
    }

    #[test]
    fn ban_replaces_older_accounts_only() {
        let accounts = AccountCache::default();
        let (al, now) = (UserId::copied("al").expect("an id"), Instant::now());
        let ban = v1::Ban {
            until_ms: 0,
            reason: "spam".to_owned(),
        };
        let banned = account(2, Some(Restriction::Ban(ban)));
        assert_eq!(
            accounts.store(&al, Some(&account(1, None)), now).failure,
            None
        );
        assert!(accounts.update(&al, &banned).is_some());
        // A query that began before the ban is answered after it, and another one fails.
        for late in [Some(&account(1, None)), None] {
            let restriction = accounts.store(&al, late, now);
            assert_eq!(
                restriction.failure.map(|why| why.reason),
                Some(Reason::Banned)
            );
        }
        assert!(accounts.update(&al, &account(3, None)).is_none());
        assert!(accounts.update(&al, &banned).is_none(), "a late ban");
    }

    #[tokio::test]
    async fn sign_out_ends_calls_but_not_later_ones() {
        let accounts = AccountCache::default();
        let al = UserId::copied("al").expect("an id");
        let work = || std::future::ready(Ok(()));
        let mut call = accounts.active_users.begin(&Caller::Anyone, &al);
        accounts.disconnect(&al, &account(1, None));
        let failure = call.run(work()).await.expect_err("the call must end");
        assert_eq!(failure.reason, Reason::CredentialInvalid);
        let mut later = accounts.active_users.begin(&Caller::Anyone, &al);
        assert_eq!(later.run(work()).await, Ok(()));
    }
}
