//! Queries for the devices of users.

use carillon_base::convert;
use carillon_core::read;
use carillon_core::users::Account;
use carillon_core::view::ReadView;
use carillon_core::{TimestampMs, UserId};
use carillon_proto::internal::{self, KnownDevice, UserDevices};
use carillon_proto::v1;

use crate::query::{Answerable, QueryError};

/// Lists the devices of users. The shard's leader adds whether they are online. Users who block the
/// reader appear without devices and status, and users who hide their presence without devices.
/// Only the reader's own devices have their push targets.
impl Answerable for internal::DevicesQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let requester = UserId::copied(&self.reader_id)?;
        let mut answer = internal::DevicesAnswer::default();
        for id in &self.user_ids {
            let user = UserId::copied(id)?;
            let is_hidden = read::contact(reader, &user, &requester)
                .block_mode
                .is_some();
            let hides_presence =
                user != requester && read::user_settings(reader, &user).hides_presence;
            let known = if is_hidden || hides_presence {
                Vec::new()
            } else {
                read::devices(reader, &user)
            };
            let targets = if user == requester {
                read::push_targets(reader, &user)
            } else {
                Vec::new()
            };
            let devices = known.into_iter().map(|(device, record)| KnownDevice {
                node_id: record.node.0,
                device: Some(v1::Device {
                    device_id: device.as_str().to_owned(),
                    platform: record.platform.as_str().to_owned(),
                    first_seen_ms: record.first_at.0,
                    last_seen_ms: record.seen_at.0,
                    online: false,
                    client: record.client.as_str().to_owned(),
                    push_target: targets
                        .iter()
                        .find(|(other, _)| *other == device)
                        .map(|(_, target)| convert::push_target(target)),
                }),
            });
            let record = read::user(reader, &user);
            let status = match record.account {
                // Deleted users have no visible status.
                Account::Deleted { .. } => "",
                _ if is_hidden => "",
                _ => record.status.at(TimestampMs(self.now_ms)),
            };
            answer.users.push(UserDevices {
                user_id: id.clone(),
                status: status.to_owned(),
                devices: devices.collect(),
            });
        }
        Ok(answer)
    }
}
