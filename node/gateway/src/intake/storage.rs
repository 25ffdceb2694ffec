//! The daily budget of stored bytes. Each message on a stream and each call that writes pays with
//! its size, so a new call needs no code for it.
//!
//! The budget is in the user's shard. A node takes a part of it in advance, the **allowance**, and
//! pays from that first. So an ordinary send needs no further command.
//!
//! An allowance is a token bucket (`STORAGE_ALLOWANCE`). It starts full with 256 KiB, and gains 16
//! bytes a second without charge. So a user who writes little never touches the budget.
//!
//! Owner of the state: the rate limiter has the allowances.

use std::time::Duration;

use carillon_api::error::Failure;
use carillon_config::rate_limits::method_key;
use carillon_core::command::SpendBudget;
use carillon_core::users::budget::Expense;
use carillon_proto::methods::Method;
use carillon_proto::policy::Quota;
use tokio::time::Instant;

use crate::intake::{Actor, Intake};

/// The bytes that each write counts besides its own, for its keys and inbox entries.
const WRITE_BYTES: u64 = 256;
/// The bytes that a node moves from the budget to the allowance, for the next writes.
const REFILL_BYTES: u64 = 32 << 10;
/// Maximum time that a write waits for the user's shard.
const REFILL_WAIT_MAX: Duration = Duration::from_secs(1);
/// Writes that store nothing, change what is paid already, or have a budget of their own. A report
/// pays for large copies later.
const FREE_WRITES: [&str; 6] = [
    "CancelScheduledMessage",
    "CreateReport",
    "DeleteConversation",
    "DeleteMessage",
    "MarkRead",
    "SendPartialMessage",
];
/// The reserve of a method is this fraction (1/8) of an allowance: about 100 small calls. All
/// allowances have the same size, so the price is multiplied by this instead.
const RESERVE_PART: u64 = 8;

impl Intake {
    /// Like [`Intake::pay_storage`], for any unary call. Each method that sends no message has a
    /// reserve of its own, so a user without budget can still block, mute or leave.
    pub(crate) async fn pay_storage_of_call(
        &self,
        actor: Actor<'_>,
        method: &Method,
        size_bytes: usize,
    ) -> Result<(), Failure> {
        if method.is_read() || FREE_WRITES.contains(&method.name()) {
            return Ok(());
        }

        let now = Instant::now();
        let paid = self.pay_storage(actor, size_bytes, now).await;

        // The reserve is an allowance under the key of user and method, at a multiple of the price.
        // The budget never refills it: it lives on the bucket's free start and rate.
        if paid.is_err() && method.quota() != Quota::Sends {
            let key = method_key(actor.user.as_bytes(), method.name());
            let price = (size_bytes as u64 + WRITE_BYTES) * RESERVE_PART;
            let rate_limiter = &self.admission.rate_limiter;
            if rate_limiter.take_allowance(actor.caller, &key, price, now) {
                return Ok(());
            }
        }
        paid
    }

    /// Counts a write against the budget of its user, if the caller has one.
    ///
    /// # Errors
    /// QUOTA_REACHED when both the allowance and the budget are too small.
    pub(crate) async fn pay_storage(
        &self,
        actor: Actor<'_>,
        size_bytes: usize,
        now: Instant,
    ) -> Result<(), Failure> {
        let Actor { caller, user } = actor;
        let Some(per_day) = self.admission.limits.consent.stored_bytes_per_day(caller) else {
            return Ok(());
        };
        let price = size_bytes as u64 + WRITE_BYTES;
        let rate_limiter = &self.admission.rate_limiter;
        if rate_limiter.take_allowance(caller, user.as_bytes(), price, now) {
            return Ok(());
        }
        // Boxed: otherwise each idle stream would hold the memory of a command.
        Box::pin(self.pay_and_refill(actor, price, per_day)).await
    }

    /// Spends the price of this write, and the next allowance, from the budget in the user's shard.
    async fn pay_and_refill(
        &self,
        Actor { caller, user }: Actor<'_>,
        price: u64,
        per_day: u64,
    ) -> Result<(), Failure> {
        let command = SpendBudget {
            user: user.clone(),
            expense: Expense::Storage {
                // The shard counts an id once, so a command that is sent again is not paid twice.
                id: rand::random(),
                size_bytes: price + REFILL_BYTES,
            },
            per_day,
        };
        let deadline = Instant::now() + REFILL_WAIT_MAX;
        // Only a rejection fails the write. After a timeout the write and the allowance are free: a
        // shard that does not answer must not stop its users' sends to all other shards.
        if let Ok(Err(rejection)) = self.shards.router.command(&command, deadline).await {
            return Err(rejection.into());
        }
        let rate_limiter = &self.admission.rate_limiter;
        rate_limiter.add_allowance(caller, user.as_bytes(), REFILL_BYTES, Instant::now());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_writes_name_methods_that_write() {
        for name in FREE_WRITES {
            let is_write = |method: &Method| method.name() == name && !method.is_read();
            assert!(Method::all().any(is_write), "{name}");
        }
    }
}
