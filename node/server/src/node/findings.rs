//! Keeps the findings and the progress of passes across restarts. A *pass* is background work that reads
//! all stored data.
//!
//! A *finding* is damage of this node's data, replicas of a shard with different checksums, or a
//! lost *segment*: a file with old messages in an object store. Without this file, a restart would
//! hide a finding until the next pass. A node that restarts often would also never finish a pass,
//! or the wait before it deletes an unreferenced segment.
//!
//! Owner of the state: the directory `scrub/` of the data directory, which a rebuild empties.
//! Invariant: a lost file does no harm: the passes then begin again.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use carillon_clock::grid;
use carillon_codec::{Decode, Encode, Record};
use carillon_control::map::{PassKind, PassProgress};
use carillon_core::TimestampMs;
use carillon_core::ids::ShardId;
use carillon_core::tiers::SegmentId;
use carillon_process::damage::Damage;
use carillon_process::task;
use carillon_proto::admin::ReplicaChecksum;
use tokio::time::sleep;

use crate::node::Node;

const DIRECTORY: &str = "scrub";
const FILE_NAME: &str = "findings";
/// Interval at which changes are written.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
struct Findings {
    /// The description of damage in this node's own log or state.
    damage: Option<String>,
    /// The node id and the checksum of each replica, for the shards whose replicas differ.
    checksums: BTreeMap<ShardId, Vec<(u64, String)>>,
    lost_segments: Vec<SegmentId>,
    /// Release 0.4 had another form of the progress, and no unreferenced segments. Its file does not
    /// decode, so the passes begin again once.
    passes: BTreeMap<PassKind, PassProgress>,
    unreferenced_segments: BTreeMap<SegmentId, TimestampMs>,
}

impl Record for Findings {
    const NAME: &'static str = "scrub findings";
}

impl Findings {
    /// Returns no findings if the file is missing or damaged.
    fn load(data_dir: &Path) -> Self {
        let read = match fs::read(data_dir.join(DIRECTORY).join(FILE_NAME)) {
            Ok(bytes) => Self::decode_slice(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.to_string()),
        };
        read.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the findings of the scrub, which is normal after an upgrade from 0.4; it starts again");
            Self::default()
        })
    }

    /// Replaces the file atomically, so a crash leaves the old or the new content.
    fn save(&self, data_dir: &Path) -> io::Result<()> {
        let directory = data_dir.join(DIRECTORY);
        carillon_log::directory::create(&directory)?;
        let path = directory.join(FILE_NAME);
        let new = path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(&self.encoded())?;
        file.sync_all()?;
        fs::rename(new, path)?;
        carillon_log::directory::sync(&directory)
    }
}

impl Node {
    /// Continues with the findings and the progress from before this start.
    pub(super) fn load_findings(&self) {
        let (findings, state) = (Findings::load(&self.config.data_dir), &self.problems);
        if let Some(damage) = findings.damage {
            self.scrub_metrics.found_damage();
            *state.damage.lock() = Some(Damage(damage));
        }
        for (shard, all) in findings.checksums {
            let all = all.into_iter().map(|(node_id, checksum)| ReplicaChecksum {
                node_id,
                checksum,
                ..Default::default()
            });
            state.checksums.lock().insert(shard, all.collect());
        }
        if let Some(cold) = &self.services.cold {
            cold.remember_lost(findings.lost_segments);
        }
        state.unreferenced_segments.lock().since = findings.unreferenced_segments;
        self.passes.restore(findings.passes);
    }

    /// Writes the findings and the progress after each change. Runs until the node stops.
    pub(super) async fn save_findings(self: Arc<Self>) {
        let mut saved = Findings::default();
        loop {
            grid::sleep(SAVE_INTERVAL).await;
            let findings = self.findings();
            if findings == saved {
                continue;
            }
            let data = self.config.data_dir.clone();
            match task::run_blocking(move || findings.save(&data).map(|()| findings)).await {
                Ok(Ok(findings)) => saved = findings,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot save the findings of the scrub; will retry");
                    sleep(RETRY_DELAY).await;
                }
                // The runtime is stopping.
                Err(_) => return,
            }
        }
    }

    fn findings(&self) -> Findings {
        let (state, cold) = (&self.problems, self.services.cold.as_ref());
        // The progress is read first, so that it never passes a finding that is left out.
        let passes = self.passes.own();
        let damage = state.damage.lock().clone();
        let checksums = state.checksums.lock().clone();
        let checksums = checksums.into_iter().map(|(shard, all)| {
            let all = all
                .into_iter()
                .map(|replica| (replica.node_id, replica.checksum));
            (shard, Vec::from_iter(all))
        });
        Findings {
            damage: damage.map(|damage| damage.0),
            checksums: checksums.collect(),
            lost_segments: cold.map(|cold| cold.lost_segments()).unwrap_or_default(),
            passes,
            unreferenced_segments: state.unreferenced_segments.lock().since.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_are_read_back_unless_the_file_is_missing_or_short() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(Findings::load(data.path()), Findings::default());
        let mut progress = PassProgress::default();
        progress.advance(vec![1, 200], 3, TimestampMs(7));
        let findings = Findings {
            damage: Some("a block is corrupt".to_owned()),
            checksums: BTreeMap::from([(ShardId(1), vec![(3, "abc".to_owned())])]),
            lost_segments: vec![SegmentId(9)],
            passes: BTreeMap::from([(PassKind::Scrub, progress)]),
            unreferenced_segments: BTreeMap::from([(SegmentId(8), TimestampMs(6))]),
        };
        findings.save(data.path()).unwrap();
        assert_eq!(Findings::load(data.path()), findings);
        let (path, bytes) = (
            data.path().join(DIRECTORY).join(FILE_NAME),
            findings.encoded(),
        );
        for length in 0..bytes.len() {
            fs::write(&path, &bytes[..length]).unwrap();
            assert_eq!(Findings::load(data.path()), Findings::default());
        }
    }
}
