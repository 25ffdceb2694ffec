//! The records of tenants, and their changes.

use carillon_core::command::{ChangeTenant, Command, LimitRetention, TenantChange, TenantReport};
use carillon_core::groups::settings::GroupRules;
use carillon_core::ids::{MessageId, NodeId, Slot, TimestampMs};
use carillon_core::records::{
    NodeStreams, TenantBudgets, TenantErasure, TenantList, TenantPosition, TenantRecord,
    TenantWalk, TenantWrites,
};
use carillon_core::tenants::TenantId;

use crate::stored_forms::changes::RULES;
use crate::stored_forms::fixture::Forms;
use crate::stored_forms::id;

const BUDGETS: TenantBudgets = TenantBudgets {
    streams_max: Some(11),
    sends_per_s: Some(12),
    stored_bytes_per_day: Some(13),
};

fn acme() -> TenantId {
    TenantId::from_prefix("acme.").expect("a prefix")
}

fn writes(messages: u64, bytes: u64) -> TenantWrites {
    TenantWrites { messages, bytes }
}

fn walk(at: i64) -> TenantWalk {
    let (slot, id) = (Slot(300), "acme.ann".to_owned());
    TenantWalk {
        at: TimestampMs(at),
        list: TenantList::Traces,
        after: Some(TenantPosition { slot, id }),
    }
}

pub fn commands() -> Vec<Command> {
    let (change, conversation) = (TenantChange::Erase(acme()), id("acme.team"));
    vec![
        Command::from(ChangeTenant { change }),
        Command::from(LimitRetention {
            conversation,
            days: 30,
        }),
    ]
}

pub fn add(forms: &mut Forms) {
    forms.add(&GroupRules {
        tenant_retention_days: 30,
        ..RULES
    });
    forms.add(&TenantRecord {
        budgets: BUDGETS,
        retention_days: 30,
        is_suspended: true,
        erasure: Some(TenantErasure {
            requested_at: TimestampMs(400),
            hidden: Some(MessageId(500)),
        }),
        walk: Some(walk(401)),
        total: writes(21, 22),
        of_day: writes(23, 24),
        day_ends_at: TimestampMs(402),
        streams: vec![NodeStreams {
            node: NodeId(3),
            count: 25,
            expires_at: TimestampMs(403),
        }],
    });
    forms.add_variants(&[
        TenantList::Users,
        TenantList::Traces,
        TenantList::Conversations,
    ]);
    let report = TenantReport {
        tenant: acme(),
        writes: writes(21, 22),
        streams: 25,
    };
    forms.add_variants(&[
        TenantChange::Update {
            tenant: acme(),
            budgets: Some(BUDGETS),
            retention_days: Some(30),
            is_suspended: Some(true),
        },
        TenantChange::Erase(acme()),
        TenantChange::Advance {
            tenant: acme(),
            from: walk(401),
            to: Some(walk(402)),
        },
        TenantChange::Count(NodeId(3), vec![report]),
    ]);
}
