//! Push targets, and the claims of their tokens. [`crate::notifications::push`] has the steps of a registration.
//!
//! A *target* is the push address of one device, and is stored with its user. A *claim* lists the
//! registrations of one token, in the token's slot. It finds the earlier owner when a phone changes hands.
//!
//! A *registration* stores the target, appends it to the claim, revokes the earlier owners, and
//! confirms the target. Only a confirmed target gets notifications, so a token never serves two
//! users. A result is `Untrusted` if the credential that has set the target has ended.
//!
//! Invariant: [`crate::records::PushDevices`] names exactly the devices with a target, and each of
//! them has a device record.

use super::push_deletion::delete_target;
use crate::apply::{Apply, ApplyContext};
use crate::command::{ChangePushTarget, ClaimPushToken, ReleasePushToken, SetPushTarget};
use crate::error::CommandError;
use crate::ids::{DeviceId, TimestampMs, UserId};
use crate::inbox::apply::entries::set_has_push_targets;
use crate::keys::{SlotKeys, UserKeys};
use crate::notifications::PushReport;
use crate::notifications::push::{
    Outcome, PUSH_TARGETS_MAX, PushTargetChange, TOKEN_OWNERS_MAX, UNTRUSTED_RETENTION_MS,
};
use crate::read;
use crate::records::PushTargetRecord;
use crate::reply::{PushTargetSet, TokenClaimed};
use crate::users::apply::devices;
use crate::view::View;

impl Apply for SetPushTarget {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<PushTargetSet, CommandError> {
        let SetPushTarget {
            user,
            device,
            destination,
            credential,
        } = self;
        let owner = read::user(view, &user);
        owner.account.check(cx.at)?;
        // A call that was in flight during `RevokeTokens` must not leave a target behind.
        if credential.is_revoked(owner.tokens_revoked_before) {
            return Err(CommandError::CredentialRevoked);
        }

        let key = UserKeys::new(&user).push_targets().key(&device);
        let tenant = cx.batch.tenancy.index_of(user.as_str());
        let token = destination.address.token_hash(tenant);
        // Concurrent calls of a device share one registration. Two could delete each other.
        let has_token =
            |known: &PushTargetRecord| known.destination.address.token_hash(tenant) == token;
        let record = match key.get(view).filter(has_token) {
            Some(known) => PushTargetRecord {
                registered_at: known.registered_at.max(cx.at),
                // The result is void for another destination, and `Untrusted` for a new credential.
                last_result: known.last_result.filter(|last| {
                    known.destination == destination && last.outcome != Outcome::Untrusted
                }),
                destination,
                credential,
                ..known
            },
            None => {
                delete_target(view, cx, &user, &device);
                devices::ensure_device(view, cx, &user, &device);
                add_device(view, cx, &user, &device);
                PushTargetRecord {
                    // The number is unique in the cluster. So it identifies the registration also
                    // in a claim, whose owners come from any shard.
                    registration: cx.version(),
                    is_confirmed: false,
                    registered_at: cx.at,
                    destination,
                    credential,
                    last_result: None,
                }
            }
        };

        cx.save(view, &key, &record);
        Ok(PushTargetSet {
            registration: record.registration,
            is_confirmed: record.is_confirmed,
        })
    }
}

/// Lists a device among those with a target. At the limit, deletes the least recently used target.
fn add_device(view: &mut impl View, cx: &mut ApplyContext<'_>, user: &UserId, device: &DeviceId) {
    let keys = UserKeys::new(user);
    let mut listed = keys.push_devices().get(view).unwrap_or_default();
    if listed.devices.len() >= PUSH_TARGETS_MAX {
        let used_at = |device: &&DeviceId| -> Option<TimestampMs> {
            let seen_at = keys.devices().get(view, *device)?.seen_at;
            let target = keys.push_targets().get(view, *device)?;
            Some(seen_at.max(target.registered_at))
        };
        if let Some(oldest) = listed.devices.iter().min_by_key(used_at).cloned() {
            delete_target(view, cx, user, &oldest);
            listed.devices.retain(|other| *other != oldest);
        }
    }
    listed.devices.push(device.clone());
    listed.devices.sort_unstable();
    cx.save(view, &keys.push_devices(), &listed);
    set_has_push_targets(view, cx, &keys, true);
}

/// Stores the result of a send with its target, or deletes a target that the provider no longer
/// knows, or whose credential has ended long ago. Returns false if the device has another target
/// now, or none.
pub(crate) fn store_result(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    report: &PushReport,
) -> bool {
    let key = UserKeys::new(&report.user)
        .push_targets()
        .key(&report.device);
    let target = key.get(view);
    let Some(mut target) = target.filter(|target| target.registration == report.registration)
    else {
        return false;
    };

    let result = &report.result;
    let is_newest = |target: &PushTargetRecord| {
        let last = target.last_result.as_ref();
        last.is_none_or(|last| last.at <= result.at)
    };
    // A device that has registered the token again since then keeps its target.
    if let Outcome::Unregistered { since } = result.outcome
        && target.registered_at <= since.unwrap_or(result.at)
    {
        delete_target(view, cx, &report.user, &report.device);
    } else if let Some(first) = &target.last_result
        && (first.outcome, result.outcome) == (Outcome::Untrusted, Outcome::Untrusted)
    {
        // The first such result stays, because the time until the deletion counts from it.
        if result.at >= first.at.later(UNTRUSTED_RETENTION_MS) {
            delete_target(view, cx, &report.user, &report.device);
        }
    } else if is_newest(&target) {
        target.last_result = Some(result.clone());
        cx.save(view, &key, &target);
    }
    true
}

impl Apply for ChangePushTarget {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let key = UserKeys::new(&self.user).push_targets().key(&self.device);
        let Some(mut target) = key.get(view) else {
            return Ok(());
        };
        match self.change {
            // The device has registered again, so the change is about a former target.
            PushTargetChange::Revoke(id) | PushTargetChange::Confirm(id)
                if id != target.registration => {}
            PushTargetChange::Delete | PushTargetChange::Revoke(_) => {
                delete_target(view, cx, &self.user, &self.device);
            }
            PushTargetChange::Confirm(_) => {
                target.is_confirmed = true;
                cx.save(view, &key, &target);
            }
        }
        Ok(())
    }
}

impl Apply for ClaimPushToken {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<TokenClaimed, CommandError> {
        let key = SlotKeys(self.token.slot()).token_owners().key(self.token);
        let mut claim = key.get(view).unwrap_or_default();
        // A repeated claim finds itself in the list, and gets the same earlier owners. A full list
        // takes no new owner until releases have shortened it.
        let owners = claim.owners.iter();
        let earlier = Vec::from_iter(owners.take_while(|owner| **owner != self.owner).cloned());
        let is_claimed = earlier.len() < TOKEN_OWNERS_MAX;
        if is_claimed && earlier.len() == claim.owners.len() {
            claim.owners.push(self.owner);
            cx.save(view, &key, &claim);
        }
        Ok(TokenClaimed {
            is_claimed,
            earlier,
        })
    }
}

impl Apply for ReleasePushToken {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let key = SlotKeys(self.token.slot()).token_owners().key(self.token);
        let Some(mut claim) = key.get(view) else {
            return Ok(());
        };
        claim
            .owners
            .retain(|owner| owner.registration != self.registration);
        if claim.owners.is_empty() {
            view.delete(&key);
        } else {
            cx.save(view, &key, &claim);
        }
        Ok(())
    }
}
