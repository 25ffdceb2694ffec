//! `kubectl carillon plan`: says what a changed ImCluster would do, and changes nothing.
//!
//! The API server validates the file and adds the defaults in a dry run. The operator's own code
//! derives the changes of the members, and the cluster those of the shards.
//!
//! A *member* is a Pod with its volumes, and a *node* is the process in it. The cluster knows nodes
//! only by ID, so the plan translates these to the names of members.

mod manifest;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::commands::admin::AdminActor;
use carillon_cli::failure::advised;
use carillon_cli::format::{bytes, duration};
use carillon_cli::output;
use carillon_client::AdminClient;
use carillon_client::admin_proto::{PlanPlacementRequest, PlanPlacementResponse};
use carillon_crds::ImCluster;
use carillon_operator::cluster::report::{self, Answers};
use carillon_operator::cluster::{ClusterReport, MemberAddresses, settings};
use carillon_operator::observe::{Objects, seconds};
use carillon_operator::preview::Preview;
use carillon_operator_plan::{MemberName, NodeId, Promotion, RoleChange};
use clap::Args;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::{Value, json};

use super::access::AdminConnection;
use super::connect::Connection;
use super::pods::CLUSTER_LABEL;

/// Maximum number of splits, of merges and of moves that the text lists. JSON has all.
const LINES_MAX: usize = 12;

#[derive(Debug, Args)]
pub struct PlanArguments {
    /// File with the changed ImCluster; - is standard input
    #[arg(short, long, value_name = "FILE")]
    filename: PathBuf,
    #[command(flatten)]
    actor: AdminActor,
}

fn impossible(name: &str, reason: &str) -> anyhow::Error {
    let what = format!("the change of {name} is not possible: {reason}");
    advised(what, "correct the file; nothing was changed")
}

/// Runs `carillon kubernetes plan`. With `has_namespace`, the command line names one.
/// `given` has the command line's options for reaching the admin API.
pub(super) async fn run(
    mut connection: Connection,
    has_namespace: bool,
    arguments: &PlanArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let (name, object) = manifest::read(&arguments.filename)?;
    match object["metadata"]["namespace"].as_str() {
        Some(own) if has_namespace && own != connection.namespace => {
            let what = format!(
                "the file names the namespace {own}, not {}",
                connection.namespace
            );
            return Err(advised(what, "omit --namespace"));
        }
        Some(own) => own.clone_into(&mut connection.namespace),
        None => {}
    }

    let (stored, exists) = manifest::dry_run(&connection, &name, object).await?;
    let objects = objects(&connection, &name).await?;
    let cluster = stored.valid();
    let cluster = cluster.map_err(|reason| impossible(&name, &reason))?;

    // Only a running cluster can predict its changes. The other cases get a short answer.
    let hibernated = cluster.spec.hibernated;
    // The second case is a file that wakes a cluster whose Pods are all stopped.
    if hibernated || (cluster.is_hibernating() && objects.pods.is_empty()) {
        let text = if hibernated {
            format!(
                "{name} would be or stay hibernated. All other changes would wait until it wakes."
            )
        } else {
            format!("{name} would wake. Only a running cluster can predict all other changes.")
        };
        return output::result(output, &text, &json!({"hibernated": hibernated}));
    }
    if !exists {
        let (nodes, retained) = (cluster.spec.nodes, objects.claims.len());
        let text = format!(
            "{name} does not exist in namespace {}. It would start with {nodes} members, and use \
             {retained} retained volumes.",
            connection.namespace
        );
        let value = json!({"created": true, "nodes": nodes, "retained_volumes": retained});
        return output::result(output, &text, &value);
    }

    let reached = AdminConnection::open(&connection, &name, given).await?;
    let client = arguments.actor.connect(&reached.cluster, output).await?;
    let planned = ChangePlan::new(&client, &cluster, &objects).await;
    let planned = planned.map_err(|error| reached.explained(error))?;
    match output {
        Output::Table => output::line(&planned.lines(&cluster).join("\n"))?,
        Output::Json => output::json(&planned.json())?,
    }
    Ok(())
}

/// Reads the Pods and volume claims of the cluster. The preview needs no other objects.
async fn objects(connection: &Connection, name: &str) -> anyhow::Result<Objects> {
    let own = ListParams::default().labels(&format!("{CLUSTER_LABEL}={name}"));
    let claims = connection.all::<PersistentVolumeClaim>().list(&own).await;
    let claims = claims
        .map_err(|error| connection.resource_error("list", "persistentvolumeclaims", error))?;
    let pods = connection.member_pods(name).await?;
    Ok(Objects {
        pods: pods.into_iter().map(Arc::new).collect(),
        claims: claims.items.into_iter().map(Arc::new).collect(),
        ..Objects::default()
    })
}

/// The predicted changes of the members and of the shards.
struct ChangePlan {
    members: Preview,
    shards: PlanPlacementResponse,
    /// The member of each node, also of those that would join.
    names: BTreeMap<u64, MemberName>,
    /// What the user may not expect of the change.
    risks: Vec<String>,
}

impl ChangePlan {
    async fn new(
        client: &AdminClient,
        cluster: &ImCluster,
        objects: &Objects,
    ) -> anyhow::Result<ChangePlan> {
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        let addresses = MemberAddresses {
            cluster: &name,
            namespace: &namespace,
        };
        let answers = Answers {
            settings: client.get_cluster_settings().await?,
            cluster: client.get_cluster().await?,
            nodes: client.list_nodes().await?,
            shards: client.list_shards(None).await?,
            // Moves and drains in progress are not queried.
            moves: 0,
            drains: BTreeMap::new(),
        };
        let report: ClusterReport = report::parse(&addresses, &answers);

        let members = Preview::of(cluster, objects, &report, seconds(&Time(Timestamp::now())));
        let members = members.map_err(|reason| impossible(&name, &reason))?;
        let nodes = report.cluster.nodes.iter();
        let names = nodes.filter_map(|node| Some((node.id.0, node.member.clone()?)));
        let mut planned = ChangePlan {
            names: names.collect(),
            shards: PlanPlacementResponse::default(),
            risks: risks(cluster, &members, answers.cluster.replication_factor),
            members,
        };
        // A restore replaces all shards, so there is no placement to predict.
        if planned.members.restores {
            return Ok(planned);
        }

        // Ask the cluster for a dry run of its placement, with the new members and settings.
        let members = &planned.members;
        let mut request = PlanPlacementRequest {
            added_nodes: members.joining.len() as u32,
            added_node_zones: members.new_zones.clone(),
            ..PlanPlacementRequest::default()
        };
        // Placement rules may name the new members, and only the cluster knows which IDs their
        // nodes would get. So a first dry run only fetches the IDs, and the second one has the
        // rules.
        let mut joining_ids = Vec::new();
        if request.added_nodes > 0 {
            joining_ids = client.call(request.clone()).await?.added_node_ids;
        }

        let next = members.settings(&report.cluster, joining_ids.iter().copied().map(NodeId));
        let next = next.map_err(|reason| impossible(&name, &reason))?;
        request.settings = Some(settings::request(&addresses, &answers.settings, &next));
        request.removed_node_ids = members.leaving_nodes.iter().map(|node| node.0).collect();
        planned.shards = client.call(request).await?;
        if !planned.shards.rejection.is_empty() {
            return Err(impossible(&name, &planned.shards.rejection));
        }

        let joining = joining_ids.into_iter().zip(members.joining.iter().cloned());
        planned.names.extend(joining);
        Ok(planned)
    }

    /// The name of a node's member. `None` for the ID 0, by which a move says that it has no source
    /// (a new replica) or no target (a removed one).
    fn member(&self, node_id: u64) -> Option<String> {
        let name = self.names.get(&node_id).map(ToString::to_string);
        name.or_else(|| (node_id != 0).then(|| format!("node {node_id}")))
    }

    /// What the numbers do not show.
    fn notes(&self) -> Vec<String> {
        let zones = self.members.new_zones.iter();
        let zones = zones.map(|zone| format!("this needs a new member that starts in zone {zone}"));
        let summary = self.shards.summary.clone().unwrap_or_default();
        let unmet = summary.unmet.iter().map(|goal| match goal.rule.as_str() {
            "" => format!("the cluster would not become Ready: {}", goal.reason),
            rule => format!("rule {rule} would not be met: {}", goal.reason),
        });
        let role = self.members.role_change.map(role_note).map(str::to_owned);
        role.into_iter()
            .chain(self.risks.iter().cloned())
            .chain(self.members.scale_in_wait.clone())
            .chain(zones)
            .chain(unmet)
            .chain(summary.notes.iter().cloned())
            .collect()
    }

    fn member_lines(&self) -> Vec<String> {
        let members = &self.members;
        let mut restarts: BTreeMap<String, Vec<MemberName>> = BTreeMap::new();
        for (member, causes) in &members.restarted {
            let why = format!(", one by one, for {}", causes.join(", "));
            restarts.entry(why).or_default().push(member.clone());
        }
        let kinds = [
            ("add", &members.added, ""),
            ("remove", &members.removed, ""),
            (
                "replace",
                &members.replaced,
                ", one by one, for a new storage class or node pool",
            ),
            ("expand the volumes of", &members.grown, ""),
        ];
        let restarts = restarts
            .iter()
            .map(|(why, all)| ("restart", all, why.as_str()));
        let all = kinds.into_iter().chain(restarts);
        all.filter(|(_, all, _)| !all.is_empty())
            .map(|(verb, all, why)| format!("{verb} {}{why}", texts(all).join(", ")))
            .collect()
    }

    fn shard_lines(&self) -> Vec<String> {
        let shards = &self.shards;
        let splits = shards.splits.iter();
        let splits = splits.map(|one| format!("split shard {} at slot {}", one.shard_id, one.slot));
        let merges = shards.merges.iter();
        let merges = merges.map(|one| {
            format!(
                "merge shard {} into shard {}",
                one.absorbed_shard_id, one.shard_id
            )
        });
        let moves = shards.moves.iter().map(|one| {
            let (shard, size) = (one.shard_id, bytes(one.bytes));
            match (
                self.member(one.source_node_id),
                self.member(one.target_node_id),
            ) {
                (Some(from), Some(to)) => {
                    format!("move shard {shard} from {from} to {to} ({size})")
                }
                (None, Some(to)) => format!("copy shard {shard} to {to} ({size})"),
                (from, None) => format!("remove shard {shard} from {}", from.unwrap_or_default()),
            }
        });
        let mut lines = Vec::new();
        for mut kind in [
            splits.collect::<Vec<_>>(),
            merges.collect(),
            moves.collect(),
        ] {
            let more = kind.len().saturating_sub(LINES_MAX);
            kind.truncate(LINES_MAX);
            lines.append(&mut kind);
            lines.extend((more > 0).then(|| format!("and {more} more")));
        }
        lines
    }

    fn lines(&self, cluster: &ImCluster) -> Vec<String> {
        if self.members.restores {
            return vec!["A restore would replace all members and all their data.".to_owned()];
        }
        let mut lines = Vec::new();
        for (title, items) in [
            ("Members", self.member_lines()),
            ("Shards", self.shard_lines()),
        ] {
            let rest = if items.is_empty() { " no change" } else { "" };
            lines.push(format!("{title}:{rest}"));
            lines.extend(items.iter().map(|item| format!("  {item}")));
        }
        let work = self.shards.summary.clone().unwrap_or_default();
        lines.push(format!(
            "Total: {} splits, {} merges, {} moves, {} changes of leaders; {} to copy; about {}",
            work.splits,
            work.merges,
            work.moves,
            work.leader_changes,
            bytes(work.bytes),
            duration(work.duration_s),
        ));
        let members = &self.members;
        if !members.joining.is_empty() || !members.restarted.is_empty() {
            lines.push("Note: the time in which Pods start is not included".to_owned());
        }
        if cluster.spec.paused || cluster.spec.update_strategy.paused {
            lines.push("Note: a pause in the spec delays changes".to_owned());
        }
        lines.extend(self.notes().iter().map(|note| format!("Note: {note}")));
        lines
    }

    fn json(&self) -> Value {
        let (members, shards) = (&self.members, &self.shards);
        let restarted = members.restarted.iter();
        let restarted =
            restarted.map(|(name, causes)| json!({"member": name.as_str(), "causes": causes}));
        let splits = shards.splits.iter();
        let splits = splits.map(|one| json!({"shard_id": one.shard_id, "slot": one.slot}));
        let merges = shards.merges.iter().map(
            |one| json!({"shard_id": one.shard_id, "absorbed_shard_id": one.absorbed_shard_id}),
        );
        let moves = shards.moves.iter().map(|one| {
            let (source, target) = (self.member(one.source_node_id), self.member(one.target_node_id));
            json!({"shard_id": one.shard_id, "source": source, "target": target, "bytes": one.bytes})
        });
        let work = shards.summary.clone().unwrap_or_default();
        json!({
            "restores": members.restores,
            "added": texts(&members.added),
            "removed": texts(&members.removed),
            "replaced": texts(&members.replaced),
            "expanded": texts(&members.grown),
            "restarted": Value::from_iter(restarted),
            "splits": Value::from_iter(splits),
            "merges": Value::from_iter(merges),
            "moves": Value::from_iter(moves),
            "leader_changes": work.leader_changes,
            "bytes": work.bytes,
            "duration_s": work.duration_s,
            "notes": self.notes(),
        })
    }
}

/// Warnings about a change that is valid, but may not do what the user expects.
fn risks(cluster: &ImCluster, members: &Preview, current_factor: u32) -> Vec<String> {
    let (spec, mut risks) = (&cluster.spec, Vec::new());
    let factor = spec.replication_factor;
    // The CRD allows only odd factors, so a majority survives the loss of `factor / 2` members.
    if factor < current_factor {
        risks.push(format!(
            "the replication factor would fall from {current_factor} to {factor}; a shard would \
             survive the loss of {} of its members",
            factor / 2
        ));
    }
    if factor == 1 && !members.restarted.is_empty() {
        risks.push("each shard has one replica, so a restart STOPS the chat meanwhile".to_owned());
    }
    if members.is_image_unknown {
        let note = "the release of spec.image is not known yet; no member restarts if its \
                    preflight shows that the cluster does not support it";
        risks.push(note.to_owned());
    }
    let running = cluster
        .status
        .as_ref()
        .and_then(|status| status.current_version.as_ref());
    // An explicit image overrides the version. If no member restarts, the image has not changed.
    if let Some(running) = running.filter(|running| **running != spec.version)
        && spec.image.is_some()
        && members.restarted.is_empty()
    {
        risks.push(format!(
            "spec.version is {}, but the members would still run {running}; change spec.image, too",
            spec.version
        ));
    }
    risks
}

fn role_note(change: RoleChange) -> &'static str {
    match change {
        RoleChange::Promote(Promotion::Switchover) => {
            "the standby would be promoted when its source is demoted; splits and merges for the \
             spec would follow"
        }
        RoleChange::Promote(Promotion::Failover) => {
            "the standby would be promoted at once, and LOSE what the log archive lacks; splits \
             and merges for the spec would follow"
        }
        RoleChange::CancelPromotion => "the switchover would be cancelled",
        RoleChange::Demote => "the cluster would be demoted, and STOP all writes",
        RoleChange::CancelDemotion => {
            "the cluster would accept writes again, unless a standby has taken over"
        }
    }
}

fn texts(members: &[MemberName]) -> Vec<&str> {
    members.iter().map(MemberName::as_str).collect()
}
