//! Changes of profiles, settings and accounts.

use std::ops::ControlFlow;

use super::{Apply, ApplyContext, devices};
use crate::command::{ChangeAccount, ChangeProfile, ChangeUserSettings};
use crate::error::CommandError;
use crate::ids::{TimestampMs, UserId};
use crate::keys::{UserKeys, parse_draft, parse_scheduled};
use crate::read;
use crate::records::{Record as _, ScheduledRecord, UserRecord};
use crate::settings::{ATTRIBUTES_BYTES_MAX, attributes_bytes};
use crate::user_settings::UserSettings;
use crate::users::{Account, AccountChange};
use crate::view::{View, intact};

impl Apply for ChangeProfile {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<UserRecord>, CommandError> {
        let before = read::user(view, &self.user);
        let mut record = before.clone();
        record.change(*self.change);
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
        let ChangeAccount { user, change } = self;
        let before = read::user(view, &user);
        let mut signs_out = false;
        let account = match (change, &before.account) {
            (AccountChange::Erase, _) => return Ok(Box::new(erase(view, cx, user))),
            (AccountChange::Reactivate, _) => Account::Active,
            // A ban must not replace a deletion: the account would come back when the ban ends.
            (
                AccountChange::Ban { .. } | AccountChange::Delete,
                account @ Account::Deleted { .. },
            ) => account.clone(),
            (AccountChange::Ban { until, reason }, _) => Account::Banned { until, reason },
            (AccountChange::Delete, _) => Account::Deleted { at: cx.at },
            (AccountChange::SignOut, account) => {
                signs_out = true;
                account.clone()
            }
        };
        let may_stay = !signs_out && account.check(cx.at).is_ok();
        let record = UserRecord {
            account,
            ..before.clone()
        };
        let record = save(view, cx, &user, &before, record);
        if !may_stay {
            devices::disconnect_all(view, cx, user, &record);
        }
        Ok(Box::new(record))
    }
}

/// Erases a user's profile, settings, contacts, devices, drafts and scheduled messages. The
/// conversation rows stay. They show only that the user was in these conversations, which the other
/// members see, too.
fn erase(view: &mut impl View, cx: &mut ApplyContext<'_>, user: UserId) -> UserRecord {
    let keys = UserKeys::new(&user);
    let mut drafts = Vec::new();
    let range = keys.drafts();
    view.scan(&range.from, &range.to, false, &mut |key, _| {
        drafts.push(intact(key, parse_draft(key)));
        ControlFlow::Continue(())
    });
    for conversation in &drafts {
        view.delete(&keys.draft(conversation));
        if let Some(mut row) = read::row(view, &user, conversation) {
            row.preferences.has_draft = false;
            cx.save(view, &keys.row(conversation), &row);
        }
    }
    let mut deleted_keys: Vec<Vec<u8>> = Vec::new();
    for range in [
        keys.contacts(None),
        keys.contacted_all(),
        keys.blockers(),
        keys.devices(),
        keys.cursors(),
    ] {
        view.scan(&range.from, &range.to, false, &mut |key, _| {
            deleted_keys.push(key.to_vec());
            ControlFlow::Continue(())
        });
    }
    let range = keys.scheduled_all(None);
    view.scan(&range.from, &range.to, false, &mut |key, value| {
        let id = intact(key, parse_scheduled(key));
        let record = intact(key, ScheduledRecord::decode_slice(value));
        deleted_keys.push(keys.sending(record.scheduled.at, &id).to_vec());
        deleted_keys.push(key.to_vec());
        ControlFlow::Continue(())
    });
    deleted_keys.iter().for_each(|key| view.delete(key));
    for key in [
        keys.settings(),
        keys.budget(),
        keys.upload_budget(),
        keys.blocked(),
    ] {
        view.delete(&key);
    }
    let before = read::user(view, &user);
    let account = match &before.account {
        account @ Account::Deleted { .. } => account.clone(),
        _ => Account::Deleted { at: cx.at },
    };
    let record = UserRecord {
        account,
        changed_at: before.changed_at,
        changed_without_status_at: before.changed_without_status_at,
        ..UserRecord::default()
    };
    let record = save(view, cx, &user, &before, record);
    devices::disconnect_all(view, cx, user, &record);
    record
}

fn save(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    before: &UserRecord,
    mut record: UserRecord,
) -> UserRecord {
    if record != *before {
        record.changed_at = cx.at.max(TimestampMs(before.changed_at.0 + 1));
        if record.clone().without_status() != before.clone().without_status() {
            record.changed_without_status_at = record.changed_at;
        }
        cx.save(view, &UserKeys::new(user).user(), &record);
    }
    record
}
