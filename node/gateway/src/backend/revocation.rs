//! `RevokeTokens`: rejects the tokens of a user that were issued before some time.
//!
//! The user's account stores that time, and nodes compare it with the claim `iat` of a token.
//! `change_account` stores a change, and returns when the nodes know of it.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::now;
use carillon_core::command::ChangeAccount;
use carillon_core::users::AccountChange;
use carillon_core::{TimestampMs, UserId};
use carillon_proto::v1;

use crate::backend::{Call, MS_PER_SECOND};

/// The earliest time of a revocation, in 1973. A smaller number is a time in seconds, like `iat`,
/// and would revoke no token.
const ISSUED_BEFORE_MS_MIN: i64 = 100_000_000_000;

impl Call {
    pub(super) async fn revoke_tokens(
        &self,
        request: v1::RevokeTokensRequest,
    ) -> Result<v1::RevokeTokensResponse, Failure> {
        let user = UserId::parse(request.user_id)?;
        let clock_skew = self.gateway.limits.token_clock_skew;
        let issued_before = issued_before(request.issued_before_ms, now(), clock_skew)?;
        let change = AccountChange::RevokeTokens { issued_before };
        self.change_account(user.clone(), change.clone()).await?;
        // The change also removes push targets, the addresses of a device's notifications. Until
        // all nodes knew of the first change, a revoked token could still set one. So the change
        // runs a second time.
        let again = ChangeAccount {
            user: user.clone(),
            change,
        };
        let user = Some(self.execute(&user, &again).await?);
        Ok(v1::RevokeTokensResponse { user })
    }
}

/// The time before which tokens are revoked. By default it covers each token that the cluster can
/// have accepted until now. A later time would lock the user out, and could not be undone.
fn issued_before(
    requested_ms: i64,
    now: TimestampMs,
    clock_skew: Duration,
) -> Result<TimestampMs, Failure> {
    // The cluster accepts an `iat` up to `clock_skew` ahead of its clock. `iat` has whole seconds,
    // so the second after that is the first that no accepted token can have.
    let skew_s = i64::try_from(clock_skew.as_secs()).unwrap_or(i64::MAX);
    let latest_s = (now.0 / MS_PER_SECOND + 1).saturating_add(skew_s);
    let latest_ms = latest_s.saturating_mul(MS_PER_SECOND);
    if requested_ms == 0 {
        Ok(TimestampMs(latest_ms))
    } else if (ISSUED_BEFORE_MS_MIN..=latest_ms).contains(&requested_ms) {
        Ok(TimestampMs(requested_ms))
    } else {
        let message = format!(
            "issued_before_ms is {requested_ms}; give milliseconds since 1970, not seconds, at \
             most {latest_ms}, or 0 for all tokens"
        );
        Err(Failure::new(Reason::InvalidRequest, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE_MS: i64 = 2_000_000_000_000;

    fn time(requested_ms: i64) -> Option<TimestampMs> {
        issued_before(
            requested_ms,
            TimestampMs(BASE_MS + 500),
            Duration::from_secs(30),
        )
        .ok()
    }

    #[test]
    fn revocation_covers_tokens_of_a_signer_whose_clock_is_ahead() {
        // At this time the cluster accepts an `iat` of up to 30 s after the base.
        assert_eq!(time(0), Some(TimestampMs(BASE_MS + 31_000)));
        assert_eq!(time(BASE_MS + 400), Some(TimestampMs(BASE_MS + 400)));
        assert_eq!((time(BASE_MS + 31_001), time(-1)), (None, None));
    }

    #[test]
    fn time_in_seconds_is_rejected() {
        assert_eq!(time(BASE_MS / MS_PER_SECOND), None);
    }
}
