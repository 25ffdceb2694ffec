//! The values, records and commands of the audit log.

use carillon_core::command::{Command, StoreAuditRecord};
use carillon_core::ids::{NodeId, ShardId, Slot, TimestampMs};
use carillon_core::jobs::timers::Timer;
use carillon_core::moderation::audit::{AuditTarget, AuditedCall};
use carillon_core::records::AuditRecord;

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::{id, text};

fn record() -> AuditRecord {
    AuditRecord {
        call: AuditedCall {
            actor: text("admin/olga"),
            on_behalf_of: text("bob"),
            method: text("Admin.EraseUser"),
            target: AuditTarget::User(id("ann")),
            arguments: text("dry_run=true"),
            reason: text("hi"),
            address: text("::1"),
        },
        last_at: TimestampMs(401),
        calls: 300,
        results: vec![(text("OK"), 299)],
    }
}

pub fn timer() -> Timer {
    Timer::ExpireAuditRecord(Slot(300), (TimestampMs(400), 7))
}

pub fn commands() -> Vec<Command> {
    vec![Command::from(StoreAuditRecord {
        id: (TimestampMs(400), 7),
        record: Box::new(record()),
        retention_s: 9,
    })]
}

pub fn add(forms: &mut Forms) {
    forms.add(&record());
    forms.add_variants(&[
        AuditTarget::Cluster,
        AuditTarget::User(id("ann")),
        AuditTarget::Conversation(id("team")),
        AuditTarget::Node(NodeId(7)),
        AuditTarget::Shard(ShardId(5)),
        AuditTarget::Many,
    ]);
}
