//! Changes the records of tenants, and gives their conversations their retention.
//!
//! An erasure walks through the tenant's users, and then through its conversations. A tenant with a
//! retention walks through its conversations each day, which reaches the new ones.
//!
//! Invariant: a tenant has one key among the due walks exactly if its record has a walk.

use crate::apply::{Apply, ApplyContext, DAY_MS};
use crate::command::{ChangeTenant, LimitRetention, TenantChange, TenantReport};
use crate::error::CommandError;
use crate::ids::{NodeId, TimestampMs};
use crate::keys::{ConversationKeys, SlotKeys};
use crate::records::{
    NodeStreams, TENANT_STREAMS_TTL_MS, TENANTS_SLOT, TenantErasure, TenantList, TenantRecord,
    TenantWalk,
};
use crate::tenants::TenantId;
use crate::threads::apply::triggers as thread_triggers;
use crate::timeline::apply::trim_timers;
use crate::view::View;

/// How long an erasure waits before its first step, in milliseconds. Each node learns of the suspension
/// meanwhile, so no new user appears behind the walk.
const SUSPENSION_WAIT_MS: i64 = 12_000;

const KEYS: SlotKeys = SlotKeys(TENANTS_SLOT);

fn new_walk(list: TenantList, at: TimestampMs) -> TenantWalk {
    let after = None;
    TenantWalk { at, list, after }
}

/// Applies `change` to the record of a tenant, and moves the key of its walk.
fn change_record(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    tenant: &TenantId,
    change: impl FnOnce(&mut TenantRecord, &mut ApplyContext<'_>),
) {
    let key = KEYS.tenants().key(tenant);
    let mut record = key.get(view).unwrap_or_default();
    let due_at = |record: &TenantRecord| record.walk.as_ref().map(|walk| walk.at);
    let walk_key = |at| KEYS.tenant_walks().key((at, tenant.clone()));
    let before = due_at(&record);
    change(&mut record, cx);
    if before != due_at(&record) {
        if let Some(at) = before {
            view.delete(&walk_key(at));
        }
        if let Some(at) = due_at(&record) {
            view.put(&walk_key(at), b"");
        }
    }
    cx.save(view, &key, &record);
}

impl Apply for ChangeTenant {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        match self.change {
            TenantChange::Update {
                tenant,
                budgets,
                retention_days,
                is_suspended,
            } => change_record(view, cx, &tenant, |record, cx| {
                if record.is_erasing() {
                    return;
                }
                let days_before = record.conversation_days();
                record.budgets = budgets.unwrap_or(record.budgets);
                record.retention_days = retention_days.unwrap_or(record.retention_days);
                record.is_suspended = is_suspended.unwrap_or(record.is_suspended);
                record.erasure = record.erasure.filter(|_| record.is_suspended);
                if record.conversation_days() != days_before {
                    record.walk = Some(new_walk(TenantList::Conversations, cx.at));
                }
            }),
            TenantChange::Erase(tenant) => change_record(view, cx, &tenant, |record, cx| {
                if !record.is_erasing() {
                    let (requested_at, hidden) = (cx.at, None);
                    record.is_suspended = true;
                    record.erasure = Some(TenantErasure {
                        requested_at,
                        hidden,
                    });
                    let at = cx.at.later(SUSPENSION_WAIT_MS);
                    record.walk = Some(new_walk(TenantList::Traces, at));
                }
            }),
            TenantChange::Advance { tenant, from, to } => {
                change_record(view, cx, &tenant, |record, cx| {
                    if record.walk.as_ref() == Some(&from) {
                        record.walk = to.or_else(|| end_walk(record, cx, from.list));
                    }
                });
            }
            TenantChange::Count(node, reports) => {
                for report in reports {
                    change_record(view, cx, &report.tenant, |record, cx| {
                        count(record, node, &report, cx.at);
                    });
                }
            }
        }
        Ok(())
    }
}

/// Returns the walk that follows the end of a list. The end of the conversations ends an erasure.
fn end_walk(
    record: &mut TenantRecord,
    cx: &mut ApplyContext<'_>,
    list: TenantList,
) -> Option<TenantWalk> {
    if list != TenantList::Conversations {
        return Some(new_walk(TenantList::Conversations, cx.at));
    }
    if let Some(erasure) = &mut record.erasure {
        erasure.hidden.get_or_insert_with(|| cx.version());
        return None;
    }
    (record.retention_days > 0).then(|| new_walk(list, cx.at.later(DAY_MS)))
}

fn count(record: &mut TenantRecord, node: NodeId, report: &TenantReport, now: TimestampMs) {
    record.of_day = record.today(now);
    record.day_ends_at = record.day_ends_at.max(TenantRecord::end_of_day(now));
    record.of_day.add(report.writes);
    record.total.add(report.writes);

    let streams = &mut record.streams;
    streams.retain(|of| of.node != node && now < of.expires_at);
    streams.extend((report.streams > 0).then_some(NodeStreams {
        node,
        count: report.streams,
        expires_at: now.later(TENANT_STREAMS_TTL_MS),
    }));
}

impl Apply for LimitRetention {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = ConversationKeys::new(&self.conversation);
        let head = keys.head().get(view);
        if let Some(mut head) = head.filter(|head| head.rules.tenant_retention_days != self.days) {
            head.rules.tenant_retention_days = self.days;
            trim_timers::changed(view, cx, &keys, &mut head);
            cx.save(view, &keys.head(), &head);
            // The check gives each thread the rules of its parent, and sets its timer.
            if head.has_threads {
                thread_triggers::plan_check(view, cx, &self.conversation, None);
            }
        }
        Ok(())
    }
}
