//! Queries on user records.
//!
//! A user needs no registration, so a missing record means the defaults. The *ledger* lists changes
//! of accounts outside the cluster, for restores.

use std::ops::ControlFlow;

use crate::ids::{Slot, TimestampMs, UserId};
use crate::keys::UserKeys;
use crate::records::UserRecord;
use crate::users::settings::UserSettings;
use crate::view::ReadView;

/// The record of a user; the default if there is none.
pub fn user(view: &(impl ReadView + ?Sized), user: &UserId) -> UserRecord {
    UserKeys::new(user).user().get(view).unwrap_or_default()
}

/// Passes the user records of a slot to `visit`, by user id, after `after`, until it returns
/// `Break`.
pub fn each_user(
    view: &impl ReadView,
    slot: Slot,
    after: Option<&UserId>,
    visit: &mut dyn FnMut(UserId, UserRecord) -> ControlFlow<()>,
) {
    let after = after.map(|user| (user.clone(), ()));
    let users = UserKeys::in_slot(slot, UserKeys::user).after(after.as_ref());
    users.scan(view, |entry| visit(entry.id().0, entry.record()));
}

/// The settings of a user; the default if there are none.
pub fn user_settings(view: &impl ReadView, user: &UserId) -> UserSettings {
    UserKeys::new(user).settings().get(view).unwrap_or_default()
}

/// The time of the user's last entry in the ledger; 0 if there is none.
pub fn ledger_position(view: &impl ReadView, user: &UserId) -> TimestampMs {
    let position = UserKeys::new(user).ledger_position().get(view);
    position.unwrap_or_default().at
}
