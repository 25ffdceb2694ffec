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
/// Writes with which users protect themselves. Only these use their reserve when the tenant has no
/// budget, because a tenant key can act as any number of users.
const PROTECTIVE_WRITES: [&str; 6] = [
    "BlockUser",
    "DeleteDevice",
    "RemoveFollowers",
    "RemoveMembers",
    "Unfollow",
    "UpdateSettings",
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

        let (Actor { caller, user }, now) = (actor, Instant::now());
        if method.quota() == Quota::Sends {
            self.tenants.acquire_send(caller, user)?;
            return self.pay_message(actor, size_bytes, now).await;
        }
        let price = size_bytes as u64 + WRITE_BYTES;
        if !PROTECTIVE_WRITES.contains(&method.name()) {
            self.tenants.check_bytes(caller, user, price)?;
        }
        let paid = self.pay_storage(actor, size_bytes, now).await;

        // The reserve is an allowance under the key of user and method, at a multiple of the price.
        // The budget never refills it: it lives on the bucket's free start and rate.
        if paid.is_err() {
            let key = method_key(user.as_bytes(), method.name());
            let rate_limiter = &self.admission.rate_limiter;
            if rate_limiter.take_allowance(caller, &key, price * RESERVE_PART, now) {
                self.tenants.count_bytes(user, price);
                return Ok(());
            }
        }
        paid
    }

    /// [`Intake::pay_storage`] for a message, which then counts in the usage of its sender's tenant.
    pub(crate) async fn pay_message(
        &self,
        actor: Actor<'_>,
        size_bytes: usize,
        now: Instant,
    ) -> Result<(), Failure> {
        self.pay_storage(actor, size_bytes, now).await?;
        self.tenants.count_message(actor.user);
        Ok(())
    }

    /// Counts a write against the budgets of its user and of their tenant, if the caller has these.
    ///
    /// # Errors
    /// QUOTA_REACHED when both the allowance and the user's budget are too small, or the tenant's is.
    pub(crate) async fn pay_storage(
        &self,
        actor: Actor<'_>,
        size_bytes: usize,
        now: Instant,
    ) -> Result<(), Failure> {
        let Actor { caller, user } = actor;
        let price = size_bytes as u64 + WRITE_BYTES;
        self.tenants.check_bytes(caller, user, price)?;
        let rate_limiter = &self.admission.rate_limiter;
        if let Some(per_day) = self.admission.limits.consent.stored_bytes_per_day(caller)
            && !rate_limiter.take_allowance(caller, user.as_bytes(), price, now)
        {
            // Boxed: otherwise each idle stream would hold the memory of a command.
            Box::pin(self.pay_and_refill(actor, price, per_day)).await?;
        }
        self.tenants.count_bytes(user, price);
        Ok(())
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
    fn lists_of_writes_name_methods_that_write() {
        for name in FREE_WRITES.into_iter().chain(PROTECTIVE_WRITES) {
            let is_write = |method: &Method| method.name() == name && !method.is_read();
            assert!(Method::all().any(is_write), "{name}");
        }
    }
}
