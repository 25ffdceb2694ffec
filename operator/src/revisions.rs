//! Keeps the spec of each revision that a member has, and the verdict of the rollout, in the status
//! (decision 0148). Pure. The plan decides; this module reads its input and writes its results.
//!
//! A *revision* is the hash of the settings of a Pod, and a member's claim records only that hash. The specs
//! are in the status, because a user who may edit a claim must not decide what its Pod runs. The *stable*
//! revision is the last one that all members have run, and the *candidate* is that of the spec.

use std::collections::{BTreeMap, BTreeSet};

use carillon_crds::cluster::{RolloutStatus, RolloutVerdict};
use carillon_crds::{ImCluster, ImClusterSpec};
use carillon_operator_plan::{
    Candidate, DesiredState, EarlierRevision, Members, ObservedState, Revision, Revisions, Verdict,
    Volume, candidate, rolled_out,
};
use serde_json::json;

use crate::build::{Context, hash, pod};
use crate::cluster::ClusterReport;
use crate::observe::Kubernetes;
use crate::releases;
use crate::specs::parse;

/// Maximum number of specs in `status.rollout`. A member of yet another revision keeps it only while a
/// Pod has it.
const SPECS_MAX: usize = 3;

/// The fields of the status that this module writes.
pub struct RolloutRecord {
    pub rollout: RolloutStatus,
    pub rolled_out_revisions: Vec<String>,
    pub last_good_spec: Option<String>,
}

/// Returns the spec of a revision, with its image, if the status or a Pod has it.
pub fn spec_of(
    cluster: &ImCluster,
    kubernetes: &Kubernetes,
    revision: &Revision,
) -> Option<ImClusterSpec> {
    let of_pod = || {
        let (spec, image) = kubernetes.specs.get(revision)?;
        let image = Some(image.clone());
        Some(ImClusterSpec {
            image,
            ..parse(spec)?
        })
    };
    let Some(status) = &cluster.status else {
        return of_pod();
    };
    let is_stable = status.rolled_out_revisions.last() == Some(&revision.0);
    let good = status.last_good_spec.as_deref().filter(|_| is_stable);
    match &status.rollout {
        Some(rollout) => {
            let stored = rollout.revision_specs.get(&revision.0);
            let stored = stored.map(String::as_str).or(good);
            stored.and_then(parse).or_else(of_pod)
        }
        // An earlier operator has stored the spec of a canary as the last good one.
        None => of_pod().or_else(|| parse(good?)),
    }
}

/// Gives the plan what it needs to know about the revisions.
pub fn read(
    context: &Context<'_>,
    kubernetes: &Kubernetes,
    report: Option<&ClusterReport>,
    desired: &mut DesiredState,
) {
    let cluster = context.cluster;
    let status = cluster.status.as_ref();
    // The revisions of a cluster say nothing about the one that a restore in place has made of it.
    let known_id = status.and_then(|status| status.cluster_id.as_ref());
    let ids = known_id.zip(kubernetes.selection.cluster.as_ref());
    if ids.is_some_and(|(known, present)| known != present) {
        desired.rolled_out.clear();
    }
    let stable = desired.stable().cloned();

    let of_claims = kubernetes.claims.values().flat_map(|claim| &claim.revision);
    let used: BTreeSet<&Revision> = of_claims
        .chain(kubernetes.specs.keys())
        .chain(&stable)
        .collect();
    let specs = used
        .into_iter()
        .filter_map(|revision| Some((revision, spec_of(cluster, kubernetes, revision)?)));
    let specs: BTreeMap<&Revision, ImClusterSpec> = specs.collect();

    let stable_spec = stable.as_ref().and_then(|stable| specs.get(stable));
    let earlier = specs.iter().map(|(revision, spec)| {
        let has_warm = spec.storage.warm.is_some();
        ((*revision).clone(), EarlierRevision { has_warm })
    });
    let classes = [Volume::Data, Volume::Warm].map(|volume| pod::storage_class(cluster, volume));
    desired.revisions = Revisions {
        // Only the requests of the reconciler show these.
        rejected: BTreeSet::new(),
        candidate: status.and_then(|status| stored_candidate(status.rollout.as_ref()?)),
        volumes: hash(json!(classes).to_string().as_bytes()),
        earlier: earlier.collect(),
        stable_obstacle: stable_spec.and_then(|spec| obstacle(cluster, spec, report)),
    };
}

/// Returns why a member of a later revision could not run the stable spec.
fn obstacle(
    cluster: &ImCluster,
    stable: &ImClusterSpec,
    report: Option<&ClusterReport>,
) -> Option<String> {
    if stable.topology.node_pool != cluster.spec.topology.node_pool {
        return Some("it is for another node pool".to_owned());
    }
    let (status, image) = (cluster.status.as_ref()?, stable.image.as_ref()?);
    let cluster_version = report
        .map(|report| report.cluster_version)
        .or(status.cluster_version);
    releases::obstacle(&status.images, image, &stable.version, cluster_version)
}

fn stored_candidate(rollout: &RolloutStatus) -> Option<Candidate> {
    Some(Candidate {
        revision: Revision(rollout.candidate_revision.clone()?),
        volumes: rollout.candidate_volumes.clone().unwrap_or_default(),
        verdict: match rollout.verdict? {
            RolloutVerdict::Pending => Verdict::Pending,
            RolloutVerdict::Passed => Verdict::Passed,
            RolloutVerdict::Failed => Verdict::Failed(rollout.message.clone().unwrap_or_default()),
        },
    })
}

/// Returns the state of the rollout for the status.
pub fn record(
    context: &Context<'_>,
    (desired, observed): (&DesiredState, &ObservedState),
    kubernetes: &Kubernetes,
) -> RolloutRecord {
    let text_of = |revision: &Revision| {
        // The spec may differ in what restarts no Pod, such as a storage class. Before a restore in
        // place, it describes a cluster that has not started.
        let spec = if *revision == desired.revision && !observed.awaits_restore {
            ImClusterSpec {
                // Store what really runs: an upgrade may be blocked, and the default image may change.
                version: context.version.clone(),
                image: Some(context.image.clone()),
                ..context.cluster.spec.clone()
            }
        } else {
            spec_of(context.cluster, kubernetes, revision)?
        };
        Some(json!(spec).to_string())
    };
    let (rolled_out, candidate) = (rolled_out(desired, observed), candidate(desired, observed));
    let stable = rolled_out.last();

    // The candidate's spec is stored before a member gets it, because the spec may change again.
    let members = Members::of(desired, observed);
    let mut others = BTreeSet::from_iter(members.all.iter().filter_map(|one| one.revision()));
    others.remove(&desired.revision);
    let used = [&desired.revision].into_iter().chain(others);
    let specs = used
        .filter(|revision| Some(*revision) != stable)
        .filter_map(|revision| Some((revision.0.clone(), text_of(revision)?)));

    let mut rollout = RolloutStatus {
        stable_revision: stable.map(|stable| stable.0.clone()),
        revision_specs: specs.take(SPECS_MAX).collect(),
        ..RolloutStatus::default()
    };
    if let Some(candidate) = candidate {
        rollout.candidate_revision = Some(candidate.revision.0);
        rollout.candidate_volumes = Some(candidate.volumes);
        (rollout.verdict, rollout.message) = match candidate.verdict {
            Verdict::Pending => (Some(RolloutVerdict::Pending), None),
            Verdict::Passed => (Some(RolloutVerdict::Passed), None),
            Verdict::Failed(reason) => (Some(RolloutVerdict::Failed), Some(reason)),
        };
    }
    RolloutRecord {
        rollout,
        last_good_spec: stable.and_then(text_of),
        rolled_out_revisions: rolled_out.iter().map(|one| one.0.clone()).collect(),
    }
}
