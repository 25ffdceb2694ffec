//! `carillon admin take-stores`: chooses a cluster over a running copy of its disks.
//!
//! A cluster that starts from copied disks has the same ID and uses the same object stores as the
//! original. Each would delete objects that the other still needs. So both stop deleting when they
//! notice each other: the stores are *contested*. The cluster that takes the stores deletes again
//! after a delay, and the other one never does.

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::Output;
use crate::failure::advised;
use crate::format::format_time;
use crate::output;

const UNCONTESTED: &str = "no copy of this cluster is known to use its object stores";

#[derive(Debug, Args)]
pub struct TakeArguments {
    /// Take the stores
    #[arg(long)]
    confirm: bool,
}

/// The message of the cluster's problem, if a copy contests its stores.
pub(super) async fn contest(admin: &AdminClient) -> anyhow::Result<Option<String>> {
    let found = admin.call(proto::ListProblemsRequest {}).await;
    let mut problems = found.context("cannot read the status")?.problems;
    problems.retain(|problem| problem.kind() == proto::ProblemKind::StoreContested);
    Ok(problems.pop().map(|problem| problem.message))
}

/// Takes the stores if that is confirmed. Otherwise only shows the contest.
pub async fn take(
    admin: &AdminClient,
    TakeArguments { confirm }: TakeArguments,
    output: Output,
) -> anyhow::Result<()> {
    if !confirm {
        // The user must be sure which of the two clusters answers, because the winner also deletes
        // the objects that only the other one needs.
        if let Some(contest) = contest(admin).await? {
            return Err(advised(
                format!("nothing was changed: {contest}"),
                "both clusters have one name and one ID, so check --endpoint; if this is the original, add --confirm",
            ));
        }
        let unchanged = to_value(&proto::TakeStoresResponse::default());
        return output::result(output, UNCONTESTED, &unchanged);
    }

    let taken = admin.call(proto::TakeStoresRequest {}).await;
    let taken = taken.context("cannot take the object stores")?;
    let text = if taken.changed {
        let from = format_time(taken.deletes_from_ms);
        format!("this cluster has the object stores; it deletes there again from {from}")
    } else {
        UNCONTESTED.to_owned()
    };
    output::result(output, &text, &to_value(&taken))
}
