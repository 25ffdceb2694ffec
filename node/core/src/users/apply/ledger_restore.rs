//! Applies an entry of the [ledger](crate::ledger) to a restored state.
//!
//! The ledger lists bans, erasures and other changes of accounts outside the cluster. Without it, a
//! restore from an older backup would undo them. A user's *position* is the time of the last entry
//! that the state has.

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
        // The backup has this change already, or the command is a repetition.
        if self.entry.at <= ledger_position(view, &self.entry.user) {
            return Ok(());
        }
        // Move the position, and upload the entry again: this cluster may keep its ledger in
        // another store.
        ledger::store(view, cx, &self.entry);

        let LedgerEntry { user, change, .. } = *self.entry;
        let change = match change {
            LedgerChange::Reactivate => AccountChange::Reactivate,
            LedgerChange::Ban { until } => AccountChange::Ban {
                until,
                // The ledger does not store the reason.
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
            // Tell the followers that the posts are hidden or shown. For an ordinary change, the
            // node sends this as a second command.
            let announcement = ChangeFollowers {
                author: user,
                change: FollowersChange::Account,
            };
            announcement.apply(view, cx)?;
        }
        Ok(())
    }
}
