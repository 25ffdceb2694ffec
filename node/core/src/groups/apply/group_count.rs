//! The number of a user's groups, which `clients.groups_max` limits.
//!
//! The count grows only when the user's shard gets the delivery of a joining. So a call first *reserves*
//! the membership. Otherwise concurrent calls could all pass the limit.
//!
//! The reservations are one record: the count that the user will reach (`spent`), and the time of
//! the last one. It is not lowered when a call fails, but expires. A *row* is the user's summary of
//! a conversation, which the deliveries update.

use crate::apply::{Apply, ApplyContext};
use crate::command::ReserveMembership;
use crate::error::CommandError;
use crate::ids::ConversationId;
use crate::keys::UserKeys;
use crate::read;
use crate::records::{BudgetRecord, ConversationRow, GroupCount};
use crate::reply::ItemsAccepted;
use crate::users::budget::MEMBERSHIPS_KIND;
use crate::view::View;

/// How long reservations count after the last one, in milliseconds. By then their groups are
/// delivered, or their calls have failed.
const RESERVATION_MS: i64 = 10 * 60 * 1000;

impl Apply for ReserveMembership {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<ItemsAccepted, CommandError> {
        let keys = UserKeys::new(&self.user);
        let key = keys.budgets().key(MEMBERSHIPS_KIND);
        let reserved = key
            .get(view)
            .filter(|known| cx.at < known.since.later(RESERVATION_MS));
        let delivered = keys.group_count().get(view).unwrap_or_default().count;
        // `spent` includes the groups that were delivered before it, so the two are not added.
        let groups = u64::from(delivered).max(reserved.map_or(0, |known| known.spent));
        // Contacts and strangers may fill only a part of the limit. Beyond it they can only invite.
        let share = read::share_of_groups(view, &self.user, &self.actor, self.groups_max);
        let has_room = groups < u64::from(share);
        if has_room {
            // Unlike the other budgets, this one restarts its period with each expense.
            let record = BudgetRecord {
                since: cx.at,
                spent: groups + 1,
                last: None,
            };
            cx.save(view, &key, &record);
        }
        Ok(ItemsAccepted {
            accepted: vec![has_room],
        })
    }
}

/// Updates the number of a user's groups after [`ConversationRow::is_member`] has changed.
/// Each call counts one group up or down, so the caller must not call it for other changes.
pub(crate) fn count_group(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    conversation: &ConversationId,
    row: &ConversationRow,
) {
    if !conversation.is_group() {
        return;
    }
    let key = keys.group_count();
    let before = key.get(view).unwrap_or_default().count;
    match before.saturating_add_signed(if row.is_member() { 1 } else { -1 }) {
        0 => view.delete(&key),
        count => cx.save(view, &key, &GroupCount { count }),
    }
}
