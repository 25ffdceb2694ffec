//! Decides how much of this node each caller may use.
//!
//! - [`guard`]: the layer in front of all services. It admits calls to the [`budget`] of their
//!   caller. [`socket`]: limits the bytes that a connection reads.
//! - [`rate_limiter`]: the rate limits of users, devices and conversations.
//! - [`work`] and [`pacer`]: limit the processor time of a user's calls and streams.
//! - [`bound_keys`]: the calls that an API key with users or conversations may make.
//! - [`call_log`]: request ids, and the lines and spans that callers may cause.
//! - [`limits`]: the values that an operator may change.
//!
//! A *budget* limits the calls, streams and bytes that one caller has in the node at the same time.
//!
//! Owner of the state: [`Admission`]. Of the gateway, this module uses only the audit log.

pub(crate) mod bound_keys;
pub(crate) mod budget;
pub(crate) mod call_log;
pub mod guard;
pub mod limits;
pub(crate) mod pacer;
pub(crate) mod rate_limiter;
pub(crate) mod socket;
pub(crate) mod work;

use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_ports::security::Security;

use crate::admission::budget::Budgets;
use crate::admission::call_log::CallLog;
use crate::admission::limits::Limits;
use crate::admission::rate_limiter::RateLimiter;
use crate::admission::work::Turns;
use crate::audit::Audit;

/// Interval at which the credentials of streams and waiting calls are checked again.
/// A stream can outlive its token by this time; a shorter one wakes idle streams more often.
pub(crate) const CREDENTIALS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies callers, and counts what each of them uses on this node.
pub struct Admission {
    pub(crate) limits: Arc<Limits>,
    pub(crate) security: Arc<Security>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) rate_limiter: Arc<RateLimiter>,
    pub(crate) budgets: Arc<Budgets>,
    call_log: CallLog,
    turns: Turns,
}

impl Admission {
    pub(crate) fn new(
        limits: Arc<Limits>,
        security: Arc<Security>,
        audit: Audit,
        call_log: CallLog,
    ) -> Self {
        Self {
            rate_limiter: Arc::new(RateLimiter::new(limits.rate_limits.clone())),
            budgets: Budgets::new(&limits),
            turns: Turns::default(),
            audit: Arc::new(audit),
            call_log,
            limits,
            security,
        }
    }

    /// Rejects a user's call of `Chat`, or the frame that does the same, if the configuration
    /// reserves that call for the application backend.
    pub(crate) fn check_not_reserved(&self, caller: &Caller, call: &str) -> Result<(), Failure> {
        if self.limits.consent.denies_call(caller, call) {
            let message = format!("{call} is reserved for the application backend; use an API key");
            return Err(Failure::new(Reason::NotAllowed, message));
        }
        Ok(())
    }

    /// Waits until the caller's credentials become invalid. Never returns in development mode.
    pub(crate) async fn wait_until_revoked(&self, caller: &Caller) -> Failure {
        // Only development mode has this caller, who has no credentials.
        if *caller == Caller::Anyone {
            return std::future::pending().await;
        }
        let mut changes = self.security.watch_changes();
        loop {
            if let Err(failure) = self.security.revalidate(caller) {
                return failure;
            }
            // Check again when the keys change, and after the interval, because a token expires
            // without a change. `changed` fails only when the node stops.
            let _ = tokio::time::timeout(CREDENTIALS_CHECK_INTERVAL, changes.changed()).await;
        }
    }
}
