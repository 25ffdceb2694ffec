//! Scaling out and in: members, replicas and shards.

use std::collections::BTreeSet;
use std::env;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use crate::command::carillon;
use crate::connections::{check_public_services, per_member};
use anyhow::{Context as _, ensure};
use carillon_crds::cluster::{MemberState, ScalingState};
use carillon_crds::{ImCluster, ImShard};
use carillon_e2e::chat::{Kind, NAME, READY_LIMIT, Test, Trial, reason};
use carillon_e2e::{until, while_operators_are_killed};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};
use tokio::process::Command;

/// Time limit until the first replica has moved.
const MOVE_LIMIT: Duration = Duration::from_secs(120);
/// Minimum time until a member has joined or left.
const SHORTEST: Duration = Duration::from_secs(3);
/// Minimum time until members start to leave, and stay after all.
const STAY_SHORTEST: Duration = Duration::from_millis(500);

fn names(seen: &ImCluster) -> Vec<&str> {
    let members = seen.status.iter().flat_map(|status| &status.members);
    members.map(|member| member.name.as_str()).collect()
}

fn zones(seen: &ImCluster) -> BTreeSet<String> {
    let members = seen.status.iter().flat_map(|status| &status.members);
    members.filter_map(|member| member.zone.clone()).collect()
}

/// Returns a member that may leave, and that the operator would not choose: it prefers the last.
fn first_in_shared_zone(seen: &ImCluster) -> Option<&str> {
    let members = &seen.status.as_ref()?.members;
    let in_zone = |zone| members.iter().filter(|member| &member.zone == zone).count();
    let first = members.iter().find(|member| in_zone(&member.zone) > 1)?;
    Some(&first.name)
}

/// Runs one step of the example `grow.sh`, which checks the result with `kubectl get imshards`.
async fn grow(trial: &Trial, step: &str) -> anyhow::Result<ImCluster> {
    let mut script = Command::new("../../docs/examples/kubernetes/grow.sh");
    script.args([trial.chat.namespace.name.as_str(), NAME, step]);
    script.env("TIMEOUT", format!("{}s", READY_LIMIT.as_secs()));
    if let Some(bed) = env::var_os("CARILLON_BED") {
        script.env("KUBECTL", Path::new(&bed).join("kubectl"));
    }
    let output = script.kill_on_drop(true).output().await?;
    println!("{}", String::from_utf8_lossy(&output.stdout));
    let seen = trial.chat.namespace.api::<ImCluster>().get(NAME).await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "grow.sh {step}: {errors}{:?}",
        seen.status
    );
    Ok(seen)
}

/// Runs `kubectl carillon plan` for a change of the spec.
async fn plan(trial: &Trial, spec: Value) -> anyhow::Result<Output> {
    let object = json!({
        "apiVersion": "carillon.dev/v1alpha1",
        "kind": "ImCluster",
        "metadata": {"name": NAME},
        "spec": spec,
    });
    let file = env::temp_dir().join(format!("{}.json", trial.chat.namespace.name));
    std::fs::write(&file, object.to_string())?;
    let path = file.display().to_string();
    let output = carillon(trial, &["plan", "-f", &path, "-o", "json"]).await;
    std::fs::remove_file(file)?;
    output
}

fn fails_with(output: &Output, text: &str) -> bool {
    let all = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    !output.status.success() && String::from_utf8_lossy(&all).contains(text)
}

fn rule_on(member: &str) -> Value {
    let rule =
        json!({"name": "hall", "conversation": "hall", "isolate": true, "members": [member]});
    json!({"placement": {"rules": [rule]}})
}

async fn check_plans(trial: &Trial) -> anyhow::Result<()> {
    let output = plan(
        trial,
        json!({"nodes": 5, "replicationFactor": 3, "shards": 6}),
    )
    .await?;
    ensure!(output.status.success(), "{output:?}");
    let planned: Value = serde_json::from_slice(&output.stdout)?;
    let count = |field: &str| planned[field].as_array().map_or(0, Vec::len);
    let counts = [count("added"), count("restarted"), count("splits")];
    ensure!(counts == [4, 0, 3] && count("moves") >= 6, "{planned}");
    let output = plan(trial, rule_on("chat-9")).await?;
    ensure!(fails_with(&output, "names chat-9"), "{output:?}");
    Ok(())
}

/// A rule isolates a slot on a member, and the spec keeps control of the settings and the ImShards.
async fn check_rules(trial: &Trial) -> anyhow::Result<()> {
    let (chat, shards) = (&trial.chat, trial.chat.namespace.api::<ImShard>());
    chat.change(rule_on("chat-9")).await?;
    let is_rejected = |seen: &ImCluster| reason(seen) == "InvalidPlacement";
    chat.until("to reject the rule", READY_LIMIT, is_rejected)
        .await?;
    chat.becomes(rule_on("chat-4")).await?;
    let all = shards.list(&ListParams::default()).await?.items;
    let mut statuses = all.iter().filter_map(|shard| shard.status.as_ref());
    let is_placed = statuses.any(|status| {
        let is_alone = status
            .slots
            .split_once('-')
            .is_some_and(|(first, last)| first == last);
        is_alone
            && status
                .replicas
                .iter()
                .any(|replica| replica.member == "chat-4")
    });
    ensure!(is_placed, "no shard meets the rule: {all:?}");
    let output = carillon(trial, &["admin", NAME, "settings", "--shards-min", "9"]).await?;
    ensure!(fails_with(&output, "ImCluster"), "{output:?}");
    let (name, uid) = (all[0].name_any(), all[0].uid());
    shards.delete(&name, &DeleteParams::default()).await?;
    let is_new = |seen: &ImShard| seen.uid() != uid;
    until(&shards, &name, "to be recreated", MOVE_LIMIT, is_new).await?;
    // Without the rule, the shards merge again.
    let seen = chat.becomes(json!({"placement": {"rules": null}})).await?;
    let total = seen
        .status
        .and_then(|status| status.shards)
        .map(|shards| shards.total);
    ensure!(total == Some(6), "{total:?} shards remain");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn single_node_grows_to_five_and_keeps_zones_when_it_scales_in_during_a_rollout()
-> anyhow::Result<()> {
    let test = "members join and leave";
    // Five members on three Kubernetes nodes, so that zones have more than one member.
    // With fewer than six shards, the scale-in could end before the test cancels it.
    let topology = json!({"spread": "Preferred"});
    let mut spec = json!({"nodes": 1, "replicationFactor": 1, "shards": 3, "topology": topology});
    spec["service"] = per_member();
    Test::new(test, spec, Kind::Planned)
        .long(5)
        .run(async |trial| {
            check_plans(trial).await?;
            let first = trial.chat.pods().await?[0].uid();
            let grows = grow(trial, "out");
            let seen = while_operators_are_killed("four members join", SHORTEST, grows).await?;
            let five = ["chat-0", "chat-1", "chat-2", "chat-3", "chat-4"];
            ensure!(names(&seen) == five, "{:?}", names(&seen));
            check_public_services(&trial.chat, &five).await?;
            trial.check_progress().await?;
            check_rules(trial).await?;
            ensure!(
                trial.chat.pods().await?[0].uid() == first,
                "chat-0 has restarted"
            );

            // The number of nodes is set back while members leave, so all members stay.
            let stays = async {
                trial.chat.change(json!({"nodes": 3})).await?;
                let leaves = |seen: &ImCluster| {
                    let operation = seen.status.as_ref().and_then(|s| s.operation.as_ref());
                    operation
                        .is_some_and(|operation| format!("{:?}", operation.r#type) == "ScalingIn")
                };
                let what = "to start to scale in";
                trial.chat.until(what, MOVE_LIMIT, leaves).await?;
                trial.chat.becomes(json!({"nodes": 5})).await
            };
            let seen =
                while_operators_are_killed("the scale-in is cancelled", STAY_SHORTEST, stays)
                    .await?;
            ensure!(names(&seen) == five, "{:?}", names(&seen));

            // The spec names one member that leaves, and the operator chooses the other one.
            let zones_of_five = zones(&seen);
            let candidate = first_in_shared_zone(&seen).context("no zone has two members")?;
            let leaves = async {
                let restart = json!({"podTemplate": {"annotations": {"restart": "1"}}});
                trial.chat.change(restart).await?;
                let restarts = |seen: &ImCluster| {
                    let mut members = seen.status.iter().flat_map(|status| &status.members);
                    members.any(|member| member.state == MemberState::Draining)
                };
                trial
                    .chat
                    .until("to restart a member", READY_LIMIT, restarts)
                    .await?;
                // The number has gone down and up, so this scale-in waits until it is told not to.
                let three = json!({"nodes": 3, "scaleIn": {"candidates": [candidate]}});
                trial.chat.change(three).await?;
                let waits = |seen: &ImCluster| {
                    let scaling = seen.status.as_ref().and_then(|s| s.scaling.as_ref());
                    scaling.is_some_and(|scaling| {
                        scaling.state == ScalingState::Waiting && scaling.target_nodes == 5
                    })
                };
                let what = "to delay the scale-in";
                trial.chat.until(what, MOVE_LIMIT, waits).await?;
                let now = json!({"scaleIn": {"stabilizationWindow": "0s"}});
                trial.chat.change(now).await?;
                grow(trial, "in").await
            };
            let what = "two members leave during a rollout";
            let seen = while_operators_are_killed(what, SHORTEST, leaves).await?;
            ensure!(
                names(&seen).len() == 3 && zones(&seen) == zones_of_five,
                "a zone must keep its last member: {:?}",
                seen.status
            );
            ensure!(
                !names(&seen).contains(&candidate),
                "{candidate} must leave: {:?}",
                names(&seen)
            );
            check_public_services(&trial.chat, &names(&seen)).await
        })
        .await
}
