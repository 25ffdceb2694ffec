//! Caches data of an ImCluster between two reconciliations, to save requests.
//!
//! The reconciler hashes the names of the objects that it wants, and neither reads the CA nor prunes
//! while that hash is current. [`CheckedObjects`] saves the requests for single objects. A watch sets `dirty` when another party changes one of them. The *preflight* checks
//! that Pods of a *revision*, a hash of the Pod's settings, can start.
//!
//! The cache holds no essential state. After a loss, the operator reads and applies everything once
//! more.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use carillon_crds::cluster::CertificateStatus;
use carillon_operator_plan::Revision;
use k8s_openapi::jiff::Timestamp;
use rand::RngExt as _;

use crate::build::kinds::Kind;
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
/// Maximum number of existing objects that one reconciliation checks. The next one continues.
pub(crate) const CHECKS_MAX: usize = 64;

/// An object that was as the spec wants it.
pub struct CheckedObject {
    /// The hash of what the object must contain.
    pub wanted: String,
    /// Its version in the watch; `None` for a kind without a watch.
    pub version: Option<String>,
    /// The expiry of its certificate, if it has one.
    pub until_s: Option<i64>,
}

/// The objects that need no request, so that the requests follow what has changed.
#[derive(Default)]
pub struct CheckedObjects {
    objects: BTreeMap<(Kind, String), (CheckedObject, Instant)>,
    /// The number of checks in this reconciliation.
    checks: usize,
    /// This reconciliation has left objects to the next one.
    pub is_unfinished: bool,
}

impl CheckedObjects {
    /// Starts the checks of a reconciliation.
    pub fn begin(&mut self) {
        (self.checks, self.is_unfinished) = (0, false);
    }

    /// Drops the objects that have another version by now, or whose check is hours old.
    pub fn expire(&mut self, version: impl Fn(Kind, &str) -> Option<String>) {
        self.objects.retain(|(kind, name), (object, when)| {
            object.version == version(*kind, name) && when.elapsed() < APPLY_AGAIN_AFTER.start
        });
    }

    /// Drops the objects that are no longer wanted, so that they are created if they are again.
    pub fn retain(&mut self, is_wanted: impl Fn(Kind, &str) -> bool) {
        self.objects
            .retain(|(kind, name), _| is_wanted(*kind, name));
    }

    /// Returns the object if it was checked for this content.
    pub fn get(&self, kind: Kind, name: &str, wanted: &str) -> Option<&CheckedObject> {
        let (object, _) = self.objects.get(&(kind, name.to_owned()))?;
        (object.wanted == wanted).then_some(object)
    }

    /// Whether an object must wait for the next reconciliation. A missing one never does, because a
    /// new Pod may need it.
    pub fn defers(&mut self, exists: bool) -> bool {
        let defers = exists && self.checks >= CHECKS_MAX;
        self.is_unfinished |= defers;
        defers
    }

    /// Records a successful check. Failures do not count, so that they block no other object.
    pub fn insert(&mut self, kind: Kind, name: String, object: CheckedObject) {
        self.checks += 1;
        self.objects.insert((kind, name), (object, Instant::now()));
    }
}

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
    pub objects: CheckedObjects,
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
    /// The revisions whose last Pod the API server has rejected.
    pub rejected_revisions: BTreeSet<Revision>,
    /// The earliest point in time of the log archive.
    pub archived_since: Option<Timestamp>,
    /// Postpones a move for a better spread over zones that has found no place.
    pub repair: RepairTimer,
    /// The operator's own certificate for the admin API.
    pub credentials: Option<Credentials>,
    /// The host of the member whose view the operator believed last. It asks that one first.
    pub believed: Option<String>,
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
            !self.objects.is_unfinished && applied.hash == hash && applied.when.elapsed() < after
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
        if self.objects.is_unfinished {
            return Duration::ZERO;
        }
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

    /// Checks one Service for each body as a reconciliation does. Returns the number of requests.
    fn requests(checked: &mut CheckedObjects, bodies: &[&str]) -> usize {
        let (kind, mut requests) = (crate::build::kinds::SERVICE, 0);
        checked.begin();
        for (number, body) in bodies.iter().enumerate() {
            let name = number.to_string();
            if checked.get(kind, &name, body).is_none() && !checked.defers(true) {
                let object = CheckedObject {
                    wanted: (*body).to_owned(),
                    version: Some("1".to_owned()),
                    until_s: None,
                };
                checked.insert(kind, name, object);
                requests += 1;
            }
        }
        requests
    }

    #[test]
    fn requests_are_bounded_and_follow_what_has_changed() {
        let (mut checked, mut bodies) = (CheckedObjects::default(), ["old"; 100]);
        assert_eq!(requests(&mut checked, &bodies), CHECKS_MAX);
        assert!(checked.is_unfinished && !checked.defers(false));
        assert_eq!(requests(&mut checked, &bodies), 100 - CHECKS_MAX);
        assert!(!checked.is_unfinished);
        bodies[7] = "new";
        assert_eq!(requests(&mut checked, &bodies), 1);
        checked.expire(|_, name| (name != "9").then(|| "1".to_owned()));
        assert_eq!(requests(&mut checked, &bodies), 1, "one was deleted");
        assert_eq!(requests(&mut checked, &bodies), 0);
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
