//! `ListReports` and `ResolveReport`: the moderators' queue.
//!
//! Reports can be large. So each shard names only the ids of its oldest ones, and the call reads
//! those that fit on the page.
//!
//! Reports are ordered by their numbers, and a page token is the number after which to continue.
//! With filters a shard may end its scan early, so a page can be short or empty and still have a
//! token. A number is unique in the cluster, and numbers sort by the time of creation. So a token
//! needs no slot, and skips no report with an equal number.

use std::pin::pin;

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{PAGE_BYTES_MAX, text};
use carillon_api::reports::resolution;
use carillon_core::command::ResolveReport;
use carillon_core::error::CommandError;
use carillon_core::moderation::reports::{ModeratorName, ReportDecision, ReportId};
use carillon_core::{ConversationId, MessageId, SlotRange, UserId};
use carillon_proto::v1;
use carillon_routing::query;
use futures_util::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;

use crate::backend::Call;
use crate::unary::page_token::REPORTS;

/// Maximum number of reports that a call reads at the same time. Each may have almost 4 MiB.
const REPORTS_CONCURRENT_MAX: usize = 8;

impl Call {
    pub(super) async fn list_reports(
        &self,
        request: v1::ListReportsRequest,
    ) -> Result<v1::ListReportsResponse, Failure> {
        check_filters(&request)?;
        let mut response = v1::ListReportsResponse::default();
        if !request.report_id.is_empty() {
            let (_, report) = self.read_report(report_id(&request.report_id)?).await?;
            response
                .reports
                .push(report.ok_or(CommandError::ReportNotFound)?);
            return Ok(response);
        }

        let page = REPORTS.page(request.page_size, &request.page_token)?;

        // One more id tells whether there is a next page.
        let oldest = self.oldest_reports(&request, page.after, page.limit + 1);
        let (mut ids, checked_through) = oldest.await?;
        let mut more = ids.len() > page.limit;
        ids.truncate(page.limit);

        let reports = futures_util::stream::iter(ids.into_iter().map(|id| self.read_report(id)));
        let mut reports = pin!(reports.buffered(REPORTS_CONCURRENT_MAX));
        let (mut bytes, mut last) = (0, None);
        while let Some((id, report)) = reports.try_next().await? {
            // It may have been resolved or deleted meanwhile.
            let report = report.filter(|report| report.resolution.is_some() == request.resolved);
            bytes += report.as_ref().map_or(0, v1::Report::encoded_len);
            if bytes > PAGE_BYTES_MAX as usize && !response.reports.is_empty() {
                more = true;
                break;
            }
            response.reports.extend(report);
            last = Some(id.number.0);
        }

        // A full page continues after its last report. Any other continues where the shards have
        // stopped scanning; `None` if all have reached their end.
        let end = if more { last } else { checked_through };
        response.next_page_token = REPORTS.after(end.as_ref());
        Ok(response)
    }

    /// At least the oldest `limit` reports of the cluster whose numbers follow `after`, in order.
    /// With filters there may be fewer. Then the second value is the number after which to continue.
    async fn oldest_reports(
        &self,
        request: &v1::ListReportsRequest,
        after: Option<u64>,
        limit: usize,
    ) -> Result<(Vec<ReportId>, Option<u64>), Failure> {
        let ask = |slots| {
            let query = query::ReportIds {
                slots,
                filters: request.clone(),
                after: MessageId(after.unwrap_or(0)),
                limit,
            };
            self.gateway.query(query, self.deadline)
        };
        let parts = self
            .gateway
            .router
            .ask_range(SlotRange::ALL, self.deadline, ask)
            .await?;

        // Beyond the earliest end of a scan, that shard may have reports that it has not named. So
        // later ids wait for the next page.
        let checked_through = parts.iter().filter_map(|part| part.next).min();
        let mut ids: Vec<_> = parts.into_iter().flat_map(|part| part.items).collect();
        ids.retain(|id| checked_through.is_none_or(|through| id.number.0 <= through));
        ids.sort_unstable();
        Ok((ids, checked_through))
    }

    async fn read_report(&self, id: ReportId) -> Result<(ReportId, Option<v1::Report>), Failure> {
        let report = self.gateway.query(query::Report { id }, self.deadline);
        Ok((id, report.await?))
    }

    pub(super) async fn resolve_report(
        &self,
        request: v1::ResolveReportRequest,
    ) -> Result<v1::ResolveReportResponse, Failure> {
        let report = report_id(&request.report_id)?;
        let is_upheld = match request.decision() {
            v1::ReportDecision::Upheld => true,
            v1::ReportDecision::Dismissed => false,
            v1::ReportDecision::Unspecified => {
                let message = "the decision is missing or unknown; choose REPORT_DECISION_UPHELD or REPORT_DECISION_DISMISSED";
                return Err(Failure::new(Reason::InvalidRequest, message));
            }
        };
        let decision = Box::new(ReportDecision {
            is_upheld,
            moderator: text("moderator_bytes_max", request.moderator)?,
            comment: text("comment_bytes_max", request.comment)?,
            api_key_name: ModeratorName::cut(self.caller.name().unwrap_or_default()),
        });
        let command = ResolveReport { report, decision };

        // The first decision about a report stays, and the shard returns it. An equal decision
        // counts as a retry of it, not as `already_resolved`.
        let first = self.gateway.execute(&command, self.deadline).await?;
        Ok(v1::ResolveReportResponse {
            resolution: Some(resolution(&first)),
            already_resolved: first.decision != *command.decision,
        })
    }
}

/// Rejects an invalid filter, which would silently match nothing.
fn check_filters(request: &v1::ListReportsRequest) -> Result<(), Failure> {
    if !request.conversation_id.is_empty() {
        ConversationId::copied(&request.conversation_id)?;
    }
    if !request.user_id.is_empty() {
        UserId::copied(&request.user_id)?;
    }
    if v1::ReportReason::try_from(request.reason).is_err() {
        let message = "the reason is unknown; choose a value of ReportReason";
        return Err(Failure::new(Reason::InvalidRequest, message));
    }
    Ok(())
}

fn report_id(id: &str) -> Result<ReportId, Failure> {
    ReportId::parse(id).ok_or_else(|| {
        let message =
            format!("{id:?} is not the id of a report; use one that ListReports returned");
        Failure::new(Reason::InvalidId, message).with("field", "report id")
    })
}
