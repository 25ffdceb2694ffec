//! Registers the push target of a device. A push token must notify only its latest owner, for example
//! after Bob has logged in on Ann's phone. The owners may be in different shards, so this takes steps:
//!
//! 1. The user's shard stores the target, unconfirmed.
//! 2. The shard of the token's hash adds the device to the token's *claim*, and names earlier owners.
//! 3. The shards of these owners revoke their targets.
//! 4. The user's shard confirms the target, which then gets notifications.
//!
//! A *target* is where the notifications of a device go. A *registration* is the id of one setting
//! of a token on a device. Each later step names it, so a late step cannot change a newer target.
//! The steps can be repeated.
//!
//! Has no state.

use carillon_api::error::Failure;
use carillon_core::command::{
    ChangePushTarget, ClaimPushToken, ReleasePushToken, RoutedCommand, SetPushTarget,
};
use carillon_core::notifications::push::{PushTargetChange, TOKEN_OWNERS_MAX, TokenOwner};
use carillon_core::records::PushTargetRecord;
use carillon_core::tenants::Tenant;
use carillon_core::{CommandError, DeviceId, UserId};
use tokio::time::Instant;

use crate::operation::OperationError;
use crate::query;
use crate::router::Router;

/// How often a registration tries a claim that is full: one with `TOKEN_OWNERS_MAX` owners.
/// Concurrent registrations can fill it again after each attempt.
const CLAIMS_MAX: usize = 3;

impl Router {
    /// Sets the push target of a device, and deletes all other targets with its token. After an
    /// error the device may have no target, so the caller must retry.
    pub async fn set_push_target(
        &self,
        command: &SetPushTarget,
        tenant: Tenant<'_>,
        deadline: Instant,
    ) -> Result<Result<(), CommandError>, OperationError> {
        // The target is confirmed at once if it has owned this token before. No further step is
        // needed then.
        let set = match self.command(command, deadline).await? {
            Ok(set) if !set.is_confirmed => set,
            other => return Ok(other.map(drop)),
        };

        let claim = ClaimPushToken {
            token: command.destination.address.token_hash(tenant),
            owner: TokenOwner {
                user: command.user.clone(),
                device: command.device.clone(),
                registration: set.registration,
            },
        };
        let change = |owner: &TokenOwner, change| ChangePushTarget {
            user: owner.user.clone(),
            device: owner.device.clone(),
            change,
        };

        for _ in 0..CLAIMS_MAX {
            let claimed = self.infallible_command(&claim, deadline).await?;
            // Earlier owners stay in the claim until their targets are deleted. So a retry, or a
            // concurrent registration, still finds and revokes them. A background job of the
            // owner's shard usually releases them.
            for owner in &claimed.earlier {
                let revoke = change(owner, PushTargetChange::Revoke(owner.registration));
                self.infallible_command(&revoke, deadline).await?;
                // The claim is full, so its revoked owners must leave it before the next attempt.
                if !claimed.is_claimed {
                    let release = ReleasePushToken {
                        token: claim.token,
                        registration: owner.registration,
                    };
                    self.infallible_command(&release, deadline).await?;
                }
            }

            if claimed.is_claimed {
                let confirm = change(&claim.owner, PushTargetChange::Confirm(set.registration));
                return self.command(&confirm, deadline).await;
            }
        }
        Err(OperationError::Overloaded {
            limit: "token_owners_max",
            max: TOKEN_OWNERS_MAX as u64,
        })
    }

    /// Reads the confirmed push targets of a user, with their tokens and keys, by device id.
    pub async fn push_targets(
        &self,
        user: &UserId,
        deadline: Instant,
    ) -> Result<Vec<(DeviceId, PushTargetRecord)>, Failure> {
        let query = query::PushTargets { user: user.clone() };
        Ok(self.query(query, deadline).await??)
    }

    /// Executes a command that no shard rejects. A rejection is a bug, so it becomes an internal
    /// error.
    pub(crate) async fn infallible_command<C: RoutedCommand>(
        &self,
        command: &C,
        deadline: Instant,
    ) -> Result<C::Reply, OperationError> {
        let reply = self.command(command, deadline).await?;
        reply.map_err(|error| OperationError::unexpected_answer("a push command", error))
    }
}
