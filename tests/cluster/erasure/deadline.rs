//! The application backend erases a user. The data leaves all answers at once, and all files by the
//! deadline, although nodes restart more often than a pass can finish.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::admin::{PassKind, ProblemKind};
use carillon_proto::v1::{self, ErasureState};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, RESTART_LIMIT, require_simulation};
use tokio::time::sleep;

use super::{BO_SAID, CY_SAID, MarkedCluster, is_in, markers};
use crate::backup::{address, delete, try_backup};
use crate::tiers::{self, OFFLOAD_LIMIT, admin, api};

/// The time for which all nodes run between two restarts.
const DAY: Duration = Duration::from_secs(4);
const DAYS_MAX: u64 = 60;
/// A pass reads one step of 16 KiB each second, so the scrubs need several days.
const SLOW_PASSES: &str = "[store]\nscrub_interval = \"10s\"\nscrub_bytes_per_s = 16384\n";

fn backend(cluster: &Cluster) -> Result<BackendClient> {
    Ok(BackendClient::new(
        &cluster.client_addresses(),
        Credentials::default(),
    )?)
}

/// Erases Cy, and waits until no answer has the data.
async fn erase(cluster: &Cluster) -> Result<v1::Erasure> {
    let user_id = "cy".to_owned();
    let requested = backend(cluster)?
        .call(v1::EraseUserRequest { user_id })
        .await?;
    wait_for(cluster, ErasureState::Hidden).await?;
    requested.erasure.context("no erasure")
}

async fn erasure(cluster: &Cluster) -> Result<v1::Erasure> {
    let user_id = "cy".to_owned();
    let response = backend(cluster)?
        .call(v1::GetErasureRequest { user_id })
        .await?;
    response.erasure.context("no erasure")
}

async fn wait_for(cluster: &Cluster, state: ErasureState) -> Result<()> {
    eventually(OFFLOAD_LIMIT, async || {
        let erasure = erasure(cluster).await?;
        ensure!(erasure.state() == state, "{erasure:?}");
        Ok(())
    })
    .await
}

/// What the statuses have shown of the passes.
#[derive(Default)]
struct SeenPasses {
    /// The days on which each pass has run, by its kind, its node or 0, and its beginning.
    days: BTreeMap<(PassKind, u64, i64), u64>,
    /// The kinds that have finished, each with its node or 0.
    finished: BTreeSet<(PassKind, u64)>,
    /// Those whose finished pass has run for several days.
    outlasted: BTreeSet<(PassKind, u64)>,
}

impl SeenPasses {
    async fn look(&mut self, cluster: &Cluster) -> Result<()> {
        for node in admin(cluster)?.list_nodes().await? {
            for pass in node.passes {
                let (kind, place) = (
                    pass.kind(),
                    if pass.cluster_wide { 0 } else { node.node_id },
                );
                if pass.started_at_ms > 0 {
                    *self
                        .days
                        .entry((kind, place, pass.started_at_ms))
                        .or_default() += 1;
                }
                if pass.finished_at_ms > 0 {
                    self.finished.insert((kind, place));
                    let mut earlier = self
                        .days
                        .range((kind, place, 0)..(kind, place, pass.finished_at_ms));
                    if earlier.any(|(_, days)| *days >= 3) {
                        self.outlasted.insert((kind, place));
                    }
                }
            }
        }
        Ok(())
    }

    fn has_all(&self) -> bool {
        use PassKind::*;
        let of_nodes = |kind| (1..=3).map(move |node| (kind, node));
        let long = [(CompareReplicas, 0)];
        let short =
            [ListSegments, ScrubSegments, CollectSegments, FinishErasures].map(|kind| (kind, 0));
        (of_nodes(Scrub).chain(long)).all(|pass| self.outlasted.contains(&pass))
            && (of_nodes(RewriteFiles).chain(short)).all(|pass| self.finished.contains(&pass))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_and_erasures_finish_although_a_node_restarts_every_day() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut marked =
        MarkedCluster::start(&format!("{SLOW_PASSES}erasure_deadline = \"120s\"\n")).await?;
    let (cluster, store) = (&mut marked.cluster, tempfile::tempdir()?);
    let earlier = try_backup(&admin(cluster)?, &address(&store), "earlier").await?;
    let compressed =
        markers::check_disks_before(cluster, &admin(cluster)?, marked.media.path()).await?;

    let requested = erase(cluster).await?;
    markers::check_calls(cluster, false).await?;
    ensure!(
        compressed.iter().any(|file| file.exists()),
        "the erasure has rewritten all files"
    );

    let mut seen = SeenPasses::default();
    for day in 0.. {
        sleep(DAY).await;
        seen.look(cluster).await?;
        if seen.has_all() {
            break;
        }
        ensure!(
            day < DAYS_MAX,
            "only {:?} have finished: {:?}",
            seen.finished,
            seen.days
        );
        if day == 1 {
            cluster.split(2).await?;
            cluster.wait_split(3, OFFLOAD_LIMIT).await?;
        }
        // Every third restart is that of the meta group's leader, at least.
        let node = 1 + day % 3;
        cluster.stop_gracefully(node).await?;
        cluster.restart(node).await?;
        cluster.wait_all_leaders(RESTART_LIMIT).await?;
    }

    let finished = erasure(cluster).await?;
    let is_in_time = (1..=requested.deadline_ms).contains(&finished.finished_at_ms);
    ensure!(
        finished.state() == ErasureState::Finished && is_in_time,
        "{finished:?}"
    );
    markers::check_disks_after(cluster, marked.media.path(), &compressed)?;
    ensure!(
        !is_in(marked.cold.path(), CY_SAID)?,
        "a segment has the erased message"
    );
    try_backup(&admin(cluster)?, &address(&store), "later").await?;
    delete(&admin(cluster)?, &store, &earlier).await?;
    ensure!(is_in(store.path(), BO_SAID)?, "the backup has no messages");
    ensure!(
        !is_in(store.path(), CY_SAID)?,
        "the backup has the erased message"
    );
    tiers::check(&api(cluster, "bo")?, &[]).await?;
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_waits_for_a_node_that_is_down_and_is_overdue_meanwhile() -> Result<()> {
    let mut marked = MarkedCluster::start("[store]\nerasure_deadline = \"10s\"\n").await?;
    let cluster = &mut marked.cluster;
    let compressed =
        markers::check_disks_before(cluster, &admin(cluster)?, marked.media.path()).await?;
    cluster.kill9(3).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await?;
    erase(cluster).await?;

    cluster
        .wait_problem(|problem| problem.kind() == ProblemKind::ErasureOverdue)
        .await?;
    eventually(OFFLOAD_LIMIT, async || {
        let nodes = admin(cluster)?.list_nodes().await?;
        let mut passes = nodes.iter().flat_map(|node| &node.passes);
        ensure!(passes.any(|pass| pass.error.contains("node 3 does not answer")));
        Ok(())
    })
    .await?;
    ensure!(erasure(cluster).await?.state() == ErasureState::Hidden);

    cluster.restart(3).await?;
    wait_for(cluster, ErasureState::Finished).await?;
    markers::check_disks_after(cluster, marked.media.path(), &compressed)?;
    ensure!(
        !is_in(marked.cold.path(), CY_SAID)?,
        "a segment has the erased message"
    );
    cluster.wait_no_problems().await
}
