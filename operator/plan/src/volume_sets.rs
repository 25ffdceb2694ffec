//! Selects the volumes that the members use, and the cluster that they must form (decision 0059).
//!
//! A restore in place creates a second set of volumes beside that of the old cluster. The marks on
//! the claims decide between the sets, so the choice survives the loss of the status.
//!
//! For example, set 1 is marked with cluster A. A restore creates set 2, marked "replaces A". Once the
//! restored cluster B serves, set 2 is also marked with B. From then on, set 1 is no longer current.
//!
//! Invariant: the cluster's ID changes only to that of a set that is marked as its replacement.

use std::collections::{BTreeMap, BTreeSet};

/// The volumes of one cluster: the hash of the restore in place that has created them. It is empty
/// for the first volumes of an ImCluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeSet(pub String);

/// What the data claims of a set say about it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SetMarks {
    /// The cluster whose data the set has. A restore gets this mark only when its cluster serves.
    pub cluster: Option<String>,
    /// The cluster that the set was created to replace.
    pub replaces: Option<String>,
    /// The set has a claim that is not being deleted.
    pub has_claim: bool,
}

/// The result of [`select`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// The set that the members use.
    pub active: VolumeSet,
    /// ID of the cluster on the active set, if it is known.
    pub cluster: Option<String>,
    /// The spec confirms that a restore replaces that cluster, and the restore has not begun.
    pub awaits_restore: bool,
    /// The cluster that the active set replaces, until the restored one serves.
    pub replacing: Option<String>,
    /// Inactive sets of restores that have never served, such as a withdrawn one.
    pub abandoned: BTreeSet<VolumeSet>,
}

/// Selects one of the sets that have a claim or a Pod. `known` is the ID in the status. `restore` is
/// the restore in place of the spec: the ID of the cluster that it replaces, and its set.
pub fn select(
    sets: &BTreeMap<VolumeSet, SetMarks>,
    known: Option<&str>,
    restore: Option<(&str, &VolumeSet)>,
) -> Selection {
    // Without an ID in the status, nothing matches: not even a missing mark.
    let is_known = |id: &Option<String>| known.is_some() && id.as_deref() == known;

    // A set is current if it has served, fits the ID in the status, and no set that has served replaces it.
    let is_current = |marks: &SetMarks| {
        let mut served = sets.values().filter(|other| other.cluster.is_some());
        marks.cluster.is_some()
            && (known.is_none() || is_known(&marks.cluster) || is_known(&marks.replaces))
            && !served.any(|other| other.replaces == marks.cluster)
    };

    // An attempt is the set of a restore that has not served yet. Only the spec can select it.
    let is_attempt = |marks: &SetMarks| marks.cluster.is_none() && is_known(&marks.replaces);
    let candidates = sets.iter().filter(|(_, marks)| !is_attempt(marks));
    // Claims without marks are new, or have lost their annotations.
    // So a current set comes first, then one without a cluster mark, and a replaced or foreign one
    // last. `false` is less than `true`.
    let current = candidates.min_by_key(|(_, marks)| (!is_current(marks), marks.cluster.is_some()));

    // `current` is only the best candidate. Its mark overrides the status only if it passes
    // `is_current`.
    let marked = current.filter(|(_, marks)| is_current(marks));
    let marked = marked.and_then(|(_, marks)| marks.cluster.as_deref());
    let mut selection = Selection {
        active: current.map(|(set, _)| set.clone()).unwrap_or_default(),
        cluster: marked.or(known).map(str::to_owned),
        ..Selection::default()
    };

    // The spec's restore applies only to the cluster that it names. It has begun once its set has a claim.
    // Once the restored cluster has served, `marked` is its new ID, so the same spec restores
    // nothing again.
    if let Some((_, set)) = restore.filter(|(id, _)| Some(*id) == marked.or(known)) {
        if sets.get(set).is_some_and(|marks| marks.has_claim) {
            selection.active = set.clone();
            // The restored cluster gets a new ID, which is not known yet.
            selection.replacing = selection.cluster.take();
        } else {
            selection.awaits_restore = true;
        }
    }

    // The operator deletes abandoned sets. So name them only while a set surely has the cluster.
    if marked.is_some() {
        // A set without any mark may have lost its annotations, and have data.
        let attempts = sets
            .iter()
            .filter(|(_, marks)| marks.cluster.is_none() && marks.replaces.is_some());
        selection.abandoned = attempts.map(|(set, _)| set.clone()).collect();
        selection.abandoned.remove(&selection.active);
    }
    selection
}

impl Selection {
    /// Returns the ID of the members' cluster once it exists. `answered` is the ID that a member
    /// reports.
    /// A restored cluster counts only once its set is marked, because it can be withdrawn before.
    pub fn existing_cluster_id(&self, answered: Option<&str>) -> Option<String> {
        let id = self.cluster.as_deref().or(answered);
        id.filter(|_| self.replacing.is_none()).map(str::to_owned)
    }

    /// Whether a member that reports this ID belongs to a wrong cluster.
    /// During a restore, an answer of the replaced cluster is wrong, too.
    pub fn rejects(&self, answered: &str) -> bool {
        self.cluster.as_deref().is_some_and(|id| id != answered)
            || self.replacing.as_deref() == Some(answered)
    }
}
