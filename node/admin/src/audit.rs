//! `ListAuditRecords`. Each shard returns its newest matching records; the pages are merged.

use std::cmp::Reverse;
use std::time::Duration;

use carillon_base::error::{Failure, Reason};
use carillon_base::pages::PageToken;
use carillon_core::audit::{AuditId, AuditTarget};
use carillon_core::{Slot, SlotRange, TimestampMs};
use carillon_proto::admin::{AuditRecord, ListAuditRecordsRequest, ListAuditRecordsResponse};
use carillon_proto::internal::{AuditRecordsAnswer, AuditRecordsQuery};
use tokio::time::Instant;

use crate::AdminService;

/// The key is the last record that the previous page has compared with the filters.
const TOKEN: PageToken<AuditId> = PageToken::new(80);
/// Timeout for the answers of all shards.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

impl AdminService {
    pub(super) async fn audit_records(
        &self,
        request: ListAuditRecordsRequest,
    ) -> Result<ListAuditRecordsResponse, Failure> {
        let slots: Vec<Slot> = match request.target.as_str() {
            "" => SlotRange::ALL.slots().collect(),
            target => vec![parse_target(target)?.slot()],
        };
        let page = TOKEN.page(request.page_size, &request.page_token)?;
        let until = match request.until_ms {
            0 => (TimestampMs(i64::MAX), 0),
            until_ms => (TimestampMs(until_ms), 0),
        };
        let (before_at, before_id) = page.after.map_or(until, |after| after.min(until));
        let deadline = Instant::now() + PAGE_TIMEOUT;
        let ask = |first: Slot, slots: Vec<Slot>| {
            let query = AuditRecordsQuery {
                first_slot: first.0.into(),
                last_slot: slots.last().unwrap_or(&first).0.into(),
                target: request.target.clone(),
                actor: request.actor.clone(),
                since_ms: request.since_ms,
                before_ms: before_at.0,
                before_id,
                limit: page.limit as u32,
            };
            self.gateway.query(first, query, deadline)
        };
        let router = &self.jobs.router;
        let parts = router
            .ask_shards(&slots, |slot| *slot, deadline, ask)
            .await?;
        let parts = parts.into_iter().map(|(_, part)| part).collect();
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

fn id_of(record: &AuditRecord) -> AuditId {
    (TimestampMs(record.first_at_ms), record.id)
}

/// Merges the shards' pages, newest record first. The result ends where the first shard has stopped
/// reading. Also returns where the next page continues, if there is one.
fn merge(parts: Vec<AuditRecordsAnswer>, limit: usize) -> (Vec<AuditRecord>, Option<AuditId>) {
    let cut = parts.iter().filter(|part| part.more);
    let ends = cut.map(|part| (TimestampMs(part.through_ms), part.through_id));
    let mut through = ends.max();
    let mut records: Vec<_> = parts.into_iter().flat_map(|part| part.records).collect();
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

    fn part(times: &[i64], through_ms: Option<i64>) -> AuditRecordsAnswer {
        let record = |at_ms: &i64| AuditRecord {
            first_at_ms: *at_ms,
            ..AuditRecord::default()
        };
        AuditRecordsAnswer {
            records: times.iter().map(record).collect(),
            more: through_ms.is_some(),
            through_ms: through_ms.unwrap_or(0),
            through_id: 0,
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
