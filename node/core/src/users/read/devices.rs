//! A user's devices.

use crate::ids::{DeviceId, UserId};
use crate::keys::UserKeys;
use crate::records::DeviceRecord;
use crate::view::ReadView;

/// All stored devices of a user, by id.
pub fn devices(view: &impl ReadView, user: &UserId) -> Vec<(DeviceId, DeviceRecord)> {
    let keys = UserKeys::new(user);
    keys.devices().all().records(view, usize::MAX)
}
