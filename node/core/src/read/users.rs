//! Queries on user records.

use std::ops::ControlFlow;

use crate::ids::{Slot, UserId};
use crate::keys::{UserKeys, parse_user, users_of_slot};
use crate::records::{Record as _, UserRecord};
use crate::user_settings::UserSettings;
use crate::view::{ReadView, intact, load};

/// The record of a user; the default if there is none.
pub fn user(view: &(impl ReadView + ?Sized), user: &UserId) -> UserRecord {
    load(view, &UserKeys::new(user).user()).unwrap_or_default()
}

/// Passes the user records of a slot to `visit`, by user id, after `after`, until it returns
/// `Break`.
pub fn each_user(
    view: &impl ReadView,
    slot: Slot,
    after: Option<&UserId>,
    visit: &mut dyn FnMut(UserId, UserRecord) -> ControlFlow<()>,
) {
    let range = users_of_slot(slot, after);
    view.scan(&range.from, &range.to, false, &mut |key, value| {
        let record = intact(key, UserRecord::decode_slice(value));
        visit(intact(key, parse_user(key)), record)
    });
}

/// The settings of a user; the default if there are none.
pub fn user_settings(view: &impl ReadView, user: &UserId) -> UserSettings {
    load(view, &UserKeys::new(user).settings()).unwrap_or_default()
}
