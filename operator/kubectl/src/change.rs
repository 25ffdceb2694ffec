//! Frequent changes of the spec. Each one is a merge patch. If it violates a rule, the API server
//! rejects it with the rule's message.
//!
//! The commands only change the ImCluster, and the operator does the work. With `--wait` they
//! follow it until the cluster matches the spec.
//!
//! A *standby* is a read-only copy of another cluster, its *source*. In a *switchover*, the source
//! is *demoted* (stops all writes) and the standby is then *promoted*. A *failover* promotes it at
//! once, and may lose data. `spec.role` names only the goal, so its effect depends on the present
//! role.

use std::process::ExitCode;

use carillon_crds::backup::BackupPhase;
use carillon_crds::cluster::{Role, RoleStatus};
use carillon_crds::{ImBackup, ImCluster};
use clap::Args;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::NameArguments;
use super::connect::{Connection, json as as_json};
use super::wait::{WaitOptions, until_ready};
use carillon_cli::arguments::Output;
use carillon_cli::failure::advised;
use carillon_cli::{confirm, output};

/// Annotation of the Pods. A new value restarts the nodes one by one.
const RESTARTED: &str = "carillon.dev/restarted-at";

#[derive(Debug, Args)]
pub struct ScaleArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// New number of nodes
    #[arg(value_name = "NODES")]
    nodes: u32,
    /// Members to remove first, comma-separated
    ///
    /// For example chat-1. By default the operator chooses.
    #[arg(long, value_name = "MEMBER", value_delimiter = ',')]
    remove: Vec<String>,
    #[command(flatten)]
    wait: WaitOptions,
}

#[derive(Debug, Args)]
pub struct UpgradeArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Release, such as 0.4.0
    #[arg(long, value_name = "VERSION")]
    to: String,
    /// Image of the release, with a tag or digest
    ///
    /// By default the operator's image repository with the release as the tag.
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    #[command(flatten)]
    wait: WaitOptions,
}

#[derive(Debug, Args)]
pub struct PromoteArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Do not wait for a final checkpoint; may lose data
    ///
    /// Use it when the source is lost. Make sure that it no longer serves clients.
    #[arg(long)]
    failover: bool,
    /// Cancel a switchover that still waits
    #[arg(long, conflicts_with = "failover")]
    cancel: bool,
    #[command(flatten)]
    wait: WaitOptions,
}

#[derive(Debug, Args)]
pub struct DemoteArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Accept writes again, unless a standby has taken over
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    wait: WaitOptions,
}

#[derive(Debug, Args)]
pub struct ChangeArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    wait: WaitOptions,
}

#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Name of an ImBackup in this namespace
    #[arg(long, value_name = "NAME")]
    backup: String,
    /// Name of the ImCluster again, instead of a question
    #[arg(long, value_name = "NAME")]
    confirm: Option<String>,
    #[command(flatten)]
    wait: WaitOptions,
}

/// Restores a backup in place.
pub(super) async fn restore(
    connection: &Connection,
    arguments: &RestoreArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let RestoreArguments { name, backup, .. } = arguments;
    let cluster = connection.cluster(name).await?;
    let id = cluster.status.and_then(|status| status.cluster_id);
    let id = id.ok_or_else(|| {
        let advice = "delete it, and create it again with spec.restore";
        advised(format!("{name} has not been created yet"), advice)
    })?;

    let found = connection.all::<ImBackup>().get_opt(backup).await;
    let found = found.map_err(|error| connection.resource_error("get", "imbackups", error))?;
    // A backup with `purge` is being deleted together with its files.
    let complete = found.filter(|found| !found.spec.purge).and_then(|found| {
        let status = found
            .status
            .filter(|status| status.phase == BackupPhase::Succeeded)?;
        let ready = status
            .conditions
            .into_iter()
            .find(|condition| condition.type_ == "Ready");
        let state = ready.map(|ready| ready.message).unwrap_or_default();
        Some((found.spec, status.backup?, status.point_in_time?, state))
    });
    let (source, stored_name, time, state) = complete.ok_or_else(|| {
        let advice = "choose one from: kubectl get imbackups";
        advised(format!("there is no complete ImBackup {backup}"), advice)
    })?;

    let warning = format!(
        "This replaces all data of {name} by that of {} as of {}: {state}.",
        source.cluster, time.0
    );
    confirm::require(name, arguments.confirm.as_deref(), &warning)?;

    // In a merge patch, null removes a field that an earlier restore may have set.
    // `replacesCluster` confirms the restore for this cluster ID only. The restored cluster gets
    // another ID, so a spec that keeps the field never restores twice.
    let restore = json!({
        "store": source.store,
        "backup": stored_name,
        "replacesCluster": id,
        "targetTime": null,
        "ledgerStore": null,
        "omitLedger": null,
    });
    let (spec, what) = (
        json!({"restore": restore, "role": Role::Primary}),
        format!("restoring {backup} into {name}"),
    );
    change(connection, name, spec, &what, &arguments.wait, output).await
}

/// Changes the number of nodes.
pub(super) async fn scale(
    connection: &Connection,
    arguments: &ScaleArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let ScaleArguments { name, nodes, .. } = arguments;
    let spec = scaled(&connection.cluster(name).await?, *nodes, &arguments.remove)?;
    let what = format!("changing {name} to {nodes} nodes");
    change(connection, name, spec, &what, &arguments.wait, output).await
}

/// Builds the patch. Fails if a member to remove does not exist.
fn scaled(cluster: &ImCluster, nodes: u32, remove: &[String]) -> anyhow::Result<Value> {
    if remove.is_empty() {
        return Ok(json!({ "nodes": nodes }));
    }
    let members = cluster.status.iter().flat_map(|status| &status.members);
    let members: Vec<&str> = members.map(|member| member.name.as_str()).collect();
    if let Some(unknown) = remove.iter().find(|name| !members.contains(&name.as_str())) {
        let there = members.join(", ");
        let advice = format!("use one of: {there}");
        return Err(advised(format!("member {unknown} does not exist"), advice));
    }
    Ok(json!({"nodes": nodes, "scaleIn": {"candidates": remove}}))
}

/// Changes the release.
pub(super) async fn upgrade(
    connection: &Connection,
    arguments: &UpgradeArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let UpgradeArguments {
        name, to, image, ..
    } = arguments;
    // Without --image, this resets the image, because the old one belongs to the old release.
    let spec = json!({"version": to, "image": image});
    let what = format!("changing {name} to release {to}");
    change(connection, name, spec, &what, &arguments.wait, output).await
}

/// Returns the patch of `spec.role`.
///
/// # Errors
/// The cluster has none of the `expected` roles. The same value would then do something else: on a
/// promoted standby, the cancellation of its promotion would be a demotion.
fn role_patch(cluster: &ImCluster, expected: &[RoleStatus], role: Role) -> anyhow::Result<Value> {
    match cluster.status.as_ref().and_then(|status| status.role) {
        Some(actual) if !expected.contains(&actual) => Err(advised(
            format!("nothing was changed: the cluster's role is {actual:?}"),
            "run `promote` for the standby, and `demote` for its source",
        )),
        // A cluster that has not reported a role yet is not checked.
        _ => Ok(json!({ "role": role })),
    }
}

/// Promotes a standby, or cancels that.
pub(super) async fn promote(
    connection: &Connection,
    arguments: &PromoteArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    use RoleStatus::{Primary, Promoting, Standby};
    let name = &arguments.name;
    let (role, what) = if arguments.cancel {
        (Role::Standby, format!("cancelling the promotion of {name}"))
    } else if arguments.failover {
        (
            Role::PrimaryByFailover,
            format!("promoting {name} by a failover"),
        )
    } else {
        (
            Role::Primary,
            format!("promoting {name} when its source is demoted"),
        )
    };
    // Only a standby that still waits can cancel. A promotion may be repeated at any stage.
    let expected: &[RoleStatus] = if arguments.cancel {
        &[Standby]
    } else {
        &[Standby, Promoting, Primary]
    };
    let spec = role_patch(&connection.cluster(name).await?, expected, role)?;
    change(connection, name, spec, &what, &arguments.wait, output).await
}

/// Demotes a primary, or cancels that.
pub(super) async fn demote(
    connection: &Connection,
    arguments: &DemoteArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    use RoleStatus::{Demoted, Demoting, Primary, Replaced, Resuming};
    let name = &arguments.name;
    let (role, what) = if arguments.cancel {
        (Role::Primary, format!("cancelling the demotion of {name}"))
    } else {
        (Role::Standby, format!("demoting {name}"))
    };
    // These are the roles of a source. On a standby, `--cancel` would request a promotion.
    let expected = [Primary, Demoting, Demoted, Replaced, Resuming];
    let spec = role_patch(&connection.cluster(name).await?, &expected, role)?;
    change(connection, name, spec, &what, &arguments.wait, output).await
}

/// Restarts all nodes.
pub(super) async fn restart(
    connection: &Connection,
    arguments: &ChangeArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let at = now.unwrap_or_default().as_secs().to_string();
    let name = &arguments.name;
    let spec = json!({"podTemplate": {"annotations": {RESTARTED: at}}});
    let what = format!("restarting the nodes of {name}");
    change(connection, name, spec, &what, &arguments.wait, output).await
}

/// Stops all Pods, or starts them again.
pub(super) async fn hibernate(
    connection: &Connection,
    arguments: &ChangeArguments,
    hibernated: bool,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let name = &arguments.name;
    let verb = if hibernated { "hibernating" } else { "waking" };
    let (spec, what) = (json!({"hibernated": hibernated}), format!("{verb} {name}"));
    change(connection, name, spec, &what, &arguments.wait, output).await
}

/// Pauses rollouts after the member that is being restarted, or resumes them.
pub(super) async fn pause(
    connection: &Connection,
    arguments: &NameArguments,
    paused: bool,
    output: Output,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    let spec = json!({"updateStrategy": {"paused": paused}});
    let changed = patch(connection, name, spec).await?;
    let what = if paused {
        format!("paused rollouts of {name}")
    } else {
        format!("resumed rollouts of {name}")
    };
    print_result(&changed, &what, output)
}

async fn patch(connection: &Connection, name: &str, spec: Value) -> anyhow::Result<ImCluster> {
    let patch = Patch::Merge(json!({ "spec": spec }));
    let parameters = PatchParams::default();
    let changed = connection.clusters().patch(name, &parameters, &patch).await;
    changed.map_err(|error| connection.explained(name, error))
}

/// Changes the spec, and waits until the cluster matches it if the user asked for that.
async fn change(
    connection: &Connection,
    name: &str,
    spec: Value,
    what: &str,
    wait: &WaitOptions,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let changed = patch(connection, name, spec.clone()).await?;
    // A hibernated cluster is Ready with any spec, so a wait would prove nothing. The exception is
    // the patch that hibernates it, which does take effect now.
    if changed.spec.hibernated && spec.get("hibernated").is_none() {
        let what = format!("the spec has changed, but {what} begins only when the cluster wakes");
        if wait.is_wanted() {
            let advice = format!("run `kubectl carillon wake {name} --wait`");
            return Err(advised(what, advice));
        }
        print_result(&changed, &what, output)?;
        return Ok(ExitCode::SUCCESS);
    }

    if !wait.is_wanted() {
        print_result(&changed, what, output)?;
        return Ok(ExitCode::SUCCESS);
    }

    if output == Output::Table {
        output::line(what)?;
    }
    // If another client reverts the change, the cluster becomes Ready without it. So the wait fails
    // when a patched field changes. It compares with the stored spec, in which the API server has
    // filled in defaults.
    let stored = as_json(&changed)?["spec"].take();
    let check = |now: &ImCluster| {
        let Some(field) = changed_field(&spec, &stored, &as_json(now)?["spec"]) else {
            return Ok(());
        };
        Err(advised(
            format!("another client has changed spec{field} of {name} again"),
            "if a GitOps tool manages the cluster, commit the change to Git",
        ))
    };
    until_ready(connection, name, wait.limit(), output, check).await
}

/// Returns the path of a field of `patch` whose value differs between `before` and `after`.
fn changed_field(patch: &Value, before: &Value, after: &Value) -> Option<String> {
    let Some(fields) = patch.as_object() else {
        // The empty path means this value itself. The callers prepend the names above it.
        return (before != after).then(String::new);
    };
    fields.iter().find_map(|(name, patch)| {
        let path = changed_field(patch, &before[name], &after[name])?;
        Some(format!(".{name}{path}"))
    })
}

fn print_result(changed: &ImCluster, what: &str, output: Output) -> anyhow::Result<()> {
    match output {
        Output::Table => output::line(what)?,
        Output::Json => output::json(&as_json(changed)?)?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(members: &[&str]) -> ImCluster {
        let members = members
            .iter()
            .map(|name| json!({"name": name, "state": "Ready", "updated": true}));
        let object = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": "chat"},
            "spec": {"version": "0.3.0", "storage": {"size": "10Gi"}},
            "status": {"members": members.collect::<Vec<_>>()},
        });
        serde_json::from_value(object).expect("an ImCluster")
    }

    #[test]
    fn reverted_field_is_found_and_other_changes_are_not() {
        let patch = json!({"image": null, "scaleIn": {"candidates": ["chat-1"]}});
        let stored = json!({"nodes": 3, "scaleIn": {"candidates": ["chat-1"]}});
        let changed = |name: &str, value: Value| {
            let mut now = stored.clone();
            now[name] = value;
            changed_field(&patch, &stored, &now)
        };
        assert_eq!(changed("nodes", json!(5)), None);
        assert_eq!(changed("image", json!("old")).as_deref(), Some(".image"));
        assert_eq!(
            changed("scaleIn", Value::Null).as_deref(),
            Some(".scaleIn.candidates")
        );
    }

    #[test]
    fn role_is_not_set_when_the_cluster_has_an_unexpected_one() {
        let cancel = |actual| {
            let mut cluster = cluster(&[]);
            cluster.status.as_mut().expect("a status").role = Some(actual);
            role_patch(&cluster, &[RoleStatus::Standby], Role::Standby).ok()
        };
        assert_eq!(
            cancel(RoleStatus::Standby),
            Some(json!({"role": "Standby"}))
        );
        assert_eq!(cancel(RoleStatus::Primary), None);
    }

    #[test]
    fn scale_rejects_unknown_members() {
        let cluster = cluster(&["chat-0", "chat-1"]);
        let remove = |name: &str| scaled(&cluster, 1, &[name.to_owned()]);
        let spec = remove("chat-1").expect("chat-1 exists");
        assert_eq!(
            spec,
            json!({"nodes": 1, "scaleIn": {"candidates": ["chat-1"]}})
        );
        let error = remove("chat-7").expect_err("chat-7 does not exist");
        assert_eq!(error.to_string(), "member chat-7 does not exist");
        let by_number = scaled(&cluster, 5, &[]).expect("valid number");
        assert_eq!(
            by_number,
            json!({"nodes": 5}),
            "the candidates do not change"
        );
    }
}
