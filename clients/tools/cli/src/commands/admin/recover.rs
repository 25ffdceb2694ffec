//! `carillon admin recover-shard`: shows the remaining replicas of a shard that lost quorum, and
//! what could be lost. After a confirmation, it recovers the shard from one replica.
//! `recover-cluster` does that for the meta group and for all shards.

use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::role;
use crate::arguments::Output;
use crate::confirm;
use crate::failure::advised;
use crate::format;
use crate::output::{self, Paint};

const RECOVERY_LIMIT: Duration = Duration::from_secs(120);
/// Interval at which the command checks which shards have a quorum.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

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

/// Shows the remaining replicas, or recovers the shard.
pub async fn run(
    admin: &AdminClient,
    arguments: &RecoverArguments,
    output: Output,
) -> anyhow::Result<()> {
    let shard = arguments.shard;
    let request = proto::PlanShardRecoveryRequest { shard_id: shard };
    let recovery = admin.call(request).await;
    let recovery = recovery.with_context(|| format!("cannot get the replicas of shard {shard}"))?;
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
    let plan = format!(
        "nodes that remain: {up:?}\n\
         nodes that do not answer, and would be marked as lost: {down:?}\n\
         shards without a quorum (0 is the meta group): {ids:?}\n\
         A recovery loses the messages that only the lost nodes had, and all devices read their \
         history again."
    );
    let done = |text: &str| output::result(output, text, &summary);
    if ids.is_empty() {
        return done("all shards have a quorum: no recovery is necessary");
    }
    if !gone.is_empty() {
        return Err(advised(
            format!("the cluster cannot be recovered: no node that answers has shards {gone:?}"),
            "start a node that has them, or restore the cluster from a backup",
        ));
    }
    if !arguments.unsafely {
        let advice = "Nothing was changed. If the nodes still have their disks, start them. Else run: carillon admin recover-cluster --unsafe";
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
    let deadline = Instant::now() + RECOVERY_LIMIT;
    while let Err(error) = recover_all(admin, &down).await {
        if Instant::now() >= deadline {
            return Err(error.context("the cluster is not recovered yet; run the command again"));
        }
        sleep(CHECK_INTERVAL).await;
    }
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

/// Starts the recoveries that are possible now. Fails while a shard has no quorum.
async fn recover_all(admin: &AdminClient, down: &[u64]) -> anyhow::Result<()> {
    let recover = async |shard| {
        let request = proto::PlanShardRecoveryRequest { shard_id: shard };
        let plan = admin.call(request).await?;
        anyhow::ensure!(plan.blockers.is_empty(), plan.blockers.join("; "));
        let request = proto::RecoverShardRequest {
            shard_id: shard,
            survivor_replica_id: plan.survivor_replica_id,
            confirmation: plan.confirmation,
        };
        admin.call(request).await?;
        Err(anyhow::anyhow!("shard {shard} has no leader yet"))
    };
    let shards = unavailable(admin).await?;
    if shards.first().is_some_and(|shard| shard.shard_id == 0) {
        return recover(0).await;
    }
    let mut result = Ok(());
    for node in down.iter().filter(|_| !shards.is_empty()) {
        admin
            .set_node_state(*node, proto::NodeState::Lost, true)
            .await?;
    }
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
            "\nto recover the shard, run: carillon admin recover-shard {shard} --unsafe"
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
