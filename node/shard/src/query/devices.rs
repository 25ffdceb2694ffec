//! Queries for the devices of users.
//!
//! *Presence* is what others see of a user: a status, and which devices are online. The state has
//! only each device's last node. Only the leader's memory knows the connections, so `online` is
//! false here. A *push target* is where a device's notifications go.

use carillon_api::convert;
use carillon_core::keys::UserKeys;
use carillon_core::records::PushTargetRecord;
use carillon_core::users::{Account, Status};
use carillon_core::view::ReadView;
use carillon_core::{DeviceId, NodeId, UserId, read};
use carillon_proto::v1;
use carillon_routing::query::{self, UserDevices, UserPresence};

use crate::query::{Answerable, QueryError};

/// Lists the devices of users. The shard's leader adds whether they are online. Users who block the
/// reader appear without devices and status, and users who hide their presence without devices.
/// Only the reader's own devices have their push targets.
impl Answerable for query::Devices {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let of_user = |user: &UserId| {
            let mut shown = UserDevices {
                user_id: user.to_string(),
                ..UserDevices::default()
            };
            // The user's own record of the reader. Each kind of block hides the presence.
            if read::contact(view, user, &self.reader).block_mode.is_some() {
                return shown;
            }
            // `at` returns an empty text once the status has expired.
            shown.status = status(view, user).at(self.now).to_owned();
            if *user == self.reader {
                shown.devices = devices(view, user, &read::push_targets(view, user));
            } else if !read::user_settings(view, user).hides_presence {
                shown.devices = devices(view, user, &[]);
            }
            shown
        };
        Ok(self.users.iter().map(of_user).collect())
    }
}

/// Lists the devices of users for all readers at once. The asking node applies the blocks and
/// `hides_presence` for each reader.
impl Answerable for query::Presences {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let of_user = |user: &UserId| {
            let status = status(view, user);
            let blocked = UserKeys::new(user).blocked().get(view).unwrap_or_default();
            UserPresence {
                unfiltered: UserDevices {
                    user_id: user.to_string(),
                    status: status.at(self.now).to_owned(),
                    // No push targets, because other users read this answer.
                    devices: devices(view, user, &[]),
                },
                hides_presence: read::user_settings(view, user).hides_presence,
                // `None` if the user blocks too many users to name them.
                blocked: blocked.all().map(<[_]>::to_vec),
                // The status ends then without a write, so the asking node must read again.
                valid_until: status.until.filter(|until| *until > self.now),
            }
        };
        Ok(self.users.iter().map(of_user).collect())
    }
}

/// The status of a user. Deleted users have none.
fn status(view: &impl ReadView, user: &UserId) -> Status {
    let record = read::user(view, user);
    match record.account {
        Account::Deleted { .. } => Status::default(),
        _ => record.status,
    }
}

/// The devices of a user, each with the node to which it was last connected.
/// Only those in `targets` get their push target.
fn devices(
    view: &impl ReadView,
    user: &UserId,
    targets: &[(DeviceId, PushTargetRecord)],
) -> Vec<(v1::Device, NodeId)> {
    let devices = read::devices(view, user).into_iter();
    let shown = devices.map(|(device, record)| {
        let target = targets.iter().find(|(other, _)| *other == device);
        let shown = v1::Device {
            device_id: device.as_str().to_owned(),
            platform: record.platform.as_str().to_owned(),
            first_seen_ms: record.first_at.0,
            last_seen_ms: record.seen_at.0,
            online: false,
            client: record.client.as_str().to_owned(),
            push_target: target.map(|(_, target)| convert::push_target(target)),
        };
        (shown, record.node)
    });
    shown.collect()
}
