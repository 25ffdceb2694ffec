//! Changes of profiles, settings and accounts.
//!
//! An account is active, banned or deleted. A deletion keeps the data and can be undone; an
//! *erasure* also deletes the data. Each change of an account stores an entry for the *ledger*, a
//! list outside the cluster. A restore from an older backup applies these entries again.

use super::{devices, ledger};
use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::{ChangeAccount, ChangeProfile, ChangeUserSettings};
use crate::error::CommandError;
use crate::files::Holder;
use crate::files::apply::uses as file_uses;
use crate::groups::settings::{ATTRIBUTES_BYTES_MAX, attributes_bytes};
use crate::ids::{TimestampMs, UserId};
use crate::keys::{UserErasure, UserKeys};
use crate::names::apply as names;
use crate::notifications::apply::{pending as notifications, push_deletion};
use crate::read;
use crate::records::UserRecord;
use crate::users::settings::UserSettings;
use crate::users::{Account, AccountChange};
use crate::view::View;

impl Apply for ChangeProfile {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<UserRecord>, CommandError> {
        let before = read::user(view, &self.user);
        let mut record = before.clone();
        let mut change = *self.change;
        let locked_for_all = change.locked_for_all.take();
        record.change(change);
        // `locked_for_all` has the fields that the configuration locks for all users. It is set
        // only if the user makes the change. No lock applies to the application backend.
        if let Some(locked_for_all) = &locked_for_all {
            // Only a change counts, so that a form can send all of its fields.
            let mut locked = locked_for_all.iter().chain(&before.locked_fields);
            if let Some(field) = locked.find(|field| before.differs_in(&record, field)) {
                let field = field.clone();
                return Err(CommandError::ProfileFieldLocked { field });
            }
        }
        let actual = attributes_bytes(&record.attributes);
        if actual > ATTRIBUTES_BYTES_MAX {
            return Err(CommandError::AttributesLimit {
                max: ATTRIBUTES_BYTES_MAX as u32,
                actual: u32::try_from(actual).unwrap_or(u32::MAX),
            });
        }

        let record = save(view, cx, &self.user, &before, record);
        if record.status != before.status {
            devices::report_presence(cx, self.user);
        }
        Ok(Box::new(record))
    }
}

impl Apply for ChangeUserSettings {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<UserSettings, CommandError> {
        let before = read::user_settings(view, &self.user);
        let settings = before.clone().changed(self.change);
        if settings != before {
            cx.save(view, &UserKeys::new(&self.user).settings(), &settings);
            names::settings_changed(view, cx, &self.user, &before, &settings);
        }
        if settings.hides_presence != before.hides_presence {
            devices::report_presence(cx, self.user);
        }
        Ok(settings)
    }
}

impl Apply for ChangeAccount {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<UserRecord>, CommandError> {
        ledger::record(view, cx, &self.user, (&self.change).into());
        Ok(Box::new(change_account(view, cx, self.user, self.change)))
    }
}

/// Changes an account. The caller has stored the entry for the ledger.
pub(crate) fn change_account(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: UserId,
    change: AccountChange,
) -> UserRecord {
    let before = read::user(view, &user);
    let mut signs_out = false;
    let account = match (change, &before.account) {
        (AccountChange::Erase, _) => return erase(view, cx, user),
        (AccountChange::RevokeTokens { issued_before }, _) => {
            return revoke_tokens(view, cx, user, issued_before);
        }
        (AccountChange::Reactivate, _) => Account::Active,
        // A ban must not replace a deletion: the account would come back when the ban ends.
        (AccountChange::Ban { .. } | AccountChange::Delete, account @ Account::Deleted { .. }) => {
            account.clone()
        }
        (AccountChange::Ban { until, reason }, _) => Account::Banned { until, reason },
        (AccountChange::Delete, _) => Account::Deleted { at: cx.at },
        (AccountChange::SignOut, account) => {
            signs_out = true;
            account.clone()
        }
    };

    let may_stay_connected = !signs_out && account.check(cx.at).is_ok();
    // A ban only pauses the push targets.
    if signs_out || matches!(account, Account::Deleted { .. }) {
        push_deletion::delete_targets(view, cx, &user);
    }

    let record = UserRecord {
        account,
        ..before.clone()
    };
    let record = save(view, cx, &user, &before, record);
    if !may_stay_connected {
        devices::disconnect_all(view, cx, user, &record);
    } else if matches!(before.account, Account::Deleted { .. }) {
        // The user's status is visible again.
        devices::report_presence(cx, user);
    }
    record
}

fn revoke_tokens(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: UserId,
    issued_before: TimestampMs,
) -> UserRecord {
    let before = read::user(view, &user);
    let record = UserRecord {
        // The time only grows, so a late or repeated revocation makes no token valid again.
        tokens_revoked_before: before.tokens_revoked_before.max(Some(issued_before)),
        ..before.clone()
    };
    // The backend may have set the target of the stolen device, so all targets end.
    push_deletion::delete_targets(view, cx, &user);
    let record = save(view, cx, &user, &before, record);
    cx.side_effect = cx.with_deliveries.then(|| SideEffect::TokensRevoked {
        user,
        record: Box::new(record.clone()),
    });
    record
}

/// Applies the erasure rule of each kind of key to a user's own records, and disconnects the user.
fn erase(view: &mut impl View, cx: &mut ApplyContext<'_>, user: UserId) -> UserRecord {
    let keys = UserKeys::new(&user);
    // `KINDS` must have the profile before the settings. The settings say where the name index has
    // the profile, so its removal from the index needs them.
    for kind in UserKeys::KINDS {
        match kind.erase {
            UserErasure::Keep => {}
            UserErasure::Delete => _ = keys.all_of(kind.number).delete(view, usize::MAX),
            UserErasure::DeleteDrafts => delete_drafts(view, cx, &keys),
            UserErasure::DeleteScheduled => delete_scheduled(view, cx, &user),
            UserErasure::DeletePushTargets => push_deletion::delete_targets(view, cx, &user),
            UserErasure::DeleteNotifications => notifications::delete_all(view, cx, &user),
            UserErasure::ClearProfile => clear_profile(view, cx, &user),
        }
    }
    let record = read::user(view, &user);
    devices::disconnect_all(view, cx, user, &record);
    record
}

fn delete_drafts(view: &mut impl View, cx: &mut ApplyContext<'_>, keys: &UserKeys<'_>) {
    for conversation in keys.drafts().all().ids(view, usize::MAX) {
        view.delete(&keys.drafts().key(&conversation));
        let key = keys.rows().key(&conversation);
        if let Some(mut row) = key.get(view) {
            row.preferences.has_draft = false;
            cx.save(view, &key, &row);
        }
    }
}

fn delete_scheduled(view: &mut impl View, cx: &mut ApplyContext<'_>, user: &UserId) {
    let keys = UserKeys::new(user);
    for (id, record) in keys.scheduled().all().records(view, usize::MAX) {
        // `false` removes the message's uses of its files, which keep them from being deleted.
        file_uses::set_scheduled(view, cx, (user, &id), &record, false);
        view.delete(&keys.sending(record.scheduled.at, &id));
        view.delete(&keys.scheduled().key(id));
    }
}

fn clear_profile(view: &mut impl View, cx: &mut ApplyContext<'_>, user: &UserId) {
    let before = read::user(view, user);
    let account = match &before.account {
        account @ Account::Deleted { .. } => account.clone(),
        _ => Account::Deleted { at: cx.at },
    };
    let record = UserRecord {
        account,
        changed_at: before.changed_at,
        changed_without_status_at: before.changed_without_status_at,
        // Otherwise a reactivation would make stolen tokens valid again.
        tokens_revoked_before: before.tokens_revoked_before,
        ..UserRecord::default()
    };
    save(view, cx, user, &before, record);
}

/// Stores a changed record with a later `changed_at`, and updates the name index and the avatar's use.
fn save(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    before: &UserRecord,
    mut record: UserRecord,
) -> UserRecord {
    if record != *before {
        // It grows also if the clock does not, because caches order the versions of a record by it.
        record.changed_at = cx.at.max(TimestampMs(before.changed_at.0 + 1));
        // A blocked reader sees this time instead, and so cannot tell when the status changes.
        if record.clone().without_status() != before.clone().without_status() {
            record.changed_without_status_at = record.changed_at;
        }
        cx.save(view, &UserKeys::new(user).user(), &record);
        names::user_changed(view, cx, user, before, &record);
        let holder = Holder::User(user.clone());
        file_uses::replace_avatar(view, cx, &holder, &before.avatar_url, &record.avatar_url);
    }
    record
}
