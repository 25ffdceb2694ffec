//! A user's budgets of new contacts, of uploads and of reports.
//!
//! Invariants: within one period, a user contacts at most as many strangers as the budget allows.
//! Each of them counts once, ever. A user invites another one to at most [`RECENT_GROUPS_MAX`]
//! groups in a week. Within one period, a user's uploads have at most the size of the budget.

use super::members::distinct;
use super::{Apply, ApplyContext, count};
use crate::command::{
    CountInvitations, SpendContactBudget, SpendFilterReportBudget, SpendReportBudget,
    SpendUploadBudget,
};
use crate::consent::{BUDGET_PERIOD_MS, RECENT_GROUPS_MAX, is_recent, repeat_period_end};
use crate::error::CommandError;
use crate::ids::{ConversationId, TimestampMs};
use crate::keys::{Key, UserKeys};
use crate::records::{
    BudgetRecord, ContactedRecord, RecentGroup, ReportBudgetRecord, UploadBudgetRecord,
};
use crate::view::View;

/// Whether the period that began at `since` still lasts. The clock of a new leader may be behind
/// that of the old one.
fn is_current(since: TimestampMs, now: TimestampMs) -> bool {
    now.0.abs_diff(since.0) < BUDGET_PERIOD_MS as u64
}

fn period_end(since: TimestampMs) -> TimestampMs {
    TimestampMs(since.0.saturating_add(BUDGET_PERIOD_MS))
}

impl Apply for SpendUploadBudget {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let key = UserKeys::new(&self.user).upload_budget();
        let before = key.get(view);
        let before = before.filter(|budget| is_current(budget.since, cx.at));
        if before.is_some_and(|budget| budget.last_upload == self.upload) {
            return Ok(());
        }
        let (since, spent_bytes) =
            before.map_or((cx.at, 0), |budget| (budget.since, budget.spent_bytes));
        let budget = UploadBudgetRecord {
            since,
            spent_bytes: spent_bytes.saturating_add(self.size_bytes),
            last_upload: self.upload,
        };
        if budget.spent_bytes > self.upload_bytes_per_day {
            return Err(CommandError::UploadsLimit {
                max: self.upload_bytes_per_day,
                until: period_end(since),
            });
        }
        cx.save(view, &key, &budget);
        Ok(())
    }
}

impl Apply for SpendReportBudget {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let key = UserKeys::new(&self.user).report_budget();
        self.spend(view, cx, key)
    }
}

impl Apply for SpendFilterReportBudget {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let key = UserKeys::new(&self.spend.user).filter_report_budget();
        self.spend.spend(view, cx, key)
    }
}

impl SpendReportBudget {
    fn spend(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        key: Key<ReportBudgetRecord>,
    ) -> Result<(), CommandError> {
        let last_request = (self.request_id, *self.subject);
        let (since, spent) = match key
            .get(view)
            .filter(|budget| is_current(budget.since, cx.at))
        {
            Some(budget) if budget.last_request == last_request => return Ok(()),
            Some(budget) => (budget.since, budget.spent),
            None => (cx.at, 0),
        };
        if spent >= self.reports_per_day {
            return Err(CommandError::ReportsLimit {
                max: self.reports_per_day,
                until: period_end(since),
            });
        }
        let budget = ReportBudgetRecord {
            since,
            spent: spent + 1,
            last_request,
        };
        cx.save(view, &key, &budget);
        Ok(())
    }
}

impl Apply for SpendContactBudget {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        let mut strangers = distinct(self.others);
        strangers.retain(|other| {
            // With a row, one of the two has sent the other a message or a contact request.
            let row = keys.rows().key(ConversationId::direct(&self.user, other));
            *other != self.user
                && view.get(&keys.contacted().key(other)).is_none()
                && view.get(&row).is_none()
        });
        if strangers.is_empty() {
            return Ok(());
        }
        let budget = keys.budget().get(view);
        let budget = budget.filter(|budget| is_current(budget.since, cx.at));
        let mut budget = budget.unwrap_or(BudgetRecord {
            since: cx.at,
            spent: 0,
        });
        budget.spent = budget.spent.saturating_add(count(strangers.len()));
        if budget.spent > self.new_contacts_per_day {
            return Err(CommandError::NewContactsLimit {
                max: self.new_contacts_per_day,
                until: period_end(budget.since),
            });
        }
        cx.save(view, &keys.budget(), &budget);
        for other in &strangers {
            let key = keys.contacted().key(other);
            cx.save(view, &key, &ContactedRecord::default());
        }
        Ok(())
    }
}

impl Apply for CountInvitations {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        let mut changed = Vec::new();
        for user in self.invitees {
            let key = keys.contacted().key(&user);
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
                    until: repeat_period_end(record.groups[0].at),
                });
            }
            record.groups.push(RecentGroup {
                group: self.group.clone(),
                at: cx.at,
            });
            changed.push((key, record));
        }
        for (key, record) in changed {
            cx.save(view, &key, &record);
        }
        Ok(())
    }
}
