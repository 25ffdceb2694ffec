//! Scaling out and in.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_crds::ImCluster;
use carillon_crds::cluster::{MemberState, ScalingState};
use carillon_e2e::chat::{Kind, READY_LIMIT, Test};
use carillon_e2e::while_operators_are_killed;
use serde_json::json;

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn cluster_scales_out_and_keeps_zones_when_it_scales_in_during_a_rollout()
-> anyhow::Result<()> {
    let test = "members join and leave";
    // Five members on three Kubernetes nodes, so that zones have more than one member.
    // With fewer shards, the scale-in could end before the test cancels it.
    let spec = json!({"topology": {"spread": "Preferred"}, "shards": 6});
    Test::new(test, spec, Kind::Planned)
        .long(5)
        .run(async |trial| {
            let grows = trial.chat.becomes(json!({"nodes": 5}));
            let seen = while_operators_are_killed("two members join", SHORTEST, grows).await?;
            let five = ["chat-0", "chat-1", "chat-2", "chat-3", "chat-4"];
            ensure!(names(&seen) == five, "{:?}", names(&seen));
            trial.check_progress().await?;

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
                trial.chat.becomes(now).await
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
            Ok(())
        })
        .await
}
