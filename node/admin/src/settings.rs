//! Admin calls for the cluster settings, the placement rules and their manager. Has no state.
//!
//! The meta group, a Raft group on all nodes, stores them. A placement rule pins the shard of a
//! conversation or a user to nodes. The manager is a caller that owns some settings and rules, such
//! as the Kubernetes operator. Others can change those only with `force`, and get a warning.

use carillon_api::error::Reason;
use carillon_clock::now;
use carillon_control::map::{
    ClusterSettingsChange, MetaCommandError, MetaReply, MetaState, MetaStateUpdated, PlacementRule,
    RULE_NAME_BYTES_MAX, RuleSubject, UpdateClusterSettings, apply_meta,
};
use carillon_control::placement::Zone;
use carillon_core::ids::{ConversationId, NodeId, TimestampMs, UserId};
use carillon_proto::admin as proto;
use carillon_proto::admin::placement_rule::Subject;
use carillon_proto::admin::{
    PlanPlacementRequest, UpdateClusterSettingsRequest, UpdateClusterSettingsResponse,
};
use tonic::Status;

use crate::AdminService;
use crate::errors::{command_error_to_status, status_with_reason};

impl AdminService {
    /// Changes the settings and the rules.
    pub(super) async fn update_cluster_settings(
        &self,
        request: UpdateClusterSettingsRequest,
    ) -> Result<UpdateClusterSettingsResponse, Status> {
        let change = cluster_settings_change(request.clone());
        let change = change.map_err(|error| command_error_to_status(&error))?;
        let meta = self.current().await;
        let expected = try_change(&meta, change.clone());

        // A manager such as the Kubernetes operator repeats its call, which must not fill the log. So a
        // change without an effect is not proposed, if this node provably has the newest state.
        // `is_current` may bring this node a newer state. The equal epoch shows that `expected` was
        // computed from the state that the node still has.
        let is_repeated = expected == Ok(false)
            && self.is_current().await
            && self.context.cluster.meta().map.epoch == meta.map.epoch;

        // `None`, an unchanged factor, is less than each `Some`. An invalid change needs no check,
        // because the meta group rejects it below.
        // Only a higher factor adds replicas, which need disk space. `force` skips that check, too.
        let rises = change.replication_factor > Some(meta.settings.replication_factor);
        if rises && expected.is_ok() && !change.forced {
            self.check_space(request).await?;
        }

        let warnings = forced_warnings(&meta, &change);
        let at = now();
        let command = UpdateClusterSettings { change, at };
        let changed = !is_repeated && self.meta_as_caller(command).await?;
        Ok(UpdateClusterSettingsResponse {
            changed,
            settings: Some(cluster_settings_to_proto(&self.context.cluster.meta())),
            warnings,
        })
    }

    /// Rejects a change whose replicas do not fit. The meta group does not know the sizes.
    async fn check_space(&self, request: UpdateClusterSettingsRequest) -> Result<(), Status> {
        let request = PlanPlacementRequest {
            settings: Some(request),
            ..PlanPlacementRequest::default()
        };
        let rejection = self.plan_placement(request).await?.rejection;
        if rejection.is_empty() {
            return Ok(());
        }
        let reason = Reason::PlacementNotPossible;
        Err(status_with_reason(reason, rejection, []))
    }
}

/// Applies a change to a copy of the state. Returns whether it changes anything.
fn try_change(meta: &MetaState, change: ClusterSettingsChange) -> Result<bool, MetaCommandError> {
    // The copy is discarded, so the time does not matter.
    let at = TimestampMs(0);
    match apply_meta(
        &mut meta.clone(),
        UpdateClusterSettings { change, at }.into(),
    ) {
        MetaReply::Rejected(error) => Err(error),
        MetaReply::Updated(MetaStateUpdated { changed, .. }) => Ok(changed),
        _ => Ok(true),
    }
}

/// The warning about a forced change that the manager will set back, if there is one.
pub(super) fn forced_warnings(meta: &MetaState, change: &ClusterSettingsChange) -> Vec<String> {
    if !change.forced {
        return Vec::new();
    }
    // Without `force` the change fails if it touches something managed, and the error says what.
    let unforced = ClusterSettingsChange {
        forced: false,
        ..change.clone()
    };
    let error = try_change(meta, unforced).err();
    Vec::from_iter(error.as_ref().and_then(warning))
}

/// Rejects the change of a managed setting. If it is forced, returns the warning about it.
pub(super) fn check_managed(
    checked: Result<(), MetaCommandError>,
    force: bool,
) -> Result<Vec<String>, Status> {
    match checked {
        Ok(()) => Ok(Vec::new()),
        Err(error) if force => Ok(Vec::from_iter(warning(&error))),
        Err(error) => Err(command_error_to_status(&error)),
    }
}

fn warning(error: &MetaCommandError) -> Option<String> {
    let MetaCommandError::Managed { what, manager } = error else {
        return None;
    };
    Some(format!(
        "{manager} manages {what}, and sets that back as soon as it runs"
    ))
}

/// The cluster settings with the rules and the manager, for the admin API.
pub(super) fn cluster_settings_to_proto(meta: &MetaState) -> proto::ClusterSettings {
    let settings = &meta.settings;
    let zones = settings.preferred_leader_zones.iter();
    proto::ClusterSettings {
        unavailable_after_s: settings.unavailable_after_s,
        lost_after_s: settings.lost_after_s,
        concurrent_moves_max: settings.concurrent_moves_max,
        concurrent_moves_per_node_max: settings.concurrent_moves_per_node_max,
        lost_nodes_max: settings.lost_nodes_max,
        snapshot_kib_per_s_max: settings.snapshot_kib_per_s_max,
        rebalance: settings.rebalance,
        split_size_gib: settings.split_size_gib,
        split_load_commands_per_s: settings.split_load_commands_per_s,
        replication_factor: settings.replication_factor,
        shards_min: settings.shards_min,
        shards_max: settings.shards_max,
        finalize_upgrade_after_s: settings.finalize_upgrade_after_s,
        preferred_leader_zones: zones.map(ToString::to_string).collect(),
        rules: meta.rules.iter().map(rule_to_proto).collect(),
        manager: meta.manager.as_ref().map(|manager| proto::Manager {
            name: manager.name.clone(),
            settings: manager.settings.iter().map(ToString::to_string).collect(),
            rules: manager.rules.clone(),
        }),
    }
}

/// The settings and the rules that a request changes.
pub(super) fn cluster_settings_change(
    request: UpdateClusterSettingsRequest,
) -> Result<ClusterSettingsChange, MetaCommandError> {
    let zones = |list: proto::Zones| list.zones.into_iter().map(Zone).collect();
    let rules = request.rules.into_iter().map(rule_from_proto);
    Ok(ClusterSettingsChange {
        unavailable_after_s: request.unavailable_after_s,
        lost_after_s: request.lost_after_s,
        concurrent_moves_max: request.concurrent_moves_max,
        concurrent_moves_per_node_max: request.concurrent_moves_per_node_max,
        lost_nodes_max: request.lost_nodes_max,
        snapshot_kib_per_s_max: request.snapshot_kib_per_s_max,
        rebalance: request.rebalance,
        split_size_gib: request.split_size_gib,
        split_load_commands_per_s: request.split_load_commands_per_s,
        replication_factor: request.replication_factor,
        shards_min: request.shards_min,
        shards_max: request.shards_max,
        finalize_upgrade_after_s: request.finalize_upgrade_after_s,
        preferred_leader_zones: request.preferred_leader_zones.map(zones),
        rules: rules.collect::<Result<_, _>>()?,
        removed_rules: request.removed_rules,
        manager: Some(request.manager).filter(|name| !name.is_empty()),
        removes_manager: request.remove_manager,
        forced: request.force,
    })
}

fn rule_to_proto(rule: &PlacementRule) -> proto::PlacementRule {
    proto::PlacementRule {
        name: rule.name.clone(),
        subject: Some(match &rule.subject {
            RuleSubject::Conversation(id) => Subject::ConversationId(id.to_string()),
            RuleSubject::User(id) => Subject::UserId(id.to_string()),
        }),
        node_ids: rule.nodes.iter().map(|node| node.0).collect(),
        isolate: rule.isolate,
        exclusive: rule.exclusive,
        slot: u32::from(rule.slot().0),
    }
}

fn rule_from_proto(rule: proto::PlacementRule) -> Result<PlacementRule, MetaCommandError> {
    let invalid = |why: String| MetaCommandError::InvalidRule {
        // The name is not checked yet, so the error quotes only its start.
        name: rule.name.chars().take(RULE_NAME_BYTES_MAX).collect(),
        why,
    };
    let subject = match &rule.subject {
        Some(Subject::ConversationId(id)) => {
            ConversationId::copied(id).map(RuleSubject::Conversation)
        }
        Some(Subject::UserId(id)) => UserId::copied(id).map(RuleSubject::User),
        None => return Err(invalid("name a conversation or a user".to_owned())),
    };
    let subject = subject.map_err(|error| invalid(error.to_string()))?;
    Ok(PlacementRule {
        name: rule.name,
        subject,
        nodes: rule.node_ids.into_iter().map(NodeId).collect(),
        isolate: rule.isolate,
        exclusive: rule.exclusive,
    })
}
