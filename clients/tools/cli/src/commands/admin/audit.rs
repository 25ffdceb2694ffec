//! `carillon admin audit`: lists the records of the audit log.
//!
//! The audit log has the calls of API keys and operators. One record stands for all equal calls
//! that a node got within a short time, so it has a range of times and several results.

use anyhow::Context as _;
use carillon_client::{AdminClient, admin_proto as proto};
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::{Output, time_ms};
use crate::format::{format_time, printable};
use crate::output;

#[derive(Debug, Args)]
pub struct AuditArguments {
    /// Only this target, such as user/ann or conversation/team
    ///
    /// The other targets are `node/ID`, `shard/ID`, `cluster` and `many`.
    #[arg(long, value_name = "TARGET")]
    target: Option<String>,
    /// Only calls of this API key, certificate or person
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// Only calls since this time: 7d, or 2027-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time_ms)]
    since: Option<i64>,
    /// Only calls before this time
    #[arg(long, value_name = "TIME", value_parser = time_ms)]
    until: Option<i64>,
    /// Maximum number of records
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

pub async fn run(
    admin: &AdminClient,
    arguments: AuditArguments,
    output: Output,
) -> anyhow::Result<()> {
    let mut request = proto::ListAuditRecordsRequest {
        target: arguments.target.unwrap_or_default(),
        actor: arguments.by.unwrap_or_default(),
        since_ms: arguments.since.unwrap_or(0),
        until_ms: arguments.until.unwrap_or(0),
        page_size: arguments.limit,
        page_token: String::new(),
    };

    // A page may have fewer records than requested. `page_size` counts down what remains of the
    // limit.
    let mut all = proto::ListAuditRecordsResponse::default();
    loop {
        let page = admin.call(request.clone()).await;
        let page = page.context("cannot list the audit records")?;
        request.page_size = request.page_size.saturating_sub(page.records.len() as u32);
        request.page_token.clone_from(&page.next_page_token);
        all.records.extend(page.records);
        all.next_page_token = page.next_page_token;
        if all.next_page_token.is_empty() || request.page_size == 0 {
            break;
        }
    }

    if output == Output::Json {
        return Ok(output::json(&to_value(&all))?);
    }
    let columns = [
        "time", "actor", "method", "target", "reason", "address", "result",
    ];
    let mut table = output::table(&columns);
    for record in &all.records {
        table.add_row(row(record).map(|cell| printable(&cell)));
    }
    output::show(&table)?;
    if !all.next_page_token.is_empty() {
        output::note("older records may match; raise --limit, or use --until")?;
    }
    Ok(())
}

fn row(record: &proto::AuditRecord) -> [String; 7] {
    let (first, last) = (record.first_at_ms, record.last_at_ms);
    let (first, last) = (format_time(first), format_time(last));
    let time = if first == last {
        first
    } else {
        format!("{first} to {last}")
    };
    let actor = match record.on_behalf_of.as_str() {
        "" => record.actor.clone(),
        person => format!("{} for {person}", record.actor),
    };
    let method = format!("{} {}", record.method, record.arguments);
    [
        time,
        actor,
        method.trim_end().to_owned(),
        record.target.clone(),
        record.reason.clone(),
        record.address.clone(),
        results(record),
    ]
}

/// The results of a record's calls, such as `OK (12), unknown`.
/// A call for which the log has no result counts as `unknown`.
fn results(record: &proto::AuditRecord) -> String {
    let ended: u64 = record.results.iter().map(|result| result.calls).sum();
    let known = record.results.iter();
    let known = known.map(|result| (result.result.as_str(), result.calls));
    let all = known.chain([("unknown", record.calls.saturating_sub(ended))]);
    let all = all.filter_map(|(result, calls)| match calls {
        0 => None,
        1 => Some(result.to_owned()),
        calls => Some(format!("{result} ({calls})")),
    });
    all.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_without_a_result_are_unknown() {
        let record = proto::AuditRecord {
            calls: 13,
            results: vec![proto::AuditResult {
                result: "OK".to_owned(),
                calls: 12,
            }],
            ..Default::default()
        };
        assert_eq!(results(&record), "OK (12), unknown");
    }
}
