//! A user's budgets of new contacts, of uploads, of stored bytes and of reports.
//!
//! A budget limits what a user does in one period of a day, for example how many strangers they write
//! to. Its record has the start of the period and the amount that was spent since.
//!
//! A *stranger* is a user on whom no budget was spent before, and with whom the user has no direct
//! conversation. The user's *row* of a conversation is its entry in their list.
//!
//! Invariants: within one period, a user contacts at most as many strangers as the budget allows.
//! Each of them counts once, ever. A user invites another one to at most [`RECENT_GROUPS_MAX`]
//! groups in a week. Within one period, a user's uploads have at most the size of the budget.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::apply::{Apply, ApplyContext, count};
use crate::command::{CountInvitations, CountMentions, SpendBudget};
use crate::contacts::ContactState;
use crate::contacts::consent::{
    BUDGET_PERIOD_MS, RECENT_GROUPS_MAX, RECENT_MENTIONS_MAX, RECENTLY_MENTIONED_MAX, is_recent,
    repeat_period_end,
};
use crate::error::CommandError;
use crate::groups::apply::members::distinct;
use crate::ids::{ConversationId, TimestampMs, UserId};
use crate::keys::UserKeys;
use crate::read;
use crate::records::{BudgetRecord, ContactedRecord, RecentGroup, RecentMentions};
use crate::reply::ItemsAccepted;
use crate::users::budget::Expense;
use crate::view::View;

/// Whether a period that began at `since` has not ended. The clock of a new leader may be behind that of
/// the old one, so a period that begins slightly in the future is current, too.
fn is_current(since: TimestampMs, now: TimestampMs) -> bool {
    now.0.abs_diff(since.0) < BUDGET_PERIOD_MS as u64
}

/// Whether it costs `user` budget to contact `other`.
fn is_stranger(view: &impl View, user: &UserId, other: &UserId) -> bool {
    let keys = UserKeys::new(user);
    // With a row, one of the two has sent the other a message or a contact request.
    let row = keys.rows().key(ConversationId::direct(user, other));
    other != user && view.get(&keys.contacted().key(other)).is_none() && view.get(&row).is_none()
}

impl Apply for SpendBudget {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        let mut strangers = Vec::new();
        let price = match &self.expense {
            Expense::Contacts(others) => {
                strangers = distinct(others.clone());
                strangers.retain(|other| is_stranger(view, &self.user, other));
                strangers.len() as u64
            }
            Expense::Upload { size_bytes, .. } | Expense::Storage { size_bytes, .. } => *size_bytes,
            Expense::Report(..) | Expense::FilterReport(_) | Expense::NotesReport(_) => 1,
        };
        if price == 0 {
            return Ok(());
        }

        let key = keys.budgets().key(self.expense.kind());
        let (since, spent) = match key
            .get(view)
            .filter(|budget| is_current(budget.since, cx.at))
        {
            // A retry of the last expense costs nothing. Each expense in `last` has an id, so only
            // a retry is equal. A retry after another expense is charged again.
            Some(budget) if budget.last.as_ref() == Some(&self.expense) => return Ok(()),
            Some(budget) => (budget.since, budget.spent.saturating_add(price)),
            None => (cx.at, price),
        };

        // The command carries the limit, so all replicas decide alike. It counts strangers, bytes
        // or reports. A rejected expense is not recorded.
        if spent > self.per_day {
            let until = since.later(BUDGET_PERIOD_MS);
            let max = u32::try_from(self.per_day).unwrap_or(u32::MAX);
            return Err(match self.expense {
                Expense::Contacts(_) => CommandError::NewContactsLimit { max, until },
                Expense::Storage { .. } => CommandError::StorageLimit {
                    max: self.per_day,
                    until,
                },
                Expense::Upload { .. } => CommandError::UploadsLimit {
                    max: self.per_day,
                    until,
                },
                Expense::Report(..) | Expense::FilterReport(_) | Expense::NotesReport(_) => {
                    CommandError::ReportsLimit { max, until }
                }
            });
        }

        // Contacts need no `last`: their records below make a retry free.
        let last = strangers.is_empty().then_some(self.expense);
        cx.save(view, &key, &BudgetRecord { since, spent, last });
        for other in &strangers {
            let key = keys.contacted().key(other);
            cx.save(view, &key, &ContactedRecord::default());
        }
        Ok(())
    }
}

impl Apply for CountMentions {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<ItemsAccepted, CommandError> {
        let key = UserKeys::new(&self.user).recent_mentions();
        let recent = key
            .get(view)
            .filter(|recent| is_current(recent.since, cx.at));
        let mut recent = recent.unwrap_or(RecentMentions {
            since: cx.at,
            counts: BTreeMap::new(),
        });

        let mut accepted = Vec::with_capacity(self.mentioned.len());
        for other in self.mentioned {
            if read::contact(view, &self.user, &other).state == ContactState::Contact {
                accepted.push(true);
                continue;
            }
            let hash = xxh3_64(other.as_bytes());
            let has_room = match recent.counts.get(&hash) {
                Some(mentions) => *mentions < RECENT_MENTIONS_MAX,
                None => recent.counts.len() < RECENTLY_MENTIONED_MAX,
            };
            let spend = SpendBudget {
                user: self.user.clone(),
                expense: Expense::Contacts(vec![other]),
                per_day: self.new_contacts_per_day.into(),
            };
            let is_accepted = has_room && spend.apply(view, cx).is_ok();
            if is_accepted {
                *recent.counts.entry(hash).or_default() += 1;
            }
            accepted.push(is_accepted);
        }
        cx.save(view, &key, &recent);
        Ok(ItemsAccepted { accepted })
    }
}

impl Apply for CountInvitations {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        let mut changed = Vec::new();
        for user in self.invitees {
            let key = keys.contacted().key(&user);
            // `SpendBudget` reads this record, too. Once it is saved, the invitee is no stranger.
            let mut record = key.get(view).unwrap_or_default();
            record.groups.retain(|recent| is_recent(recent.at, cx.at));
            if record
                .groups
                .iter()
                .any(|recent| recent.group == self.group)
            {
                continue;
            }
            if count(record.groups.len()) >= RECENT_GROUPS_MAX {
                return Err(CommandError::InvitedTooOften {
                    user,
                    max: RECENT_GROUPS_MAX,
                    // The groups are ordered oldest first, so the first one frees a place next.
                    until: repeat_period_end(record.groups[0].at),
                });
            }
            record.groups.push(RecentGroup {
                group: self.group.clone(),
                at: cx.at,
            });
            changed.push((key, record));
        }

        // The writes come last, because a rejected command must change nothing.
        for (key, record) in changed {
            cx.save(view, &key, &record);
        }
        Ok(())
    }
}
