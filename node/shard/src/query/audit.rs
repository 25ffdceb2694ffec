//! Queries for the audit log.

use carillon_core::audit::{AuditId, AuditTarget};
use carillon_core::read::{self, AuditQuery};
use carillon_core::records::AuditRecord;
use carillon_core::view::ReadView;
use carillon_core::{SlotRange, TimestampMs};
use carillon_proto::{admin, internal};
use carillon_routing::query::slot;

use crate::query::{Answerable, QueryError};

impl Answerable for internal::AuditRecordsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slots = SlotRange {
            first: slot(self.first_slot).ok_or(QueryError::Malformed)?,
            last: slot(self.last_slot).ok_or(QueryError::Malformed)?,
        };
        let query = AuditQuery {
            target: match self.target.as_str() {
                "" => None,
                target => Some(AuditTarget::parse(target).ok_or(QueryError::Malformed)?),
            },
            actor: Some(self.actor.as_str()).filter(|actor| !actor.is_empty()),
            since: TimestampMs(self.since_ms),
            before: (TimestampMs(self.before_ms), self.before_id),
            limit: self.limit as usize,
        };
        let page = read::audit_records(reader, slots, &query);
        let (through_at, through_id) = page.through.unwrap_or_default();
        Ok(internal::AuditRecordsAnswer {
            records: page.records.into_iter().map(to_proto).collect(),
            more: page.through.is_some(),
            through_ms: through_at.0,
            through_id,
        })
    }
}

fn to_proto(((first_at, id), record): (AuditId, AuditRecord)) -> admin::AuditRecord {
    let results = record.results.iter();
    let results = results.map(|(result, calls)| admin::AuditResult {
        result: result.as_str().to_owned(),
        calls: *calls,
    });
    let call = &record.call;
    admin::AuditRecord {
        id,
        first_at_ms: first_at.0,
        last_at_ms: record.last_at.0,
        actor: call.actor.as_str().to_owned(),
        on_behalf_of: call.on_behalf_of.as_str().to_owned(),
        method: call.method.as_str().to_owned(),
        target: call.target.to_string(),
        arguments: call.arguments.as_str().to_owned(),
        reason: call.reason.as_str().to_owned(),
        address: call.address.as_str().to_owned(),
        calls: record.calls,
        results: results.collect(),
    }
}
