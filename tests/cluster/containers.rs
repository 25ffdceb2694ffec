//! The commands that a container runtime runs beside a node: health probes and the pre-stop hook.

use std::process::Output;
use std::time::Duration;

use anyhow::Result;
use carillon_proto::admin::NodeState;
use carillon_tests::harness::{Cluster, ClusterOptions};

/// Time limit until a node notices that it has lost the other nodes.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

fn said(output: &Output) -> String {
    let both = [output.stdout.as_slice(), &output.stderr].concat();
    String::from_utf8_lossy(&both).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_report_node_health() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    for question in ["live", "ready"] {
        let answer = cluster.beside(1, &["probe", question]).await?;
        assert!(answer.status.success(), "{}", said(&answer));
    }
    // A node without a quorum is live but not ready.
    cluster.kill9(2).await?;
    cluster.kill9(3).await?;
    let answer = cluster.beside(1, &["probe", "live"]).await?;
    assert!(answer.status.success(), "{}", said(&answer));
    let is_not_ready = async || -> Result<bool> {
        let answer = cluster.beside(1, &["probe", "ready"]).await?;
        Ok(!answer.status.success() && said(&answer).contains("503"))
    };
    let noticed = async {
        while !is_not_ready().await? {}
        anyhow::Ok(())
    };
    tokio::time::timeout(NOTICED_WITHIN, noticed).await??;
    cluster.kill9(1).await?;
    let answer = cluster.beside(1, &["probe", "live"]).await?;
    assert!(!answer.status.success());
    assert!(
        said(&answer).contains("does not answer"),
        "{}",
        said(&answer)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pre_stop_hook_drains_node() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let drained = cluster.beside(2, &["drain"]).await?;
    assert!(drained.status.success(), "{}", said(&drained));
    let state = async |cluster: &Cluster, id: u64| -> Result<NodeState> {
        Ok(cluster.node_status(id).await?.state())
    };
    assert_eq!(state(&cluster, 2).await?, NodeState::Draining);
    let led = cluster.shards().await?;
    assert!(led.iter().all(|shard| shard.leader_node_id != 2), "{led:?}");

    // With node 2 down, stopping node 3 would break the quorum.
    cluster.kill9(2).await?;
    let rejected = cluster.beside(3, &["drain", "--timeout", "2s"]).await?;
    assert!(!rejected.status.success(), "{}", said(&rejected));
    let why = said(&rejected);
    assert!(why.contains("restart the unreachable nodes first"), "{why}");
    assert_eq!(state(&cluster, 3).await?, NodeState::Active);

    // When a cluster is deleted, the other nodes do not return.
    let rejected = cluster.beside(3, &["drain", "--timeout", "10m"]).await?;
    let why = said(&rejected);
    assert!(why.contains("other nodes were down for"), "{why}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pre_stop_hook_returns_at_once_on_single_node() -> Result<()> {
    let options = ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let drained = cluster.beside(1, &["drain"]).await?;
    assert!(drained.status.success(), "{}", said(&drained));
    assert!(
        said(&drained).contains("a single node"),
        "{}",
        said(&drained)
    );
    Ok(())
}
