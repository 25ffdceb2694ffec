//! `carillon admin promote` and `carillon admin demote`: a standby takes over from its source.
//!
//! A standby is a read-only cluster that replays the log archive of its source from an object
//! store. In a switchover, the source is demoted: it stops all writes and archives a final
//! checkpoint, so nothing is lost. A failover does not wait for that. The standby writes a claim
//! into the archive's store, and a source that reads the claim stops. So only one cluster accepts
//! writes.
//!
//! The cluster stores each request, and does the work. The commands only poll, without a time
//! limit, so interrupting them changes nothing.

use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;
use proto::{DemotionPhase, PromotionMode, StandbyPhase};
use tokio::time::sleep;

use super::placement::warn;
use crate::arguments::Output;
use crate::failure::advised;
use crate::format::{self, printable};
use crate::output;

/// Interval between two queries of the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct PromoteArguments {
    /// Do not wait for a final checkpoint; may lose data
    ///
    /// Use it when the source is lost. The source stops as soon as it can read the archive's store.
    #[arg(long)]
    pub failover: bool,
    /// Cancel a promotion that still waits
    #[arg(long, conflicts_with = "failover")]
    pub cancel: bool,
    /// After a failover, stop trying to write the claim
    ///
    /// Use it only if the source and its archive's store are gone for good. Nothing stops the source
    /// afterwards.
    #[arg(long, conflicts_with_all = ["failover", "cancel"])]
    pub source_deleted: bool,
}

#[derive(Debug, Args)]
pub struct DemoteArguments {
    /// Accept writes again, unless a standby has taken over
    #[arg(long)]
    cancel: bool,
    /// Cancel even if the archive's store is unreachable
    ///
    /// Also starts a cluster that waits for that store. Two clusters may then accept writes, so
    /// cancel the promotion of each standby first.
    #[arg(long, requires = "cancel")]
    pub force: bool,
    /// Cancel although a standby has taken over
    ///
    /// Use it only after you have deleted that cluster. Its changes are lost. Also use it after
    /// you have deleted the last standby, so that this cluster starts without the archive's store.
    #[arg(long, requires = "force")]
    standby_deleted: bool,
}

/// Describes the role of a cluster; `None` for an ordinary primary cluster.
pub(super) fn role_line(cluster: &proto::GetClusterResponse) -> Option<String> {
    // A promotion only describes the past, so the present role goes first.
    let standby = cluster.standby.as_ref().map(standby_line);
    let demotion = || cluster.demotion.as_ref().map(demotion_line);
    let promotion = || cluster.promotion.as_ref().map(promotion_line);
    standby.or_else(demotion).or_else(promotion)
}

fn standby_line(standby: &proto::Standby) -> String {
    let through_ms = standby.replicated_through_ms;
    let progress = match standby.phase() {
        StandbyPhase::Loading => format!("loading a base backup, {} %", standby.loaded_percent),
        StandbyPhase::Restored => format!(
            "restored as of {}; accepts writes after `carillon admin promote`",
            format::format_time(through_ms)
        ),
        _ => format!(
            "replicated through {}, lag {} s",
            format::format_time(through_ms),
            (format::now_ms() - through_ms).max(0) / 1000
        ),
    };
    let promotion = match (standby.phase(), standby.promotion_mode()) {
        (StandbyPhase::Promoting, _) => "; being promoted",
        (_, PromotionMode::Switchover) => {
            "; a switchover waits for `carillon admin demote` on the source"
        }
        (_, PromotionMode::Failover) => "; a failover is requested",
        (_, PromotionMode::Unspecified) => "",
    };
    let source = printable(&standby.source_cluster_id);
    format!("standby of cluster {source}: {progress}{promotion}")
}

fn demotion_line(demotion: &proto::Demotion) -> String {
    match demotion.phase() {
        DemotionPhase::Demoting | DemotionPhase::Unspecified => {
            "being demoted: writes stop, and the final checkpoint is written".to_owned()
        }
        DemotionPhase::Demoted => {
            "demoted: accepts no writes; run `carillon admin promote` on the standby".to_owned()
        }
        DemotionPhase::Replaced => format!(
            "replaced: cluster {} has taken over",
            printable(&demotion.replaced_by_cluster_id)
        ),
        DemotionPhase::Resuming => "demoted: the demotion is being cancelled".to_owned(),
    }
}

fn promotion_line(promotion: &proto::Promotion) -> String {
    let loss = if promotion.lossless {
        "nothing was lost"
    } else {
        "its later changes are lost"
    };
    // Without a claim or a demotion, nothing has stopped the source from accepting writes.
    let warning = if promotion.claimed || promotion.lossless {
        ""
    } else {
        "; its store does not answer, so keep that cluster off"
    };
    format!(
        "primary: has taken over from cluster {} as of {}; {loss}{warning}",
        printable(&promotion.source_cluster_id),
        format::format_time(promotion.replicated_through_ms)
    )
}

/// Promotes a standby and waits until that is done, or cancels the promotion.
pub async fn promote(
    admin: &AdminClient,
    arguments: &PromoteArguments,
    output: Output,
) -> anyhow::Result<()> {
    if arguments.cancel {
        let cancelled = admin.call(proto::CancelPromotionRequest {}).await;
        cancelled.context("cannot cancel the promotion")?;
        // This waits only for the first answer of a node.
        return show(&wait(admin, output, |_| true).await, output);
    }

    let mode = if arguments.failover {
        PromotionMode::Failover
    } else {
        PromotionMode::Switchover
    };
    let request = proto::PromoteRequest {
        mode: mode.into(),
        source_deleted: arguments.source_deleted,
    };
    let requested = admin.call(request).await;
    requested.context("cannot promote the standby")?;
    if output == Output::Table && !arguments.source_deleted {
        output::note(
            "the promotion stays requested if you interrupt this command; cancel it with: \
             carillon admin promote --cancel",
        )?;
    }

    // The wait ends when the cluster is no standby, or when another caller has cancelled the
    // request.
    let cluster = wait(admin, output, |cluster| {
        let standby = cluster.standby.as_ref();
        standby.is_none_or(|standby| standby.promotion_mode() == PromotionMode::Unspecified)
    });
    let cluster = cluster.await;
    if cluster.standby.is_some() {
        let advice = "see by whom: carillon admin events";
        return Err(advised("the promotion was cancelled", advice));
    }
    show(&cluster, output)
}

/// Demotes the cluster or cancels the demotion, and waits until that is done.
pub async fn demote(
    admin: &AdminClient,
    arguments: &DemoteArguments,
    output: Output,
) -> anyhow::Result<()> {
    if arguments.cancel {
        let cancelled = cancel_demotion(admin, arguments).await;
        cancelled.context("cannot cancel the demotion")?;
    } else {
        admin
            .call(proto::DemoteRequest {})
            .await
            .context("cannot demote the cluster")?;
    }

    let cluster = wait(admin, output, is_settled).await;
    // A settled demotion after a cancellation means that the cluster has not resumed. No
    // demotion after a request for one means that another caller has cancelled it.
    match &cluster.demotion {
        Some(demotion) if arguments.cancel => Err(advised(
            format!("the cluster stays {}", demotion_line(demotion)),
            "send clients to the cluster that has taken over; to go back, recreate this cluster \
             as its standby",
        )),
        None if !arguments.cancel => Err(advised(
            "the demotion was cancelled",
            "see by whom: carillon admin events",
        )),
        _ => show(&cluster, output),
    }
}

/// Requests the cancellation, and warns if two clusters may accept writes after it.
async fn cancel_demotion(admin: &AdminClient, arguments: &DemoteArguments) -> anyhow::Result<()> {
    let request = proto::CancelDemotionRequest {
        force: arguments.force,
        standby_deleted: arguments.standby_deleted,
    };
    let answer = admin.call(request).await?;
    if !answer.deletion_error.is_empty() {
        warn(&[format!(
            "cannot delete the standby's claim: {}. If it had taken over, this cluster stops again \
             when the store answers; repeat this command then",
            answer.deletion_error
        )])?;
    }
    if answer.claim_ignored {
        let warning = if arguments.standby_deleted {
            "if the standby had taken over, its changes are lost; if it still runs then, both \
             clusters accept writes"
        } else {
            "the archive's store has not said whether a standby has taken over; if one has, both \
             clusters accept writes until the store answers"
        };
        warn(&[warning.to_owned()])?;
    }
    Ok(())
}

/// Whether no demotion is beginning or being cancelled.
fn is_settled(cluster: &proto::GetClusterResponse) -> bool {
    let phase = cluster.demotion.as_ref().map(proto::Demotion::phase);
    !matches!(
        phase,
        Some(DemotionPhase::Demoting | DemotionPhase::Resuming)
    )
}

/// Shows the role and the problems until the cluster is in the wanted state, and returns that.
async fn wait(
    admin: &AdminClient,
    output: Output,
    is_done: impl Fn(&proto::GetClusterResponse) -> bool,
) -> proto::GetClusterResponse {
    let bar = output::progress_bar(output, 0, "{spinner} {msg}");
    loop {
        let progress = match admin.get_cluster().await {
            Ok(cluster) if is_done(&cluster) => {
                bar.finish_and_clear();
                return cluster;
            }
            Ok(cluster) => {
                // The problems only explain the wait, so a failure to list them is ignored.
                let problems = admin
                    .call(proto::ListProblemsRequest {})
                    .await
                    .unwrap_or_default()
                    .problems;
                let problems = problems.iter().map(|problem| printable(&problem.message));
                let lines: Vec<String> = role_line(&cluster).into_iter().chain(problems).collect();
                lines.join("; ")
            }
            // The operation continues while a node is unreachable.
            Err(error) => error.to_string(),
        };

        bar.set_message(progress);
        bar.tick();
        sleep(POLL_INTERVAL).await;
    }
}

fn show(cluster: &proto::GetClusterResponse, output: Output) -> anyhow::Result<()> {
    match output {
        Output::Json => output::json(&to_value(cluster))?,
        Output::Table => output::line(role_line(cluster).as_deref().unwrap_or("primary"))?,
    }
    Ok(())
}
