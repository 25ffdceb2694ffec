//! Applies an entry of the [ledger](crate::ledger) to a restored state.

use super::{accounts, ledger};
use crate::apply::{Apply, ApplyContext};
use crate::command::{ApplyLedgerEntry, ChangeFollowers};
use crate::error::CommandError;
use crate::feeds::FollowersChange;
use crate::ledger::{LedgerChange, LedgerEntry};
use crate::read::ledger_position;
use crate::users::{AccountChange, BanReason};
use crate::view::View;

impl Apply for ApplyLedgerEntry {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        if self.entry.at <= ledger_position(view, &self.entry.user) {
            return Ok(());
        }
        // This cluster may keep its ledger in another store.
        ledger::store(view, cx, &self.entry);

        let LedgerEntry { user, change, .. } = *self.entry;
        let change = match change {
            LedgerChange::Reactivate => AccountChange::Reactivate,
            LedgerChange::Ban { until } => AccountChange::Ban {
                until,
                reason: BanReason::default(),
            },
            LedgerChange::Delete => AccountChange::Delete,
            LedgerChange::SignOut => AccountChange::SignOut,
            LedgerChange::Erase => AccountChange::Erase,
            LedgerChange::RevokeTokens { issued_before } => {
                AccountChange::RevokeTokens { issued_before }
            }
        };
        let changes_posts = change.changes_posts();
        accounts::change_account(view, cx, user.clone(), change);
        if changes_posts {
            let announcement = ChangeFollowers {
                author: user,
                change: FollowersChange::Account,
            };
            announcement.apply(view, cx)?;
        }
        Ok(())
    }
}
