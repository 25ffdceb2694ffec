//! Deletes push targets, the addresses at which devices get notifications.
//!
//! The target's token also has a claim, which may be in another shard. A job releases that later.
//!
//! A *claim* lists the registrations of one token, so that a new owner of a phone can delete the
//! earlier targets. A target is *confirmed* once its claim is stored and those targets are deleted.
//! A *job* is a key that tells the shard's leader when to do some work.
//!
//! Invariant: each deleted target leaves a job that releases its token.

use crate::apply::ApplyContext;
use crate::ids::{DeviceId, UserId};
use crate::inbox::apply::entries::set_has_push_targets;
use crate::jobs::{Due, Job, Priority};
use crate::keys::UserKeys;
use crate::view::View;

/// How long the release of an unconfirmed target waits, in milliseconds. Its claim may be in
/// flight, and would stay permanently if it arrived after the release.
const UNCONFIRMED_RELEASE_MS: i64 = 60_000;

/// Deletes the target of a device, if it has one.
pub(crate) fn delete_target(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    device: &DeviceId,
) {
    let keys = UserKeys::new(user);
    let key = keys.push_targets().key(device);
    let Some(target) = key.get(view) else {
        return;
    };
    view.delete(&key);

    let mut listed = keys.push_devices().get(view).unwrap_or_default();
    listed.devices.retain(|other| other != device);
    if listed.devices.is_empty() {
        view.delete(&keys.push_devices());
        // Deliveries read this flag to skip the work for notifications.
        set_has_push_targets(view, cx, &keys, false);
    } else {
        cx.save(view, &keys.push_devices(), &listed);
    }

    let due = Due {
        priority: Priority::Group,
        at: if target.is_confirmed {
            cx.at
        } else {
            cx.at.later(UNCONFIRMED_RELEASE_MS)
        },
    };
    let tenant = cx.batch.tenancy.index_of(user.as_str());
    let token = target.destination.address.token_hash(tenant);
    let job = Job::Release(token, target.registration);
    cx.move_job(view, user.slot(), job, None, Some(due));
}

/// Deletes all targets of a user.
pub(crate) fn delete_targets(view: &mut impl View, cx: &mut ApplyContext<'_>, user: &UserId) {
    let listed = UserKeys::new(user).push_devices().get(view);
    for device in listed.unwrap_or_default().devices {
        delete_target(view, cx, user, &device);
    }
}
