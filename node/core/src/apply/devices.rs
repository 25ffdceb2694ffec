//! A user's devices: when each was last seen, and which must disconnect when another one connects.
//!
//! Invariant: a user has at most [`DEVICES_MAX`] stored devices.

use super::{Apply, ApplyContext, SideEffect};
use crate::command::{DeleteDevice, UpdateDevice};
use crate::devices::{ConcurrentDevices, DEVICES_MAX, DeviceEvent};
use crate::error::CommandError;
use crate::ids::{DeviceId, NodeId, UserId};
use crate::keys::UserKeys;
use crate::read;
use crate::records::{DeviceRecord, UserRecord};
use crate::view::View;

impl Apply for UpdateDevice {
    /// A removed device is stored again only when it connects.
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let UpdateDevice {
            user,
            device,
            device_event,
        } = self;
        let is_there = !matches!(device_event, DeviceEvent::Disconnected { .. });
        if is_there && read::user(view, &user).account.check(cx.at).is_err() {
            // The device connected at the same moment, or its node does not know yet that it must
            // disconnect.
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
                let known = known.unwrap_or_else(|| DeviceRecord {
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
        if disconnected.is_empty() && !is_unchanged {
            report_presence(cx, user)
        } else {
            report_disconnected(cx, user, disconnected)
        }
        Ok(())
    }
}

/// Notifies the user's watchers.
pub(super) fn report_presence(cx: &mut ApplyContext<'_>, user: UserId) {
    let side_effect = SideEffect::PresenceChanged { user };
    cx.side_effect = cx.with_deliveries.then_some(side_effect);
}

/// Disconnects the devices that may not be connected together with a new one, and returns them.
/// When too many devices are stored, removes the least recently seen one.
fn disconnect_others(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    device: &DeviceId,
    (platform, concurrent_devices): (&crate::devices::Platform, ConcurrentDevices),
) -> Vec<DeviceId> {
    let keys = UserKeys::new(user);
    let mut others = read::devices(view, user);
    others.retain(|(other, _)| other != device);
    if others.len() >= DEVICES_MAX {
        let oldest = others.iter().min_by_key(|(_, record)| record.seen_at);
        if let Some((oldest, _)) = oldest.cloned() {
            view.delete(&keys.devices().key(&oldest));
            view.delete(&keys.cursors().key(&oldest));
            others.retain(|(other, _)| *other != oldest);
        }
    }
    let mut disconnected = Vec::new();
    for (other, mut record) in others {
        let has_to_go = match concurrent_devices {
            ConcurrentDevices::Unlimited => false,
            ConcurrentDevices::OnePerPlatform => record.platform == *platform,
            ConcurrentDevices::One => true,
        };
        if has_to_go && record.node != NodeId(0) {
            record.node = NodeId(0);
            cx.save(view, &keys.devices().key(&other), &record);
            disconnected.push(other);
        }
    }
    disconnected
}

impl Apply for DeleteDevice {
    /// Also deletes the cursor of the device.
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        view.delete(&keys.devices().key(&self.device));
        view.delete(&keys.cursors().key(&self.device));
        report_disconnected(cx, self.user, vec![self.device]);
        Ok(())
    }
}

/// Closes all streams of a user with this new account. The devices stay stored.
pub(super) fn disconnect_all(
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

fn report_disconnected(cx: &mut ApplyContext<'_>, user: UserId, devices: Vec<DeviceId>) {
    let has_side_effect = cx.with_deliveries && !devices.is_empty();
    cx.side_effect = has_side_effect.then_some(SideEffect::DevicesDisconnected { user, devices });
}
