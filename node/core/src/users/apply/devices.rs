//! A user's devices: when each was last seen, and which must disconnect when another one connects.
//!
//! A device's record names the node to which it is connected. Node 0 means that it is offline.
//!
//! The nodes report connections with `UpdateDevice`. A command only marks a device as offline; its
//! side effect tells the device's node to end the stream. A *cursor* is the last inbox entry that a
//! device has processed. `cx.with_deliveries` is false on replicas that do not lead, because only
//! the leader carries out side effects.
//!
//! Invariant: a user has at most [`DEVICES_MAX`] stored devices.

use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::{DeleteDevice, UpdateDevice};
use crate::error::CommandError;
use crate::ids::{DeviceId, NodeId, TimestampMs, UserId};
use crate::keys::UserKeys;
use crate::notifications::apply::push_deletion;
use crate::read;
use crate::records::{DeviceRecord, UserRecord};
use crate::users::devices::{ConcurrentDevices, DEVICES_MAX, DeviceEvent};
use crate::view::View;

impl Apply for UpdateDevice {
    /// A removed device is stored again only when it connects.
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let UpdateDevice {
            user,
            device,
            device_event,
        } = self;
        let is_connected = !matches!(device_event, DeviceEvent::Disconnected { .. });
        if is_connected && read::user(view, &user).account.check(cx.at).is_err() {
            // The account is banned or deleted. The device has connected during that change, or its
            // node does not know of it yet.
            report_disconnected(cx, user, vec![device]);
            return Ok(());
        }

        let keys = UserKeys::new(&user);
        let key = keys.devices().key(&device);
        let known = key.get(view);
        let mut is_unchanged = false;
        let (mut record, disconnected) = match (device_event, known) {
            (
                DeviceEvent::Connected {
                    platform,
                    node,
                    concurrent_devices,
                    client,
                },
                known,
            ) => {
                let disconnected =
                    disconnect_others(view, cx, &user, &device, (&platform, concurrent_devices));
                // A device that has only set a push target gets `first_at` now, like a new one.
                let known = known.filter(has_connected).unwrap_or_else(|| DeviceRecord {
                    first_at: cx.at,
                    ..DeviceRecord::default()
                });
                let record = DeviceRecord {
                    platform,
                    node,
                    client,
                    ..known
                };
                (record, disconnected)
            }
            (_, None) => return Ok(()),
            (DeviceEvent::StillConnected { node }, Some(known)) => {
                is_unchanged = known.node == node;
                (DeviceRecord { node, ..known }, Vec::new())
            }
            (DeviceEvent::Disconnected { node }, Some(mut known)) => {
                // The device may be connected to another node by now.
                if known.node == node {
                    known.node = NodeId(0);
                }
                (known, Vec::new())
            }
        };
        record.seen_at = record.seen_at.max(cx.at);
        cx.save(view, &key, &record);

        // A command has one side effect, and disconnecting devices goes before the presence. For an
        // unchanged device the list is empty, so `report_disconnected` reports nothing.
        if disconnected.is_empty() && !is_unchanged {
            report_presence(cx, user)
        } else {
            report_disconnected(cx, user, disconnected)
        }
        Ok(())
    }
}

/// Notifies the user's watchers.
pub(crate) fn report_presence(cx: &mut ApplyContext<'_>, user: UserId) {
    let side_effect = SideEffect::PresenceChanged { user };
    cx.side_effect = cx.with_deliveries.then_some(side_effect);
}

/// Disconnects the devices that may not be connected together with a new one, and returns them.
/// They lose their push targets, also if they are offline.
fn disconnect_others(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    device: &DeviceId,
    (platform, concurrent_devices): (&crate::users::devices::Platform, ConcurrentDevices),
) -> Vec<DeviceId> {
    let keys = UserKeys::new(user);
    let mut disconnected = Vec::new();
    for (other, mut record) in evict_for(view, cx, user, device) {
        let must_go = match concurrent_devices {
            ConcurrentDevices::Unlimited => false,
            ConcurrentDevices::OnePerPlatform => {
                has_connected(&record) && record.platform == *platform
            }
            ConcurrentDevices::One => true,
        };
        if must_go {
            push_deletion::delete_target(view, cx, user, &other);
        }
        if must_go && record.node != NodeId(0) {
            record.node = NodeId(0);
            cx.save(view, &keys.devices().key(&other), &record);
            disconnected.push(other);
        }
    }
    disconnected
}

/// False for a device that has only set a push target.
fn has_connected(record: &DeviceRecord) -> bool {
    record.first_at != TimestampMs(0)
}

/// Removes the least recently seen device if the user has too many to store `device`. Returns the
/// user's other devices. It does not end a stream of the removed device.
fn evict_for(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    device: &DeviceId,
) -> Vec<(DeviceId, DeviceRecord)> {
    let mut others = read::devices(view, user);
    others.retain(|(other, _)| other != device);
    if others.len() >= DEVICES_MAX {
        let oldest = others.iter().min_by_key(|(_, record)| record.seen_at);
        if let Some((oldest, _)) = oldest.cloned() {
            delete(view, cx, user, &oldest);
            others.retain(|(other, _)| *other != oldest);
        }
    }
    others
}

/// Stores a device that may never have connected, so that its user can list and delete it.
pub(crate) fn ensure_device(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    device: &DeviceId,
) {
    let key = UserKeys::new(user).devices().key(device);
    if view.get(&key).is_none() {
        evict_for(view, cx, user, device);
        cx.save(view, &key, &DeviceRecord::default());
    }
}

/// Deletes a device with its cursor and its push target.
fn delete(view: &mut impl View, cx: &mut ApplyContext<'_>, user: &UserId, device: &DeviceId) {
    let keys = UserKeys::new(user);
    view.delete(&keys.devices().key(device));
    view.delete(&keys.cursors().key(device));
    // The stream of a deleted device stores its cursor once more when it ends. So delete such
    // cursors of earlier devices, too. The limit covers all stored devices and as many leftovers.
    for other in keys.cursors().all().ids(view, 2 * DEVICES_MAX) {
        if view.get(&keys.devices().key(&other)).is_none() {
            view.delete(&keys.cursors().key(other));
        }
    }
    push_deletion::delete_target(view, cx, user, device);
}

impl Apply for DeleteDevice {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        delete(view, cx, &self.user, &self.device);
        report_disconnected(cx, self.user, vec![self.device]);
        Ok(())
    }
}

/// Closes all streams of a user with this new account. The devices stay stored.
pub(crate) fn disconnect_all(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: UserId,
    account: &UserRecord,
) {
    let keys = UserKeys::new(&user);
    for (device, mut record) in read::devices(view, &user) {
        if record.node != NodeId(0) {
            record.node = NodeId(0);
            cx.save(view, &keys.devices().key(&device), &record);
        }
    }
    cx.side_effect = cx.with_deliveries.then(|| SideEffect::UserDisconnected {
        user,
        record: Box::new(account.clone()),
    });
}

/// Tells the nodes of these devices to end their streams. It replaces any earlier side effect.
fn report_disconnected(cx: &mut ApplyContext<'_>, user: UserId, devices: Vec<DeviceId>) {
    let has_side_effect = cx.with_deliveries && !devices.is_empty();
    cx.side_effect = has_side_effect.then_some(SideEffect::DevicesDisconnected { user, devices });
}
