//! `carillon admin recover-shard`: shows the remaining replicas of a shard that lost quorum, and
//! what could be lost. After a confirmation, it recovers the shard from one replica.
//! `recover-cluster` does that for the meta group and for all shards. `skip-entry` continues a shard
//! whose replicas have stopped at a log entry.
//!
//! A recovery rebuilds a shard from one replica, the *survivor*. Writes that only other replicas
//! had are lost permanently. So the two recoveries need `--unsafe` and a typed name,
//! and they first check that the missing nodes are really down.
//!
//! The *meta group* is shard 0, which holds the states of the nodes and the shard map. A node that
//! is marked as *lost* is expected never to return. A *blocker* is a reason for which the cluster
//! rejects a recovery now.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{role, view};
use crate::arguments::{Cluster, Output};
use crate::confirm;
use crate::failure::advised;
use crate::format;
use crate::output::{self, Paint};

/// Time for which `recover-cluster` retries. The user can then run it again.
const RECOVERY_LIMIT: Duration = Duration::from_secs(120);
/// Interval at which the command checks which shards have a quorum.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of shards whose plans are requested at once.
const PLANS_CONCURRENT_MAX: usize = 32;

#[derive(Debug, Args)]
pub struct SkipEntryArguments {
    /// Shard ID; 0 is the meta group
    shard: u32,
    /// Index of the log entry
    index: u64,
    /// Skip it even if it may have been acknowledged
    #[arg(long)]
    accept_data_loss: bool,
}

#[derive(Debug, Args)]
pub struct RecoverClusterArguments {
    /// Recover the cluster from the nodes that answer
    ///
    /// Data that only the other nodes have is lost. Make sure that they are off.
    #[arg(long = "unsafe")]
    unsafely: bool,
    /// Confirm without a prompt: the cluster's name
    #[arg(long, requires = "unsafely", value_name = "NAME")]
    confirm: Option<String>,
}

#[derive(Debug, Args)]
pub struct RecoverArguments {
    /// Shard ID; 0 is the meta group
    shard: u32,
    /// Recover the shard from the replica that is shown
    ///
    /// Data that only the other replicas have is lost.
    #[arg(long = "unsafe")]
    unsafely: bool,
    /// Confirm without a prompt: the shard's name, 'shard 7'
    #[arg(long, requires = "unsafely", value_name = "NAME")]
    confirm: Option<String>,
}

/// Skips the entry at which the replicas of a shard have stopped.
pub async fn skip_entry(
    admin: &AdminClient,
    arguments: &SkipEntryArguments,
    output: Output,
) -> anyhow::Result<()> {
    let (shard, index) = (arguments.shard, arguments.index);
    let request = proto::SkipEntryRequest {
        shard_id: shard,
        index,
        accept_data_loss: arguments.accept_data_loss,
    };
    let answer = admin.call(request).await;
    let answer = answer.context("the entry is not skipped on all nodes")?;
    let text = format!(
        "skipped entry {index} of shard {shard}; `carillon admin status` shows whether the shard continues"
    );
    output::result(output, &text, &to_value(&answer))
}

/// Fails if one of these nodes answers this command. It is then only cut off from the node that plans
/// the recovery, and may have the newest copy. Also fails if any node shows a quorum of the meta
/// group that the planning node misses.
async fn check_unreachable(
    admin: &AdminClient,
    cluster: &Cluster,
    lost: &[u64],
) -> anyhow::Result<()> {
    let own = admin.get_cluster().await;
    let own = own.context("cannot get the cluster's status")?;
    let mut nodes = admin.list_nodes().await.context("cannot list the nodes")?;
    nodes.retain(|node| lost.contains(&node.node_id));
    let credentials = cluster.credentials()?;
    // A sample would not do here: one node that runs is enough to stop the recovery.
    let addresses = nodes
        .iter()
        .flat_map(|node| view::addresses_of(cluster, node));
    let addresses = BTreeSet::from_iter(addresses.chain(cluster.endpoints.iter().cloned()));
    let probes = addresses.into_iter();
    let probes = probes.map(|address| view::probe(&own, address, &credentials));

    let mut running = BTreeMap::new();
    for (address, seen) in future::join_all(probes).await.into_iter().flatten() {
        // Another node may have the address now, so the answer says which one runs.
        let node = seen.answering_node_id;
        let is_other = node != own.answering_node_id;
        if is_other && own.meta_leader_node_id == 0 && seen.meta_leader_node_id != 0 {
            running.insert(
                node,
                format!("node {node} at {address} (it shows a quorum)"),
            );
        } else if lost.contains(&node) {
            running.insert(node, format!("node {node} at {address}"));
        }
    }
    match Vec::from_iter(running.into_values()).join(", ") {
        running if running.is_empty() => Ok(()),
        running => Err(advised(
            format!(
                "no recovery was started: these nodes still run, and may have newer data: {running}"
            ),
            format!(
                "node {} may be cut off: repair its network to these nodes, and check with: carillon admin status",
                own.answering_node_id
            ),
        )),
    }
}

/// The copy from which each shard would be recovered, and where it ends.
async fn copies(admin: &AdminClient, shards: &[u32]) -> anyhow::Result<Vec<String>> {
    let line = async |shard_id: u32| {
        let plan = admin
            .call(proto::PlanShardRecoveryRequest { shard_id })
            .await;
        let plan = plan.with_context(|| format!("cannot get the replicas of shard {shard_id}"))?;
        let mut replicas = plan.replicas.iter();
        let survivor = replicas.find(|replica| replica.replica_id == plan.survivor_replica_id);
        anyhow::Ok(match survivor {
            // Only the meta group's blockers count. The command removes those of other shards, when it
            // marks their nodes as lost.
            _ if shard_id == 0 && !plan.blockers.is_empty() => {
                format!("  shard 0: blocked: {}", plan.blockers.join("; "))
            }
            None => format!(
                "  shard {shard_id}: no node that answers has its data, unless the copy of its neighbour is older than their split"
            ),
            Some(copy) if copy.last_command_at_ms == 0 => {
                format!(
                    "  shard {shard_id}: from node {}, whose copy ends at an unknown time",
                    copy.node_id
                )
            }
            Some(copy) => format!(
                "  shard {shard_id}: from node {}, whose copy ends at {}",
                copy.node_id,
                format::format_time(copy.last_command_at_ms)
            ),
        })
    };
    let lines = stream::iter(shards.iter().copied().map(line));
    lines.buffered(PLANS_CONCURRENT_MAX).try_collect().await
}

/// Shows the remaining replicas, or recovers the shard.
pub async fn run(
    admin: &AdminClient,
    cluster: &Cluster,
    arguments: &RecoverArguments,
    output: Output,
) -> anyhow::Result<()> {
    let shard = arguments.shard;
    let request = proto::PlanShardRecoveryRequest { shard_id: shard };
    let recovery = admin.call(request).await;
    let recovery = recovery.with_context(|| format!("cannot get the replicas of shard {shard}"))?;
    // The plan of a node that is cut off has no blocker, and would advise the recovery.
    if recovery.blockers.is_empty() {
        let replicas = recovery.replicas.iter();
        let unreachable = replicas.filter(|replica| !replica.reachable);
        let unreachable = Vec::from_iter(unreachable.map(|replica| replica.node_id));
        check_unreachable(admin, cluster, &unreachable).await?;
    }
    if !arguments.unsafely {
        return show(shard, &recovery, output);
    }
    if !recovery.blockers.is_empty() {
        return Err(advised(
            format!("shard {shard} cannot be recovered now"),
            recovery.blockers.join("; "),
        ));
    }

    let typed = match &arguments.confirm {
        Some(typed) => typed.clone(),
        None => ask(shard, &recovery)?,
    };
    if typed != recovery.confirmation {
        return Err(advised(
            format!("shard {shard} was not recovered: the name does not match"),
            format!("the name is {:?}", recovery.confirmation),
        ));
    }

    let request = proto::RecoverShardRequest {
        shard_id: shard,
        survivor_replica_id: recovery.survivor_replica_id,
        confirmation: typed,
    };
    let answer = admin
        .call(request)
        .await
        .with_context(|| format!("cannot recover shard {shard}"))?;

    let text = format!(
        "recovered shard {shard} from replica {} on node {}, which is now replica {}; \
         `carillon admin moves` shows how the other replicas are rebuilt",
        recovery.survivor_replica_id, answer.node_id, answer.replica_id
    );
    let mut value = to_value(&answer);
    value["survivor_replica_id"] = recovery.survivor_replica_id.into();
    output::result(output, &text, &value)
}

/// Shows what remains of a cluster, or recovers it. Can be repeated after an interruption.
pub async fn cluster(
    admin: &AdminClient,
    cluster: &Cluster,
    arguments: &RecoverClusterArguments,
    output: Output,
) -> anyhow::Result<()> {
    let name = admin
        .get_cluster()
        .await
        .context("cannot get the cluster's status")?
        .cluster_name;
    let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
    let [up, down] = [true, false].map(|is_up| {
        let nodes = nodes.iter().filter(|node| node.up == is_up);
        Vec::from_iter(nodes.map(|node| node.node_id))
    });
    let shards = unavailable(admin).await?;
    // A shard whose replicas are all on unreachable nodes has no survivor.
    let is_gone = |shard: &&proto::ShardStatus| {
        shard
            .replicas
            .iter()
            .all(|replica| down.contains(&replica.node_id))
    };
    let gone: Vec<u32> = shards
        .iter()
        .filter(is_gone)
        .map(|shard| shard.shard_id)
        .collect();
    let ids: Vec<u32> = shards.iter().map(|shard| shard.shard_id).collect();

    let summary =
        json!({ "nodes_down": down, "shards_unavailable": ids, "shards_without_replica": gone });
    let done = |text: &str| output::result(output, text, &summary);
    if ids.is_empty() {
        return done("all shards have a quorum: no recovery is necessary");
    }
    // This comes before any advice: a node that is cut off also misses whole shards.
    check_unreachable(admin, cluster, &down).await?;
    if !gone.is_empty() {
        return Err(advised(
            format!("the cluster cannot be recovered: no node that answers has shards {gone:?}"),
            "start a node that has them, or repair its network; only if all their disks are lost for good, restore the cluster from a backup",
        ));
    }

    let copies = copies(admin, &ids).await?.join("\n");
    let plan = format!(
        "nodes that remain: {up:?}\n\
         nodes that do not answer, and would be marked as lost: {down:?}\n\
         the newest copy of each shard without a quorum (0 is the meta group):\n{copies}\n\
         A recovery loses all that the lost nodes acknowledged after these times, and all devices \
         read their history again.\n\
         A log archive or a standby may have newer data; compare with `carillon admin backup list`."
    );
    if !arguments.unsafely {
        let advice = "Nothing was changed. If the nodes still have their disks, start them, or repair their network. Only if you have checked that they are off and their disks are lost, run: carillon admin recover-cluster --unsafe";
        return done(&format!("{plan}\n{advice}"));
    }

    let outcome = "the cluster was not recovered";
    let question = || {
        Ok(format!(
            "{plan}\nThis cannot be undone. Type {name:?} to continue: "
        ))
    };
    let typed = match &arguments.confirm {
        Some(typed) => typed.clone(),
        None => confirm::ask(outcome, &name, question)?,
    };
    if typed != name {
        let what = format!("{outcome}: the name does not match");
        return Err(advised(what, format!("the name is {name:?}")));
    }

    recover_with_retries(admin, &down, output).await?;
    done(
        "recovered the cluster; add nodes until `carillon admin status` shows no problem, and make a backup",
    )
}

/// The shards without a quorum, the meta group first.
async fn unavailable(admin: &AdminClient) -> anyhow::Result<Vec<proto::ShardStatus>> {
    let mut shards = admin
        .list_shards(None)
        .await
        .context("cannot list the shards")?;
    shards.retain(|shard| !shard.available);
    Ok(shards)
}

/// Repeats [`recover_all`] until it succeeds or the time limit passes. Prints each new cause of a wait.
async fn recover_with_retries(
    admin: &AdminClient,
    down: &[u64],
    output: Output,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + RECOVERY_LIMIT;
    let mut shown = String::new();
    while let Err(error) = recover_all(admin, down).await {
        if Instant::now() >= deadline {
            return Err(error.context("the cluster is not recovered yet; run the command again"));
        }
        let reason = format!("waiting: {error:#}");
        if reason != shown && output != Output::Json {
            output::note(&reason)?;
        }
        shown = reason;
        sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Starts the recoveries that are possible now. Fails while a shard has no quorum.
/// `down` has the nodes that the user has confirmed as lost. Retries do not update that list.
async fn recover_all(admin: &AdminClient, down: &[u64]) -> anyhow::Result<()> {
    let recover = async |shard| {
        let request = proto::PlanShardRecoveryRequest { shard_id: shard };
        let plan = admin.call(request).await?;
        anyhow::ensure!(plan.blockers.is_empty(), plan.blockers.join("; "));
        let request = proto::RecoverShardRequest {
            shard_id: shard,
            survivor_replica_id: plan.survivor_replica_id,
            // The user has confirmed all shards at once, by typing the cluster's name.
            confirmation: plan.confirmation,
        };
        admin.call(request).await?;

        // The recovery has only started. A later round finds out whether it has ended.
        Err(anyhow::anyhow!("shard {shard} has no leader yet"))
    };
    let shards = unavailable(admin).await?;

    // The meta group comes first, because it records the states of the nodes.
    if shards.first().is_some_and(|shard| shard.shard_id == 0) {
        return recover(0).await;
    }

    let mut result = Ok(());
    // The recovery of a shard is blocked until its missing nodes are marked as lost. `true` forces
    // that state past the safety checks. If all shards have a quorum, no node is marked.
    for node in down.iter().filter(|_| !shards.is_empty()) {
        admin
            .set_node_state(*node, proto::NodeState::Lost, true)
            .await?;
    }
    // `and` evaluates its argument in any case: all recoveries start, and the first error is kept.
    for shard in shards {
        result = result.and(recover(shard.shard_id).await);
    }
    result
}

/// Shows the remaining replicas and possible losses, and asks for the confirmation.
fn ask(shard: u32, recovery: &proto::PlanShardRecoveryResponse) -> anyhow::Result<String> {
    let (name, outcome) = (
        &recovery.confirmation,
        format!("shard {shard} was not recovered"),
    );
    confirm::ask(&outcome, &format!("'{name}'"), || {
        show(shard, recovery, Output::Table)?;
        Ok(format!(
            "\nThis cannot be undone. Type {name:?} to continue: "
        ))
    })
}

fn show(
    shard: u32,
    recovery: &proto::PlanShardRecoveryResponse,
    output: Output,
) -> anyhow::Result<()> {
    if output == Output::Json {
        return Ok(output::json(&to_value(recovery))?);
    }

    let paint = Paint::for_stdout();
    let mut table = output::table(&[
        "replica",
        "node",
        "state",
        "reachable",
        "role",
        "last log entry",
        "committed",
        "applied",
        "flushed",
        "last command",
    ]);
    for replica in &recovery.replicas {
        let known = |value: String| {
            if replica.reachable {
                value
            } else {
                "-".to_owned()
            }
        };
        let votes = if replica.voter { "" } else { ", no voter yet" };
        table.add_row([
            replica.replica_id.to_string(),
            replica.node_id.to_string(),
            replica.node_state().to_string(),
            if replica.reachable { "yes" } else { "no" }.to_owned(),
            known(format!("{}{votes}", role(replica.role()))),
            known(position(replica.last)),
            known(position(replica.committed)),
            known(replica.applied_index.to_string()),
            known(replica.flushed_index.to_string()),
            match replica.last_command_at_ms {
                0 => "-".to_owned(),
                at => format::format_time(at),
            },
        ]);
    }
    output::show(&table)?;

    // The ID is 0 if no replica can be the survivor.
    if recovery.survivor_replica_id != 0 {
        output::line(&format!(
            "\n{} replica {} on node {}: {}",
            paint.bold("from"),
            recovery.survivor_replica_id,
            recovery.survivor_node_id,
            recovery.reason
        ))?;
        if !recovery.possible_data_loss.is_empty() {
            output::line(&paint.bad("possible data loss"))?;
        }
        for loss in &recovery.possible_data_loss {
            output::line(&format!("  - {loss}"))?;
        }
    }

    for blocker in &recovery.blockers {
        output::line(&format!("{} {blocker}", paint.warn("blocked:")))?;
    }
    if recovery.blockers.is_empty() {
        output::line(&format!(
            "\nonly if you have checked that the other nodes are off and their disks are lost, run: carillon admin recover-shard {shard} --unsafe"
        ))?;
    }
    Ok(())
}

fn position(position: Option<proto::LogPosition>) -> String {
    match position {
        Some(position) => format!("{} of term {}", position.index, position.term),
        None => "nothing".to_owned(),
    }
}
