//! Holds back restarts that only a change of the operator causes (decision 0148).
//!
//! Otherwise an upgrade of the operator would restart all clusters at once. The reconciler leaves
//! such Pods running until [`Rollouts::admit`] gives their cluster a turn.
//!
//! A Pod's *revision* is a hash of its settings, and an annotation has the spec that it was built from. For
//! an outdated Pod, the operator builds a revision from that old spec again. If the result is the desired
//! revision, the user has changed nothing that matters. The difference then comes from a new release of
//! the operator, or from another default, such as the image repository.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use carillon_crds::ImCluster;
use carillon_crds::cluster::MaintenanceWindow;
use carillon_crds::schedule::Schedule;
use carillon_operator_plan::Revision;
use k8s_openapi::jiff::Timestamp;

use crate::build::{Context, config, pod};
use crate::observe::Kubernetes;
use crate::queue::Key;
use crate::resolve::NodeImages;

/// Returns the revisions of Pods that differ from `desired` only because the operator has changed.
pub fn operator_changes(
    context: &Context<'_>,
    images: &NodeImages,
    kubernetes: &Kubernetes,
    desired: &Revision,
) -> BTreeSet<Revision> {
    // A spec that cannot be built gives `None`, so its Pods are outdated as usual.
    let rebuilt = |spec: &str| {
        let cluster = ImCluster {
            spec: serde_json::from_str(spec).ok()?,
            metadata: context.cluster.metadata.clone(),
            status: None,
        };
        let context = Context {
            cluster: &cluster,
            // The revisions match only with the same image, and so with the same release.
            version: context.version.clone(),
            image: images.of(&cluster.spec),
            ..*context
        };
        Some(pod::revision(&context, &config::files(&context).ok()?))
    };
    // Each revision comes with its spec and its image. The old image is ignored on purpose, so that
    // a new default image counts as a change of the operator.
    let others = kubernetes.specs.iter();
    let others = others.filter(|(revision, _)| *revision != desired);
    let same = others.filter(|(_, (spec, _))| rebuilt(spec).as_ref() == Some(desired));
    same.map(|(revision, _)| revision.clone()).collect()
}

/// Whether the window's last start was less than its duration ago. An invalid window never opens.
fn is_open(window: &MaintenanceWindow, now: Timestamp) -> bool {
    let schedule = Schedule::parse(&window.schedule, window.time_zone.as_deref());
    let opened = schedule.ok().and_then(|schedule| schedule.last(now));
    opened.is_some_and(|opened| {
        now.duration_since(opened).unsigned_abs() < Duration::from(window.duration)
    })
}

/// The clusters that roll out a change of the operator now. The set is only in memory. An operator
/// that becomes the leader starts without any, so a rollout may pause between two members.
pub struct Rollouts {
    running: Mutex<BTreeSet<Key>>,
    running_max: usize,
}

impl Rollouts {
    pub fn new(running_max: usize) -> Rollouts {
        Rollouts {
            running: Mutex::default(),
            running_max,
        }
    }

    fn running(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.running.lock().unwrap_or_else(|held| held.into_inner())
    }

    /// Starts or continues the rollout of a cluster.
    ///
    /// # Errors
    /// What the rollout waits for, human-readable.
    pub fn admit(
        &self,
        key: &Key,
        window: Option<&MaintenanceWindow>,
        now: Timestamp,
    ) -> Result<(), &'static str> {
        let mut running = self.running();
        // The cluster's own turn must not count against the limit. A closed window ends that turn.
        running.remove(key);
        match window {
            None => Err(
                "with the next rollout; run `kubectl carillon restart`, or set \
                         spec.updateStrategy.maintenanceWindow",
            ),
            Some(window) if !is_open(window, now) => Err("in the next maintenance window"),
            Some(_) if running.len() >= self.running_max => {
                Err("when the rollouts of other clusters have ended")
            }
            Some(_) => {
                running.insert(key.clone());
                Ok(())
            }
        }
    }

    /// Whether the rollout of a cluster has started, and not ended.
    /// An unreachable cluster may continue its rollout, but must not start one.
    pub fn has_turn(&self, key: &Key) -> bool {
        self.running().contains(key)
    }

    /// Frees the turn of a cluster whose rollout is complete, paused, or has failed its preflight.
    /// A rollout that has broken its cluster keeps the turn, because it may break others, too.
    pub fn end(&self, key: &Key) {
        self.running().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_clusters_roll_at_a_time_and_only_in_their_window() {
        let window = serde_json::json!({"schedule": "0 2 * * *", "duration": "1h"});
        let window: MaintenanceWindow = serde_json::from_value(window).expect("valid");
        let rollouts = Rollouts::new(1);
        let key = |name: &str| ("prod".to_owned(), name.to_owned());
        let admits = |name, window, time| {
            let now = format!("2027-01-05T{time}:00Z").parse().expect("a time");
            rollouts.admit(&key(name), window, now).is_ok()
        };
        assert!(!admits("a", None, "02:10"));
        assert!(!admits("a", Some(&window), "01:59"));
        assert!(admits("a", Some(&window), "02:00"));
        assert!(!admits("b", Some(&window), "02:10"));
        assert!(admits("a", Some(&window), "02:10"));
        rollouts.end(&key("a"));
        assert!(admits("b", Some(&window), "02:20"));
        assert!(!admits("b", Some(&window), "03:00"));
    }
}
