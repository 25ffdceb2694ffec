//! A segment of the cold tier that is lost for one round of a soak run.
//!
//! The segment has no messages of the loads, because a standby lacks a segment that is lost before
//! the log archive has it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::Range;
use carillon_proto::admin::{Problem, ProblemKind};
use carillon_tests::bucket::Bucket;
use carillon_tests::eventually;
use carillon_tests::harness::Cluster;
use tokio::time::sleep;

use super::{BACKUPS, SETTLE_LIMIT, count};
use crate::backup::try_backup;
use crate::damage::Damage;
use crate::tiers::{
    OFFLOAD_LIMIT, admin, all_pages, api, cold_messages, is_unavailable, small_group,
};

/// The name of this fault in the counts.
pub const NAME: &str = "LostSegment";
const GROUP: &str = "victim";
/// A node notices a repaired file by its date, which has whole seconds.
const DATE_RESOLUTION: Duration = Duration::from_secs(1);

/// The intact files, by name. The group's messages may be in more than one.
pub struct LostSegment(BTreeMap<String, Vec<u8>>);

impl LostSegment {
    /// Offloads a new group, and deletes or zeroes all segments. The cluster must have no others.
    pub async fn inject(cluster: &Cluster, bucket: &Bucket, damage: Damage) -> Result<Self> {
        println!("a segment is {damage:?}");
        small_group(cluster, GROUP).await?;
        let admin = admin(cluster)?;
        eventually(OFFLOAD_LIMIT, async || {
            ensure!(cold_messages(&admin).await? > 0, "nothing is offloaded");
            Ok(())
        })
        .await?;
        let files = bucket.take("cold/segments/");
        if let Damage::Zeroed = damage {
            for (name, bytes) in &files {
                bucket.put(name, vec![0; bytes.len()]);
            }
        }
        Ok(Self(files))
    }

    /// Checks that a backup and a problem name the segment. Puts it back, which ends the problem.
    pub async fn check_and_heal(self, cluster: &Cluster, bucket: &Bucket) -> Result<()> {
        let admin = admin(cluster)?;
        // A backup of the round may still run.
        let backup = async || anyhow::Ok(try_backup(&admin, BACKUPS, "").await?);
        let lost = eventually(SETTLE_LIMIT, backup).await?.lost_segments;
        let name = lost.first().context("the backup names no lost segment")?;
        let is_loss = |problem: &Problem| problem.kind() == ProblemKind::SegmentLost;
        cluster
            .wait_problem(|problem| is_loss(problem) && problem.message.contains(name.as_str()))
            .await?;
        sleep(DATE_RESOLUTION).await;
        for (name, bytes) in self.0 {
            bucket.put(&name, bytes);
        }
        // A node whose last review was slowed by a fault waits up to 35 s for the next one.
        eventually(SETTLE_LIMIT, async || {
            let problems = cluster.problems().await?;
            ensure!(!problems.iter().any(is_loss), "{problems:#?}");
            Ok(())
        })
        .await?;
        let all = all_pages(&api(cluster, "bo")?, GROUP, Range::after(0)).await?;
        ensure!(!all.iter().any(is_unavailable), "{all:?}");
        count(NAME, 1);
        Ok(())
    }
}
