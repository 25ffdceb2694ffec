//! Queries for the audit log.
//!
//! The log records the calls of API keys and operators. One record stands for equal calls within a
//! short time, and counts their results. Each shard answers for its range of slots, newest first.
//! The gateway checks the caller's rights, and merges the pages.

use carillon_core::moderation::audit::AuditId;
use carillon_core::read::{self, AuditQuery};
use carillon_core::records::AuditRecord;
use carillon_core::view::ReadView;
use carillon_proto::admin;
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

impl Answerable for query::AuditRecords {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let query = AuditQuery {
            target: self.target.clone(),
            // An empty actor selects all of them.
            actor: Some(self.actor.as_str()).filter(|actor| !actor.is_empty()),
            since: self.since,
            before: self.before,
            limit: self.limit,
        };
        Ok(read::audit_records(view, self.slots, &query).map(to_proto))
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
