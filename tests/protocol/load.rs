//! `carillon.admin.v1`: the load, the metric history and the round trips.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::{GetLoadRequest, GetMetricHistoryRequest, ListNodesRequest};
use carillon_tests::{eventually, rpc};
use tonic::Code;

use crate::fixtures::Cast;

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn load_names_the_group_that_makes_half_of_it() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let town = cast.group("town", &alice, &[&bob]).await?;
    let mut quiet = Vec::new();
    for number in 0..5 {
        quiet.push(cast.group(&format!("quiet{number}"), &bob, &[]).await?);
    }
    let mut admin = cast.cluster.admin_of(2)?;
    let mut sent = 0;
    // The other tests add load, so this one continues until its group is among the busiest.
    let load = eventually(LIMIT, async || {
        for group in quiet.iter().cycle().take(20) {
            sent += 1;
            cast.say(&alice, &town, &format!("m{sent}"), "hi").await?;
            cast.say(&bob, group, &format!("m{sent}"), "hi").await?;
        }
        let load = admin.get_load(GetLoadRequest::default()).await?;
        let load = load.into_inner();
        let listed = load.shards.iter().flat_map(|shard| &shard.conversations);
        let busiest = listed
            .filter(|of| of.conversation_id == town || quiet.contains(&of.conversation_id))
            .max_by(|a, b| a.commands_per_s.total_cmp(&b.commands_per_s));
        ensure!(busiest.context("no group")?.conversation_id == town);
        let mut senders = load.shards.iter().flat_map(|shard| &shard.senders);
        ensure!(senders.any(|sender| sender.user_id == alice), "no sender");
        Ok(load)
    });
    let load = load.await?;
    assert_eq!((load.slots_per_cell, load.ids_hidden), (16, false));
    let commands = load.minutes.iter().flat_map(|minute| &minute.commands);
    assert!(commands.sum::<u32>() >= 40, "{:?}", load.minutes);

    let history = eventually(LIMIT, async || {
        let history = admin.get_metric_history(GetMetricHistoryRequest::default());
        let history = history.await?.into_inner();
        ensure!(history.node_counts.contains(&3), "{history:?}");
        for name in ["sends_per_s", "ack_p99_ms", "disk_free_bytes"] {
            let series = history.series.iter().find(|series| series.name == name);
            let values = &series.context(name)?.values;
            ensure!(values.iter().any(|value| *value > 0.0), "{name} is 0");
        }
        Ok(history)
    });
    let since_ms = history.await?.first_at_ms;
    let of = |node_id| GetMetricHistoryRequest { since_ms, node_id };
    let later = admin.get_metric_history(of(3)).await?.into_inner();
    assert!(later.node_counts.is_empty() || later.first_at_ms > since_ms);
    assert!(later.node_counts.iter().all(|nodes| *nodes <= 1));
    let outcome = admin.get_metric_history(of(99)).await;
    rpc::assert_rejected(outcome, Code::NotFound, "NODE_NOT_FOUND");

    eventually(LIMIT, async || {
        let nodes = admin.list_nodes(ListNodesRequest {}).await?.into_inner();
        for (own, node) in nodes.nodes.iter().enumerate() {
            let measured = node.round_trips_us.iter().map(|us| *us > 0);
            ensure!(measured.eq((0..3).map(|other| other != own)), "{node:?}");
        }
        Ok(())
    })
    .await
}
