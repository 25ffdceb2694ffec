//! Caches data of an ImCluster between two reconciliations, to save requests.
//!
//! The reconciler hashes the objects that it wants, and skips their requests while the hash is
//! current. A watch sets `dirty` when another party changes one of them. The *preflight* checks
//! that Pods of a *revision*, a hash of the Pod's settings, can start.
//!
//! The cache holds no essential state. After a loss, the operator reads and applies everything once
//! more.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use carillon_crds::cluster::CertificateStatus;
use carillon_operator_plan::Revision;
use k8s_openapi::jiff::Timestamp;
use rand::Rng as _;

use crate::cluster::Credentials;
use crate::placement::RepairTimer;
use crate::references::Findings;

/// Time after which all objects are applied again. It is random, to spread the load. Watches
/// report most external changes at once, and certificates are due a month before they expire, so
/// hours are enough.
const APPLY_AGAIN_AFTER: Range<Duration> =
    Duration::from_secs(5 * 3_600)..Duration::from_secs(7 * 3_600);
/// Time after which the operator reads again what no watch reports: the range of the log
/// archive, and the join token, which an administrator of the cluster can rotate.
const CHECK_AGAIN_AFTER: Duration = Duration::from_secs(300);
/// Minimum time between two repairs of external changes. It prevents a conflict with another
/// controller from overloading the API server.
const RESTORE_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// Time after which a preflight that passed runs again, while there is work to do.
const PREFLIGHT_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// The hash of the applied objects, and how long it is valid.
struct AppliedHash {
    hash: String,
    when: Instant,
    again_after: Duration,
}

/// A CA rotation in progress.
pub struct PendingRotation {
    /// Why the rotation waits, human-readable.
    pub blocker: String,
    pub retry_at: Instant,
}

/// Cached data of one ImCluster.
#[derive(Default)]
pub(crate) struct ApplyCache {
    applied: Option<AppliedHash>,
    /// When the data that no watch reports was last read.
    pub checked_at: Option<Instant>,
    /// The findings about the objects that the spec refers to. `None` until they are read.
    pub references: Option<Findings>,
    /// Whether a provided CA may have changed since the certificates were last updated.
    pub is_ca_stale: bool,
    /// The join token that is in the Secret for new members.
    pub join_token: Option<String>,
    /// Whether an object was changed or deleted externally since it was applied.
    pub dirty: bool,
    /// UID of an ImCluster whose namespace is being deleted.
    /// The reconciler skips it. The UID tells it from a later ImCluster of the same name.
    pub in_terminating_namespace: Option<String>,
    /// UID and generation of the ImCluster for which all owner references were set.
    /// Secrets have no cache, so this limits their reads to one for each generation of the spec.
    pub owners_match: Option<(String, i64)>,
    /// Hashes of the versions of claims whose labels and annotations were compared with the spec.
    pub checked_claims: BTreeSet<String>,
    /// The revision that last passed the preflight, and when.
    pub preflight_passed: Option<(Revision, Instant)>,
    /// The revision whose preflight Pod the API server has rejected.
    /// Its rollout continues without that Pod, unless a restore in place needs the check.
    pub preflight_pod_rejected: Option<Revision>,
    /// The earliest point in time of the log archive.
    pub archived_since: Option<Timestamp>,
    /// Postpones a move for a better spread over zones that has found no place.
    pub repair: RepairTimer,
    /// The operator's own certificate for the admin API.
    pub credentials: Option<Credentials>,
    pub certificates: Option<CertificateStatus>,
    pub rotation: Option<PendingRotation>,
}

impl ApplyCache {
    /// Whether the applied objects are still up to date.
    /// After an external change they count as current until `RESTORE_AGAIN_AFTER` has passed.
    pub fn is_current(&self, hash: &str) -> bool {
        self.applied.as_ref().is_some_and(|applied| {
            let after = if self.dirty {
                RESTORE_AGAIN_AFTER
            } else {
                applied.again_after
            };
            applied.hash == hash && applied.when.elapsed() < after
        })
    }

    /// Whether the data that no watch reports was read recently.
    pub fn checked_recently(&self) -> bool {
        let checked_at = self.checked_at;
        checked_at.is_some_and(|when| when.elapsed() < CHECK_AGAIN_AFTER)
    }

    /// Whether this revision passed the preflight recently.
    pub fn has_passed_preflight(&self, revision: &Revision) -> bool {
        let passed = self.preflight_passed.as_ref();
        passed.is_some_and(|(one, when)| one == revision && when.elapsed() < PREFLIGHT_AGAIN_AFTER)
    }

    /// Records that all objects match the spec with this hash.
    pub fn applied(&mut self, hash: String) {
        self.applied = Some(AppliedHash {
            hash,
            when: Instant::now(),
            again_after: rand::rng().random_range(APPLY_AGAIN_AFTER),
        });
        self.dirty = false;
    }

    /// Shortens `after` if a cached value expires earlier.
    /// `after` is the time until the next reconciliation.
    pub fn again_after(&self, after: Duration) -> Duration {
        let mut after = after;
        if let Some(applied) = self.applied.as_ref().filter(|_| self.dirty) {
            after = after.min(RESTORE_AGAIN_AFTER.saturating_sub(applied.when.elapsed()));
        }
        if let Some(rotation) = &self.rotation {
            let left = rotation.retry_at.saturating_duration_since(Instant::now());
            after = after.min(left);
        }
        after
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applied_objects_are_checked_after_hours_or_external_changes() {
        let mut cache = ApplyCache::default();
        assert!(!cache.is_current("one"));
        cache.applied("one".to_owned());
        assert!(cache.is_current("one"));
        assert!(!cache.is_current("another"));
        let minute = Duration::from_secs(60);
        assert_eq!(cache.again_after(minute), minute);
        let back = |cache: &mut ApplyCache, by: Duration| {
            if let Some(applied) = &mut cache.applied {
                applied.when -= by;
            }
        };
        back(&mut cache, Duration::from_secs(3_600));
        assert!(cache.is_current("one"));
        cache.dirty = true;
        assert!(!cache.is_current("one"));
        cache.applied("one".to_owned());
        assert!(!cache.dirty);
        back(&mut cache, APPLY_AGAIN_AFTER.end);
        assert!(!cache.is_current("one"));
    }

    #[test]
    fn unwatched_data_is_read_again_every_few_minutes() {
        let mut cache = ApplyCache::default();
        assert!(!cache.checked_recently());
        let now = Instant::now();
        cache.checked_at = Some(now);
        assert!(cache.checked_recently());
        cache.checked_at = now.checked_sub(CHECK_AGAIN_AFTER);
        assert!(cache.checked_at.is_some() && !cache.checked_recently());
    }
}
