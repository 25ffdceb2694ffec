//! Commands that go to the cluster itself: drains, cordons and leadership transfers by member name,
//! and all of `carillon admin`.
//!
//! A *member* is a Pod with its volumes. The admin API knows only node IDs, so the status of the
//! ImCluster translates the names. A *drain* moves clients and leaders away from a node, and a
//! *cordon* keeps new replicas away from it.
//!
//! The operator drains and restarts members by its own plan, and ends other drains within half a
//! minute. So this program starts a drain only while the operator is paused. The operator keeps a
//! cordon until it restarts the member.
//!
//! In each command, `reached` is the connection to the admin API, and `reached.seen` is the
//! ImCluster as Kubernetes has it.

use std::process::ExitCode;

use carillon_client::admin_proto::NodeState;
use carillon_crds::ImCluster;
use clap::Args;

use super::access::AdminConnection;
use super::connect::Connection;
use super::pods::node_of;
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::commands::admin::membership::{DrainOptions, NodeSelector};
use carillon_cli::commands::admin::{self, AdminActor, AdminArguments, membership};
use carillon_cli::failure::advised;
use carillon_cli::output;

#[derive(Debug, Args)]
pub struct ClusterAdminArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    admin: AdminArguments,
}

#[derive(Debug, Args)]
pub struct MemberArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Member, such as chat-1
    #[arg(value_name = "MEMBER")]
    member: String,
    #[command(flatten)]
    actor: AdminActor,
}

#[derive(Debug, Args)]
pub struct MemberDrainArguments {
    #[command(flatten)]
    member: MemberArguments,
    #[command(flatten)]
    options: DrainOptions,
}

#[derive(Debug, Args)]
pub struct TransferLeaderArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Shard ID; 0 is the meta group
    #[arg(value_name = "SHARD")]
    shard: u32,
    /// Member that becomes the leader, such as chat-1
    #[arg(value_name = "MEMBER")]
    member: String,
    #[command(flatten)]
    actor: AdminActor,
}

/// Runs `carillon kubernetes admin NAME …`.
pub(super) async fn admin(
    connection: &Connection,
    arguments: ClusterAdminArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let reached = AdminConnection::open(connection, &arguments.name, given).await?;
    // A running operator would undo a switchover or a demotion that the spec does not have.
    // Emergency commands, such as a failover, pass.
    if arguments.admin.is_planned_role_change() && !reached.seen.spec.paused {
        let name = &arguments.name;
        return Err(advised(
            "nothing was changed: the operator sets the role from spec.role",
            format!("run `kubectl carillon promote {name}` or `kubectl carillon demote {name}`"),
        ));
    }
    let done = admin::run(arguments.admin, &reached.cluster, output).await;
    done.map_err(|error| reached.explained(error))
}

/// Drains a member, cancels the drain, or shows its progress.
pub(super) async fn drain(
    connection: &Connection,
    arguments: &MemberDrainArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let MemberDrainArguments { member, options } = arguments;
    let reached = AdminConnection::open(connection, &member.name, given).await?;
    let selector = selector(&reached.seen, &member.member)?;
    // Cancelling a drain, or showing its progress, needs no pause.
    if options.begins() {
        require_paused(&reached.seen, &member.member)?;
    }
    let client = member.actor.connect(&reached.cluster, output).await?;
    let done = membership::drain(&client, &selector, NodeState::Draining, options, output).await;
    done.map_err(|error| reached.explained(error))
}

/// Cordons a member, or returns it to service.
pub(super) async fn cordon(
    connection: &Connection,
    arguments: &MemberArguments,
    cordoned: bool,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let reached = AdminConnection::open(connection, &arguments.name, given).await?;
    let selector = selector(&reached.seen, &arguments.member)?;
    let state = if cordoned {
        NodeState::Cordoned
    } else {
        NodeState::Active
    };
    let client = arguments.actor.connect(&reached.cluster, output).await?;
    // With `force`, the cluster would accept that shards become unavailable.
    let force = false;
    let done = membership::set(&client, &selector, state, force, output).await;
    done.map_err(|error| reached.explained(error))?;
    if cordoned && output == Output::Table {
        let MemberArguments { name, member, .. } = arguments;
        output::line(&format!(
            "the cordon ends with `kubectl carillon uncordon {name} {member}`, or when the \
             operator restarts the member"
        ))?;
    }
    Ok(())
}

/// Transfers a shard's leadership to a member.
pub(super) async fn transfer_leader(
    connection: &Connection,
    arguments: &TransferLeaderArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let reached = AdminConnection::open(connection, &arguments.name, given).await?;
    let selector = selector(&reached.seen, &arguments.member)?;
    let client = arguments.actor.connect(&reached.cluster, output).await?;
    let done = admin::transfer_leader(&client, arguments.shard, &selector, output).await;
    done.map_err(|error| reached.explained(error))
}

fn selector(cluster: &ImCluster, member: &str) -> anyhow::Result<NodeSelector> {
    Ok(NodeSelector {
        node: node_of(cluster, member)?,
        member: Some(member.to_owned()),
    })
}

/// Fails unless the operator is paused, because otherwise it would end the drain.
fn require_paused(cluster: &ImCluster, member: &str) -> anyhow::Result<()> {
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let status = cluster.status.as_ref();
    let observed = status.and_then(|status| status.observed_generation);
    // The operator may still act on the earlier spec until it has observed this generation.
    if cluster.spec.paused && observed == cluster.metadata.generation {
        return Ok(());
    }
    if cluster.spec.paused {
        return Err(advised(
            "the operator has not observed spec.paused yet",
            "try again in some seconds; check with: kubectl carillon status NAME",
        ));
    }
    Err(advised(
        format!("the operator would end the drain of {member}, because it is not paused"),
        format!(
            "to move its Pod, run: kubectl delete pod {member}; to remove the member, run: kubectl \
             carillon scale {name} NODES --remove {member}; to drain it by hand, first pause the \
             operator with: kubectl patch imc {name} --type merge -p \
             '{{\"spec\":{{\"paused\":true}}}}', and set it to false afterwards"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn cluster(paused: bool, observed: i64) -> ImCluster {
        serde_json::from_value(json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": "chat", "generation": 2},
            "spec": {"version": "0.3.0", "storage": {"size": "10Gi"}, "paused": paused},
            "status": {"observedGeneration": observed},
        }))
        .expect("an ImCluster")
    }

    #[test]
    fn drain_requires_a_paused_operator() {
        let error = |paused, observed| {
            let result = require_paused(&cluster(paused, observed), "chat-1");
            result.expect_err("the operator is not paused").to_string()
        };
        assert!(error(false, 2).contains("would end the drain of chat-1"));
        assert!(error(true, 1).contains("has not observed"));
        assert!(require_paused(&cluster(true, 2), "chat-1").is_ok());
    }
}
