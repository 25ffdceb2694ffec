//! `carillon admin`: monitors and changes a cluster.
//!
//! This file declares the subcommands and passes each to its module. It implements only the small
//! ones, which make a call and print a table or JSON. A shard is a range of the data with its own
//! Raft group. Shard 0 is the meta group, which has the cluster's own settings and no slots. In the
//! API, the node ID 0 means none.

mod actor;
mod audit;
mod backup;
mod canary;
mod check;
mod cluster_role;
mod erase;
mod help;
mod history;
pub mod membership;
mod merge;
mod observation;
mod passes;
mod placement;
mod recover;
mod replica_move;
pub mod rolling_restart;
mod rules;
mod settings;
mod split;
mod status;
mod stores;
pub mod support_bundle;
mod tiers;
mod top;
pub mod view;

use std::process::ExitCode;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::{Args, Subcommand};
use proto::replica_status::Role;
use serde_json::json;

use crate::arguments::{Cluster, Output};
use crate::format;
use crate::output;

/// Exit code when an operation is not done within `--timeout`. The operation continues.
pub const NOT_DONE: u8 = 3;

#[derive(Debug, Args)]
#[command(help_template = help::template())]
pub struct AdminArguments {
    #[command(flatten)]
    actor: AdminActor,
    #[command(subcommand)]
    command: AdminCommand,
}

impl AdminArguments {
    /// Whether the command promotes or demotes a cluster, and is not one for an emergency. The
    /// Kubernetes operator would undo it, so the kubectl plugin rejects it unless the `ImCluster`
    /// is paused.
    pub fn is_planned_role_change(&self) -> bool {
        match &self.command {
            AdminCommand::Promote(arguments) => {
                !(arguments.failover || arguments.cancel || arguments.source_deleted)
            }
            AdminCommand::Demote(arguments) => !arguments.force,
            _ => false,
        }
    }
}

/// The operator who acts.
#[derive(Debug, Default, Args)]
pub struct AdminActor {
    /// Name recorded with changes (default: USER@HOST)
    ///
    /// `carillon admin events` and `carillon admin audit` show it. It gives no permission.
    #[arg(long, value_name = "NAME", global = true)]
    actor: Option<String>,
}

impl AdminActor {
    pub fn client(&self, cluster: &Cluster) -> anyhow::Result<AdminClient> {
        let name = actor::name(self.actor.as_deref());
        let credentials = cluster.credentials()?;
        Ok(AdminClient::with_credentials(
            &cluster.endpoints,
            &name,
            credentials,
        )?)
    }
}

#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Show cluster health and what to fix
    Status,
    /// List nodes
    Nodes,
    /// List shards, leaders and replicas
    Shards(ShardsArguments),
    /// Transfer a shard's leadership
    TransferLeader(TransferLeaderArguments),
    /// Split a shard
    ///
    /// Both shards have their replicas on the same nodes; no data is copied.
    Split(split::SplitArguments),
    /// Merge a shard with its right neighbour
    Merge(merge::MergeArguments),
    /// Move a replica to another node
    Move(replica_move::MoveArguments),
    /// List, set or remove placement rules
    Rules(rules::RulesArguments),
    /// Move leaders and clients off a node
    ///
    /// Drain a node before you restart it. `carillon admin uncordon` returns it to service.
    Drain(membership::DrainArguments),
    /// Move all replicas off a node
    ///
    /// Decommission a node before you remove it with `carillon admin remove-node`.
    Decommission(membership::DrainArguments),
    /// Stop placing replicas on a node
    Cordon(membership::NodeArguments),
    /// Return a node to service
    ///
    /// This ends a cordon, a drain or a decommission. It also returns a lost node to service.
    Uncordon(membership::NodeArguments),
    /// Mark a node as lost and rebuild its replicas elsewhere
    MarkLost(membership::MarkLostArguments),
    /// Remove an empty node from the cluster
    RemoveNode(membership::NodeArguments),
    /// Show or rotate the join token
    JoinToken(membership::JoinTokenArguments),
    /// Show or change cluster settings
    Settings(Box<settings::SettingsArguments>),
    /// Show, set or clear the canary
    ///
    /// Its clients are redirected to the canary, and all others away from it.
    Canary(canary::CanaryArguments),
    /// List replica moves and their blockers
    Moves,
    /// List background passes and their progress
    ///
    /// A pass reads all data of a node or of the cluster, as the scrub does. In a large cluster,
    /// nodes with a healthy pass share a row. The JSON output lists each node.
    Passes,
    /// List cluster events
    Events,
    /// List who has changed or read what
    ///
    /// The newest records of the audit log come first. Equal calls share a record.
    Audit(audit::AuditArguments),
    /// Restart all nodes one by one
    RollingRestart(rolling_restart::RollingRestartArguments),
    /// Promote a standby cluster
    ///
    /// The standby waits until its source is demoted, so nothing is lost. The request stays if you
    /// interrupt this command.
    Promote(cluster_role::PromoteArguments),
    /// Stop all writes, so that a standby can take over
    Demote(cluster_role::DemoteArguments),
    /// Finalize an upgrade (irreversible)
    FinalizeUpgrade,
    /// Check health and replica checksums
    ///
    /// The exit code is 1 if a check fails.
    Check,
    /// Show live node statistics
    Top(top::TopArguments),
    /// Show the main metrics of the last hour
    Metrics(history::MetricsArguments),
    /// Show the busiest shards, conversations and senders
    Load(history::LoadArguments),
    /// Recover a shard that lost quorum
    ///
    /// Without --unsafe it only shows the remaining replicas and what could be lost.
    RecoverShard(recover::RecoverArguments),
    /// Recover a cluster that lost a majority of its disks
    ///
    /// It marks the nodes that do not answer as lost, and recovers the meta group and the shards from the
    /// others. Without --unsafe it only shows what remains.
    RecoverCluster(recover::RecoverClusterArguments),
    /// Skip a log entry that no replica can apply
    ///
    /// `carillon admin status` names the entry. The entries behind it are skipped, too. The
    /// nodes reject the command that has failed, until they run another release.
    SkipEntry(recover::SkipEntryArguments),
    /// Compare replica checksums
    ///
    /// The exit code is 1 if they differ.
    Checksum(ChecksumArguments),
    /// Flush a shard and purge its log
    Flush(FlushArguments),
    /// Show disk and cold-tier usage
    Tiers,
    /// Offload a conversation to the cold tier
    Offload(tiers::OffloadArguments),
    /// Abandon the messages of a lost cold-tier segment
    ///
    /// They become deleted messages. Without --confirm it only lists them. Try `carillon admin backup
    /// repair` first.
    AbandonSegment(tiers::AbandonArguments),
    /// Choose this cluster over a running copy of its disks
    ///
    /// While two such clusters share an object store, neither deletes there. Run this on the original.
    /// It deletes again after orphan_ttl, also what only the copy needs. Without --confirm it only
    /// shows the problem.
    TakeStores(stores::TakeArguments),
    /// Create, verify and delete backups
    Backup(backup::BackupArguments),
    /// Erase a user's messages, files and profile
    EraseUser(erase::EraseArguments),
}

#[derive(Debug, Args)]
pub struct ShardsArguments {
    /// Shard ID (default: all); 0 is the meta group
    shard: Option<u32>,
    /// Show the terms and log positions of all replicas
    #[arg(short, long)]
    long: bool,
}

#[derive(Debug, Args)]
pub struct TransferLeaderArguments {
    /// Shard ID
    shard: u32,
    /// Node ID of the new leader
    #[arg(long = "to", value_name = "NODE")]
    node: u64,
}

#[derive(Debug, Args)]
pub struct ChecksumArguments {
    /// Shard ID (default: all)
    shard: Option<u32>,
}

#[derive(Debug, Args)]
pub struct FlushArguments {
    /// Shard ID
    shard: u32,
    /// Node ID (default: the shard's leader)
    #[arg(long)]
    node: Option<u64>,
}

#[expect(clippy::too_many_lines, reason = "one row for each subcommand")]
pub async fn run(
    arguments: AdminArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let AdminArguments { actor, command } = arguments;
    let admin = match &command {
        // A recovery continues from the node that the user has chosen. It stops if others run.
        AdminCommand::RecoverShard(_) | AdminCommand::RecoverCluster(_) => actor.client(cluster)?,
        // It begins with the same call, so a second attempt would only delay the same error.
        AdminCommand::Status => actor.best_view(cluster, output).await?.client,
        _ => actor.connect(cluster, output).await?,
    };
    match command {
        AdminCommand::Status => status::run(&admin, output).await?,
        AdminCommand::Nodes => {
            let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
            show_nodes(nodes, output)?;
        }
        AdminCommand::Shards(arguments) => shards(&admin, &arguments, output).await?,
        AdminCommand::TransferLeader(TransferLeaderArguments { shard, node }) => {
            transfer_leader(&admin, shard, &node.into(), output).await?;
        }
        AdminCommand::Split(arguments) => return split::run(&admin, &arguments, output).await,
        AdminCommand::Merge(arguments) => return merge::run(&admin, &arguments, output).await,
        AdminCommand::Move(arguments) => {
            return replica_move::run(&admin, &arguments, output).await;
        }
        AdminCommand::Rules(arguments) => rules::run(&admin, arguments, output).await?,
        AdminCommand::Drain(arguments) => {
            let (selector, state) = (arguments.node.into(), proto::NodeState::Draining);
            return membership::drain(&admin, &selector, state, &arguments.options, output).await;
        }
        AdminCommand::Decommission(arguments) => {
            let (selector, state) = (arguments.node.into(), proto::NodeState::Decommissioning);
            return membership::drain(&admin, &selector, state, &arguments.options, output).await;
        }
        // The `false` of these two is `force`, which only `mark-lost` offers.
        AdminCommand::Cordon(arguments) => {
            let state = proto::NodeState::Cordoned;
            membership::set(&admin, &arguments.node.into(), state, false, output).await?;
        }
        AdminCommand::Uncordon(arguments) => {
            let state = proto::NodeState::Active;
            membership::set(&admin, &arguments.node.into(), state, false, output).await?;
        }
        AdminCommand::MarkLost(arguments) => {
            let state = proto::NodeState::Lost;
            membership::set(
                &admin,
                &arguments.node.into(),
                state,
                arguments.force,
                output,
            )
            .await?;
        }
        AdminCommand::RemoveNode(arguments) => {
            membership::remove_node(&admin, arguments.node, output).await?;
        }
        AdminCommand::JoinToken(arguments) => {
            membership::join_token(&admin, &arguments, output).await?;
        }
        AdminCommand::Settings(arguments) => settings::run(&admin, &arguments, output).await?,
        AdminCommand::Canary(arguments) => canary::run(&admin, arguments, output).await?,
        AdminCommand::Moves => membership::moves(&admin, output).await?,
        AdminCommand::Passes => passes::run(&admin, output).await?,
        AdminCommand::Events => membership::events(&admin, output).await?,
        AdminCommand::Audit(arguments) => audit::run(&admin, arguments, output).await?,
        AdminCommand::RollingRestart(arguments) => {
            rolling_restart::run(&admin, &arguments, output).await?;
        }
        AdminCommand::Promote(arguments) => {
            cluster_role::promote(&admin, &arguments, output).await?
        }
        AdminCommand::Demote(arguments) => cluster_role::demote(&admin, &arguments, output).await?,
        AdminCommand::FinalizeUpgrade => finalize_upgrade(&admin, output).await?,
        AdminCommand::Check => return check::run(&admin, output).await,
        AdminCommand::Top(arguments) => top::run(&admin, &arguments, output).await?,
        AdminCommand::Metrics(arguments) => history::metrics(&admin, &arguments, output).await?,
        AdminCommand::Load(arguments) => history::load(&admin, &arguments, output).await?,
        AdminCommand::RecoverShard(arguments) => {
            recover::run(&admin, cluster, &arguments, output).await?
        }
        AdminCommand::SkipEntry(arguments) => {
            recover::skip_entry(&admin, &arguments, output).await?
        }
        AdminCommand::RecoverCluster(arguments) => {
            recover::cluster(&admin, cluster, &arguments, output).await?
        }
        AdminCommand::AbandonSegment(arguments) => {
            tiers::abandon(&admin, arguments, output).await?
        }
        AdminCommand::TakeStores(arguments) => stores::take(&admin, arguments, output).await?,
        AdminCommand::Checksum(arguments) => return checksum(&admin, &arguments, output).await,
        AdminCommand::Flush(arguments) => flush(&admin, &arguments, output).await?,
        AdminCommand::Tiers => tiers::show(&admin, output).await?,
        AdminCommand::Offload(arguments) => tiers::offload(&admin, arguments, output).await?,
        AdminCommand::Backup(arguments) => return backup::run(&admin, arguments, output).await,
        AdminCommand::EraseUser(arguments) => erase::run(&admin, arguments, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn finalize_upgrade(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    let answer = admin.call(proto::FinalizeUpgradeRequest {}).await;
    let answer = answer.context("cannot finalize the upgrade")?;
    let version = answer.cluster_version;
    match (output, answer.changed) {
        (Output::Json, _) => output::json(&to_value(&answer))?,
        (Output::Table, true) => output::line(&format!("the cluster version is {version}"))?,
        (Output::Table, false) => output::line(&format!(
            "the cluster version is {version}; all nodes support no newer one"
        ))?,
    }
    Ok(())
}

fn show_nodes(nodes: Vec<proto::NodeStatus>, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        return Ok(output::json(&to_value(&proto::ListNodesResponse {
            nodes,
        }))?);
    }

    let mut table = output::table(&[
        "node",
        "state",
        "client",
        "peer",
        "uptime",
        "leaders",
        "replicas",
        "streams",
        "state size",
        "log size",
        "round trip",
        "version",
    ]);
    for node in &nodes {
        let state = match (node.up, node.stopping) {
            (false, _) => "unreachable",
            (true, true) => "stopping",
            (true, false) => "up",
        };
        let state = match node.state() {
            proto::NodeState::Active => state.to_owned(),
            other => format!("{state}, {other}"),
        };
        table.add_row([
            node.node_id.to_string(),
            state,
            format::printable(&node.client_address),
            format::printable(&node.peer_address),
            format::duration(node.uptime_seconds),
            node.leaders.to_string(),
            node.replicas_placed.to_string(),
            match node.sessions_max {
                // The node is unreachable, or runs release 0.4.
                0 => node.sessions.to_string(),
                max => format!("{}/{max}", node.sessions),
            },
            format::bytes(node.state_bytes),
            format::bytes(node.log_bytes),
            // The slowest round trip to another node.
            match node.round_trips_us.iter().max() {
                None | Some(0) => String::new(),
                Some(us) => format!("{:.1} ms", f64::from(*us) / 1_000.0),
            },
            format::printable(&node.version),
        ]);
    }
    Ok(output::show(&table)?)
}

async fn shards(
    admin: &AdminClient,
    arguments: &ShardsArguments,
    output: Output,
) -> anyhow::Result<()> {
    let shards = admin
        .list_shards(arguments.shard)
        .await
        .context("cannot list the shards")?;
    if output == Output::Json {
        return Ok(output::json(&to_value(&proto::ListShardsResponse {
            shards,
        }))?);
    }
    let table = if arguments.long {
        replica_table(&shards)
    } else {
        shard_table(&shards)
    };
    Ok(output::show(&table)?)
}

fn shard_table(shards: &[proto::ShardStatus]) -> comfy_table::Table {
    let mut table = output::table(&[
        "shard", "slots", "state", "leader", "replicas", "term", "applied", "lag", "size",
    ]);
    for shard in shards {
        // The row has the leader's numbers, or else those of the most advanced replica.
        let leader = shard.replicas.iter().find(|r| r.role() == Role::Leader);
        let seen = leader.or_else(|| shard.replicas.iter().max_by_key(|r| r.applied_index));
        let applied = seen.map_or(0, |r| r.applied_index);
        // The lag is that of the slowest replica that answers. An unreachable one has no role.
        let known = |r: &&proto::ReplicaStatus| r.role() != Role::Unknown;
        let behind = shard.replicas.iter().filter(known);
        let behind = behind.map(|r| r.applied_index).min();

        let nodes: Vec<String> = shard
            .replicas
            .iter()
            .map(|r| match r.role() {
                Role::Unknown => format!("{}(unreachable)", r.node_id),
                _ => r.node_id.to_string(),
            })
            .collect();
        table.add_row([
            shard_name(shard.shard_id),
            slots(shard),
            shard.state().to_string(),
            leader_cell(shard),
            nodes.join(" "),
            seen.map_or(0, |r| r.term).to_string(),
            applied.to_string(),
            applied
                .saturating_sub(behind.unwrap_or(applied))
                .to_string(),
            format::bytes(seen.map_or(0, |r| r.state_bytes)),
        ]);
    }
    table
}

fn replica_table(shards: &[proto::ShardStatus]) -> comfy_table::Table {
    let mut table = output::table(&[
        "shard", "node", "replica", "role", "term", "last log", "applied", "flushed", "purged",
        "size",
    ]);
    for shard in shards {
        for replica in &shard.replicas {
            table.add_row([
                shard_name(shard.shard_id),
                replica.node_id.to_string(),
                replica.replica_id.to_string(),
                role(replica.role()).to_owned(),
                replica.term.to_string(),
                replica.last_log_index.to_string(),
                replica.applied_index.to_string(),
                replica.flushed_index.to_string(),
                replica.purged_index.to_string(),
                format::bytes(replica.state_bytes),
            ]);
        }
    }
    table
}

fn shard_name(shard: u32) -> String {
    match shard {
        0 => "meta".to_owned(),
        id => id.to_string(),
    }
}

fn slots(shard: &proto::ShardStatus) -> String {
    match shard.shard_id {
        0 => "-".to_owned(),
        _ => format!("{}-{}", shard.slot_first, shard.slot_last),
    }
}

/// Returns the leader, and the preferred leader if that is another node.
fn leader_cell(shard: &proto::ShardStatus) -> String {
    let leader = leader_name(shard.leader_node_id);
    match shard.preferred_leader_node_id {
        0 => leader,
        preferred if preferred == shard.leader_node_id => leader,
        preferred => format!("{leader} (preferred: {preferred})"),
    }
}

fn leader_name(node: u64) -> String {
    match node {
        0 => "none".to_owned(),
        node => format!("node {node}"),
    }
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Unknown | Role::Unspecified => "unknown",
    }
}

/// Transfers a shard's leadership to a node.
pub async fn transfer_leader(
    admin: &AdminClient,
    shard: u32,
    selector: &membership::NodeSelector,
    output: Output,
) -> anyhow::Result<()> {
    let request = proto::TransferLeaderRequest {
        shard_id: shard,
        target_node_id: selector.node,
    };
    let answer = admin.call(request).await;
    let answer = answer.with_context(|| {
        format!("cannot transfer the leadership of shard {shard} to {selector}")
    })?;
    let leader = if answer.leader_node_id == selector.node {
        selector.to_string()
    } else {
        format!("node {}", answer.leader_node_id)
    };
    let text = format!("the leader of shard {} is {leader}", shard_name(shard));
    output::result(output, &text, &to_value(&answer))
}

async fn checksum(
    admin: &AdminClient,
    arguments: &ChecksumArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let shards: Vec<u32> = match arguments.shard {
        Some(shard) => vec![shard],
        None => {
            let all = admin.list_shards(None).await;
            let all = all.context("cannot list the shards")?;
            // The meta group (0) has no state in the store to compare.
            all.iter()
                .map(|shard| shard.shard_id)
                .filter(|id| *id != 0)
                .collect()
        }
    };

    let mut table = output::table(&[
        "shard", "index", "node", "checksum", "keys", "size", "result",
    ]);
    let mut list = Vec::new();
    let mut consistent = true;
    for shard in shards {
        let request = proto::ChecksumShardRequest { shard_id: shard };
        let answer = admin
            .call(request)
            .await
            .with_context(|| format!("cannot compute the checksum of shard {shard}"))?;
        consistent &= answer.consistent;

        let result = if answer.consistent {
            "equal"
        } else {
            "NOT EQUAL"
        };
        for replica in &answer.replicas {
            table.add_row([
                shard_name(shard),
                answer.log_index.to_string(),
                replica.node_id.to_string(),
                format::printable(&replica.checksum),
                replica.keys.to_string(),
                format::bytes(replica.bytes),
                result.to_owned(),
            ]);
        }
        let mut value = to_value(&answer);
        value["shard_id"] = shard.into();
        list.push(value);
    }

    match output {
        Output::Table => output::show(&table)?,
        Output::Json => output::json(&json!({ "consistent": consistent, "shards": list }))?,
    }
    Ok(if consistent {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn flush(
    admin: &AdminClient,
    arguments: &FlushArguments,
    output: Output,
) -> anyhow::Result<()> {
    let shard = arguments.shard;
    let request = proto::FlushShardRequest {
        shard_id: shard,
        node_id: arguments.node.unwrap_or(0),
    };
    let answer = admin
        .call(request)
        .await
        .with_context(|| format!("cannot flush shard {shard}"))?;
    let text = format!(
        "flushed shard {} through log index {}",
        shard_name(shard),
        answer.flushed_index
    );
    output::result(output, &text, &to_value(&answer))
}
