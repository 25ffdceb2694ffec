//! `carillon admin settings`: shows or changes the cluster settings.
//!
//! One request has only the given options, and the cluster validates their ranges. A *manager*,
//! such as the Kubernetes operator, may own some settings; changing those needs `--force`.

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;

use super::placement::{self, ChangeOptions};
use crate::arguments::Output;
use crate::format;
use crate::output;

/// The fewest replicas with which a shard keeps its quorum while a node is down.
const REDUNDANT_REPLICAS_MIN: u32 = 3;

/// The settings to change. The others keep their values.
#[derive(Debug, Args)]
pub struct SettingsArguments {
    /// Seconds until an unreachable node gets no new replicas
    ///
    /// 1 to 3600.
    #[arg(long, value_name = "SECONDS")]
    unavailable_after_s: Option<u32>,
    /// Seconds until an unreachable node is marked as lost
    ///
    /// At most 604800, a week.
    #[arg(long, value_name = "SECONDS")]
    lost_after_s: Option<u32>,
    /// Maximum number of concurrent replica moves
    ///
    /// 1 to 64.
    #[arg(long, value_name = "COUNT")]
    concurrent_moves_max: Option<u32>,
    /// Maximum number of concurrent replica moves of a node
    ///
    /// 1 to `--concurrent-moves-max`.
    #[arg(long, value_name = "COUNT")]
    concurrent_moves_per_node_max: Option<u32>,
    /// Maximum number of lost nodes that are not replaced yet
    ///
    /// With 0 the cluster marks no node as lost automatically.
    #[arg(long, value_name = "COUNT")]
    lost_nodes_max: Option<u32>,
    /// Maximum rate of snapshots that a node sends, KiB/s
    ///
    /// 64 to 16777216.
    #[arg(long, value_name = "KIB")]
    snapshot_kib_per_s_max: Option<u32>,
    /// Move replicas from full nodes to empty ones
    #[arg(long, value_name = "true|false")]
    rebalance: Option<bool>,
    /// Split shards above this size in GiB; 0 splits none
    #[arg(long, value_name = "GIB")]
    split_size_gib: Option<u32>,
    /// Split shards above this many commands/s; 0 splits none
    ///
    /// 100 to 1000000.
    #[arg(long, value_name = "COUNT")]
    split_load_commands_per_s: Option<u32>,
    /// Number of replicas of each shard
    ///
    /// 1 to 7, and at most the number of nodes.
    #[arg(long, value_name = "COUNT")]
    replication_factor: Option<u32>,
    /// Split or merge shards until there are this many
    ///
    /// 1 to 4095. Shards that are large or busy are not merged.
    #[arg(long, value_name = "COUNT")]
    shards_min: Option<u32>,
    /// Split no shard for its size or load from this number on
    ///
    /// `--shards-min` to 4095.
    #[arg(long, value_name = "COUNT")]
    shards_max: Option<u32>,
    /// Zones of the shards' leaders, best first; '' for none
    #[arg(long, value_name = "ZONE,...", value_delimiter = ',')]
    preferred_leader_zones: Option<Vec<String>>,
    /// Seconds until an upgrade is finalized; 0 for never
    ///
    /// The time starts when all nodes support the next cluster version. At most 2419200, four
    /// weeks.
    #[arg(long, value_name = "SECONDS")]
    finalize_upgrade_after_s: Option<u32>,
    /// Remove the manager, and keep all values
    ///
    /// Use it after the Kubernetes operator is uninstalled.
    #[arg(long, requires = "force")]
    remove_manager: bool,
    /// With --dry-run: plan with this many more nodes
    #[arg(long, value_name = "COUNT", requires = "dry_run")]
    add_nodes: Option<u32>,
    /// With --dry-run: plan without these nodes
    #[arg(
        long,
        value_name = "NODE,...",
        value_delimiter = ',',
        requires = "dry_run"
    )]
    remove_nodes: Vec<u64>,
    #[command(flatten)]
    options: ChangeOptions,
}

pub async fn run(
    admin: &AdminClient,
    arguments: &SettingsArguments,
    output: Output,
) -> anyhow::Result<()> {
    let change = proto::UpdateClusterSettingsRequest {
        unavailable_after_s: arguments.unavailable_after_s,
        lost_after_s: arguments.lost_after_s,
        concurrent_moves_max: arguments.concurrent_moves_max,
        concurrent_moves_per_node_max: arguments.concurrent_moves_per_node_max,
        lost_nodes_max: arguments.lost_nodes_max,
        snapshot_kib_per_s_max: arguments.snapshot_kib_per_s_max,
        rebalance: arguments.rebalance,
        split_size_gib: arguments.split_size_gib,
        split_load_commands_per_s: arguments.split_load_commands_per_s,
        replication_factor: arguments.replication_factor,
        shards_min: arguments.shards_min,
        shards_max: arguments.shards_max,
        preferred_leader_zones: arguments.preferred_leader_zones.clone().map(|mut zones| {
            // `''` arrives as one empty zone, and must become the empty list.
            zones.retain(|zone| !zone.is_empty());
            proto::Zones { zones }
        }),
        finalize_upgrade_after_s: arguments.finalize_upgrade_after_s,
        remove_manager: arguments.remove_manager,
        force: arguments.options.force,
        ..proto::UpdateClusterSettingsRequest::default()
    };
    // This may call the cluster. It comes first, so that its failure leaves the settings unchanged.
    let warnings = warnings(admin, &change).await?;

    if arguments.options.dry_run {
        let change = proto::PlanPlacementRequest {
            added_nodes: arguments.add_nodes.unwrap_or(0),
            settings: Some(change),
            removed_node_ids: arguments.remove_nodes.clone(),
            ..proto::PlanPlacementRequest::default()
        };
        placement::dry_run(admin, change, output).await?;
        return Ok(placement::warn(&warnings)?);
    }

    // Without options, the command only shows the settings.
    let settings = if change == proto::UpdateClusterSettingsRequest::default() {
        let settings = admin.get_cluster_settings().await;
        settings.context("cannot read the cluster settings")?
    } else {
        let updated = admin.call(change).await;
        let updated = updated.context("cannot change the cluster settings")?;
        placement::warn(&updated.warnings)?;
        placement::warn(&warnings)?;
        updated.settings.unwrap_or_default()
    };
    show(&settings, output)
}

/// The warnings about a change that is valid, but may be a mistake.
async fn warnings(
    admin: &AdminClient,
    change: &proto::UpdateClusterSettingsRequest,
) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    if let Some(factor) = change.replication_factor
        && factor < REDUNDANT_REPLICAS_MIN
    {
        warnings.push(format!(
            "with fewer than {REDUNDANT_REPLICAS_MIN} replicas, a shard is unavailable while any \
             of its nodes is down; with one replica, a lost disk loses its data"
        ));
    }
    if let Some(preferred) = &change.preferred_leader_zones {
        let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
        for zone in &preferred.zones {
            if nodes.iter().all(|node| node.zone != *zone) {
                warnings.push(format!(
                    "no node is in zone {zone}; see the zones with: carillon admin nodes"
                ));
            }
        }
    }
    Ok(warnings)
}

/// Returns the name, the value and the description of each setting.
/// Each name must be that of the option, and with `_` for `-` that of the protobuf field.
fn rows(settings: &proto::ClusterSettings) -> [(&'static str, String, &'static str); 14] {
    [
        // When an unreachable node counts as failed.
        (
            "unavailable-after-s",
            settings.unavailable_after_s.to_string(),
            "an unreachable node gets no new replicas after this",
        ),
        (
            "lost-after-s",
            settings.lost_after_s.to_string(),
            "an unreachable node is marked as lost after this",
        ),
        // Repairs and moves of replicas.
        (
            "concurrent-moves-max",
            settings.concurrent_moves_max.to_string(),
            "concurrent replica moves",
        ),
        (
            "concurrent-moves-per-node-max",
            settings.concurrent_moves_per_node_max.to_string(),
            "concurrent replica moves of a node",
        ),
        (
            "lost-nodes-max",
            settings.lost_nodes_max.to_string(),
            "lost nodes that are not replaced yet",
        ),
        (
            "snapshot-kib-per-s-max",
            settings.snapshot_kib_per_s_max.to_string(),
            "rate of the snapshots that a node sends",
        ),
        (
            "rebalance",
            settings.rebalance.to_string(),
            "replicas move from full nodes to empty ones",
        ),
        // The size, number and placement of shards.
        (
            "split-size-gib",
            settings.split_size_gib.to_string(),
            "larger shards are split; 0: none",
        ),
        (
            "split-load-commands-per-s",
            settings.split_load_commands_per_s.to_string(),
            "shards with a higher load are split; 0: none",
        ),
        (
            "replication-factor",
            settings.replication_factor.to_string(),
            "replicas of each shard",
        ),
        (
            "shards-min",
            settings.shards_min.to_string(),
            "shards are split up to this number, small ones merged down to it",
        ),
        (
            "shards-max",
            settings.shards_max.to_string(),
            "no shard is split for its size or load from this number on",
        ),
        (
            "preferred-leader-zones",
            match settings.preferred_leader_zones.as_slice() {
                [] => "-".to_owned(),
                zones => format::printable(&zones.join(",")),
            },
            "zones of the shards' leaders, best first",
        ),
        // Upgrades.
        (
            "finalize-upgrade-after-s",
            settings.finalize_upgrade_after_s.to_string(),
            "an upgrade is finalized after this; 0: never",
        ),
    ]
}

fn show(settings: &proto::ClusterSettings, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        return Ok(output::json(&to_value(settings))?);
    }
    let mut table = output::table(&["setting", "value", "manager", "description"]);
    for (name, value, description) in rows(settings) {
        // The manager lists its settings by their protobuf field names.
        let field = name.replace('-', "_");
        let manager = placement::manager_cell(settings, |one| one.settings.contains(&field));
        table.add_row([name, value.as_str(), manager.as_str(), description]);
    }
    Ok(output::show(&table)?)
}
