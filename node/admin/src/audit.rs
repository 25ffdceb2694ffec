//! `ListAuditRecords`. Each shard returns its newest matching records; the pages are merged.
//!
//! The audit log records the calls of operators and API keys. A record is stored in the slot of its
//! target, the thing that the call was about, so each shard has a part. Records sort by their
//! `AuditId`: a time, and a number.

use std::cmp::Reverse;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_api::pages::PageToken;
use carillon_core::moderation::audit::{AuditId, AuditTarget};
use carillon_core::{Page, SlotRange, TimestampMs};
use carillon_proto::admin::{AuditRecord, ListAuditRecordsRequest, ListAuditRecordsResponse};
use carillon_routing::query;
use tokio::time::Instant;

use crate::AdminService;

/// The key is the last record that the previous page has compared with the filters. 80 only tells
/// these tokens from those of other lists.
const TOKEN: PageToken<AuditId> = PageToken::new(80);
/// Timeout for the answers of all shards.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

impl AdminService {
    pub(super) async fn list_audit_records(
        &self,
        request: ListAuditRecordsRequest,
    ) -> Result<ListAuditRecordsResponse, Failure> {
        let target = match request.target.as_str() {
            "" => None,
            target => Some(parse_target(target)?),
        };
        let page = TOKEN.page(request.page_size, &request.page_token)?;
        // The exclusive upper bound. With the number 0 it precedes all records of its time.
        let until = match request.until_ms {
            0 => (TimestampMs(i64::MAX), 0),
            until_ms => (TimestampMs(until_ms), 0),
        };

        let deadline = Instant::now() + PAGE_TIMEOUT;
        let ask = |slots| {
            let query = query::AuditRecords {
                slots,
                target: target.clone(),
                actor: request.actor.clone(),
                since: TimestampMs(request.since_ms),
                before: page.after.map_or(until, |after| after.min(until)),
                limit: page.limit,
            };
            self.gateway.query(query, deadline)
        };

        // The records of one target are in one slot, so only its shard is asked.
        let slots = target
            .as_ref()
            .map_or(SlotRange::ALL, |target| target.slot().into());
        let parts = self.context.router.ask_range(slots, deadline, ask).await?;
        let (records, through) = merge(parts, page.limit);
        Ok(ListAuditRecordsResponse {
            records,
            next_page_token: TOKEN.after(through.as_ref()),
        })
    }
}

fn parse_target(target: &str) -> Result<AuditTarget, Failure> {
    AuditTarget::parse(target).ok_or_else(|| {
        let message = format!(
            "{target:?} is not a target; use user/ID, conversation/ID, node/ID, shard/ID, cluster \
             or many"
        );
        Failure::new(Reason::InvalidId, message).with("field", "target")
    })
}

/// The id by which the shards sort the record. It must equal theirs, because tokens are made of it.
fn id_of(record: &AuditRecord) -> AuditId {
    (TimestampMs(record.first_at_ms), record.id)
}

/// Merges the shards' pages, newest record first. Also returns where the next page continues.
///
/// A shard with more pages may have records below its last one. So the result ends at the newest such
/// position: older records of other shards would make the next page skip them.
fn merge(
    parts: Vec<Page<AuditRecord, AuditId>>,
    limit: usize,
) -> (Vec<AuditRecord>, Option<AuditId>) {
    let mut through = parts.iter().filter_map(|part| part.next).max();
    let mut records: Vec<_> = parts.into_iter().flat_map(|part| part.items).collect();
    // `None` is less than any `Some`, so all records stay if no shard has more pages.
    records.retain(|record| Some(id_of(record)) >= through);
    records.sort_by_key(|record| Reverse(id_of(record)));
    if records.len() > limit {
        records.truncate(limit);
        through = records.last().map(id_of);
    }
    (records, through)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(times: &[i64], through_ms: Option<i64>) -> Page<AuditRecord, AuditId> {
        let record = |at_ms: &i64| AuditRecord {
            first_at_ms: *at_ms,
            ..AuditRecord::default()
        };
        Page {
            items: times.iter().map(record).collect(),
            next: through_ms.map(|at| (TimestampMs(at), 0)),
        }
    }

    #[test]
    fn merged_audit_page_ends_where_the_first_shard_has_stopped() {
        let merged = |parts, limit| {
            let (records, through) = merge(parts, limit);
            let times: Vec<i64> = records.iter().map(|record| record.first_at_ms).collect();
            (times, through.map(|(at, _)| at.0))
        };
        let parts = || {
            vec![
                part(&[9], Some(5)),
                part(&[8, 6, 4], None),
                part(&[], Some(2)),
            ]
        };
        assert_eq!(merged(parts(), 9), (vec![9, 8, 6], Some(5)));
        assert_eq!(merged(parts(), 2), (vec![9, 8], Some(8)));
        let all = vec![part(&[3, 1], None), part(&[2], None)];
        assert_eq!(merged(all, 3), (vec![3, 2, 1], None));
    }
}
