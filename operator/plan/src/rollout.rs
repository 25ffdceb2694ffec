//! Decides which revision each member has, and whether the spec's revision may reach further members
//! (decision 0148). The module `rolling_update` does the restarts.
//!
//! A *revision* is the hash of the settings of a Pod. The *stable* revision is the last one that all
//! members have run. If the spec has another one, that is the *candidate*. The first member that gets it
//! is the *canary*, and the *verdict* says how the candidate has done.
//!
//! For example, the canary crashes. The verdict is `Failed`, and the status keeps that. Another member is
//! evicted, and returns with the stable revision. So does the canary, because it cannot start.
//!
//! Invariants:
//! * A member's claim records its revision before its Pod is deleted for it. Each new Pod has that revision.
//! * A failed or paused candidate reaches no further member. A pending one reaches only the canary, unless
//!   members cannot run without it.
//! * A failed verdict ends only with another candidate, or when all members are ready with this one.
//! * A member returns to the stable revision only after the status has the failure, and only if that
//!   revision can read its data.

use crate::desired::{Candidate, DesiredState, Preflight, Verdict};
use crate::members::{Member, MemberDisposition, Members};
use crate::mismatches::contradiction;
use crate::observed::{NodeObservation, ObservedState, Pod, Revision};
use crate::steps::{BlockerKind, Plan, Step};

/// Number of revisions that the status keeps for rollbacks.
const ROLLED_OUT_MAX: usize = 4;

/// Minimum number of failed client requests at a member before its revision counts as failed.
/// Some requests always fail while shards change their leaders.
const FAILED_REQUESTS_MIN: u64 = 20;
/// Minimum percentage of failed client requests.
const FAILED_REQUESTS_PERCENT: u64 = 5;

/// Returns the last revisions that all members have run, oldest first, for the status. A return to
/// one of them is a rollback. A complete rollback drops the later ones, so they get a canary again.
pub fn rolled_out(desired: &DesiredState, observed: &ObservedState) -> Vec<Revision> {
    let mut all = desired.rolled_out.clone();
    let members = Members::of(desired, observed);
    let common = common_revision(desired, observed, &members);
    if let Some(common) = common.or_else(|| forgotten_stable(desired, observed, &members)) {
        match all.iter().position(|known| known == common) {
            Some(index) => all.truncate(index + 1),
            None => all.push(common.clone()),
        }
    }
    all.split_off(all.len().saturating_sub(ROLLED_OUT_MAX))
}

/// Returns the candidate with its verdict, for the status; `None` if the spec has the stable revision.
pub fn candidate(desired: &DesiredState, observed: &ObservedState) -> Option<Candidate> {
    let verdict = Rollout::of(desired, observed, &Members::of(desired, observed)).verdict?;
    Some(Candidate {
        revision: desired.revision.clone(),
        volumes: desired.revisions.volumes.clone(),
        verdict,
    })
}

/// The revision that each member has, and has been ready with.
fn common_revision<'a>(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'a>,
) -> Option<&'a Revision> {
    let ready = members.staying().find(|member| member.ready())?;
    let revision = &ready.pod?.revision;
    let has_run = |member: &Member<'_>| {
        member.revision() == Some(revision)
            && member.pod.is_none_or(|pod| pod.revision == *revision)
            && (member.ready() || member.has_been_ready())
    };
    // The only member of a cluster soaks, too, so that it can still return.
    let has_soaked = |member: &Member<'_>| member.ready_s(observed) >= Some(soak_s(desired));
    let is_new = desired.stable().is_some_and(|stable| stable != revision);
    if is_new && !members.staying().any(has_soaked) {
        return None;
    }

    // A canary must not become the stable revision because all others are lost. A restore in place can
    // be withdrawn, and the old cluster then needs its own stable revision.
    let is_complete =
        members.staying().count() >= desired.nodes as usize && observed.replacing.is_none();
    (is_complete && members.staying().all(has_run)).then_some(revision)
}

/// The stable revision of a cluster that has lost its status during a rollout: most members are still
/// ready with it. Without one, a canary that cannot start could not return, and would lose its volume.
fn forgotten_stable<'a>(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'a>,
) -> Option<&'a Revision> {
    if desired.stable().is_some() || observed.replacing.is_some() {
        return None;
    }
    let ready = members.staying().filter(|member| member.ready());
    let revisions: Vec<_> = ready.filter_map(|one| Some(&one.pod?.revision)).collect();
    let size = members.staying().count().max(desired.nodes as usize);
    // The revision of the spec must still prove itself on all members.
    revisions.iter().copied().find(|revision| {
        let count = revisions.iter().filter(|other| *other == revision).count();
        2 * count > size && !desired.matches(revision)
    })
}

/// How long the canary must be ready, in seconds.
fn soak_s(desired: &DesiredState) -> u64 {
    let min_ready_s = desired.update_strategy.min_ready_s;
    desired.soak_s().unwrap_or(0).max(min_ready_s)
}

/// The state of the rollout in one plan.
pub struct Rollout<'a> {
    desired: &'a DesiredState,
    observed: &'a ObservedState,
    members: &'a Members<'a>,
    /// `None` if there is no candidate.
    pub verdict: Option<Verdict>,
    /// The nodes report that the spec contradicts their data.
    contradiction: Option<String>,
}

impl<'a> Rollout<'a> {
    pub fn of(
        desired: &'a DesiredState,
        observed: &'a ObservedState,
        members: &'a Members<'a>,
    ) -> Rollout<'a> {
        let mut rollout = Rollout {
            desired,
            observed,
            members,
            verdict: None,
            contradiction: contradiction(desired, observed, members),
        };
        let stable = common_revision(desired, observed, members).or(desired.stable());
        // A change of the operator may wait for its maintenance window. It is a candidate from its first
        // member on, also while the window is closed.
        let has_begun =
            rollout.changed().next().is_some() || *desired.stored_verdict() != Verdict::Pending;
        let is_settled =
            |stable| stable == &desired.revision || (desired.matches(stable) && !has_begun);
        if !stable.is_some_and(is_settled) {
            rollout.verdict = Some(rollout.judge());
        }
        rollout
    }

    /// The members that have the revision of the spec, although their Pod may not have it yet.
    pub fn changed(&self) -> impl Iterator<Item = &'a Member<'a>> {
        let is_changed = |member: &&Member<'_>| {
            let revision = member.revision();
            revision.is_some_and(|revision| self.desired.is_change(revision))
        };
        self.members.staying().filter(is_changed)
    }

    /// Continues the verdict of the status with what the changed members show now.
    fn judge(&self) -> Verdict {
        let stored = self.desired.stored_verdict();
        if let Verdict::Failed(_) = stored {
            return stored.clone();
        }

        // The first revision of a cluster has no other one to protect, also if a restore creates it.
        let is_first = self.observed.existing_cluster_id.is_none()
            || (self.desired.stable().is_none()
                && self.changed().count() == self.members.staying().count());
        // A member that leaves counts, too: its revision may be why it is lost.
        let failure = self
            .members
            .all
            .iter()
            .find_map(|member| self.failure(member));
        if let Some(reason) = failure.filter(|_| !is_first) {
            return Verdict::Failed(reason);
        }

        // One good member proves the candidate, so later members do not soak again.
        let has_soaked = |member: &Member<'_>| {
            let ready_s = member.ready_s(self.observed);
            !member.outdated(self.desired)
                && member.is_serving()
                && ready_s >= Some(soak_s(self.desired))
        };
        if self.contradiction.is_none() && self.changed().any(has_soaked) {
            return Verdict::Passed;
        }
        stored.clone()
    }

    /// Returns how a member shows that the candidate does not work.
    pub fn failure(&self, member: &Member<'_>) -> Option<String> {
        let pod = member
            .pod
            .filter(|pod| self.desired.is_change(&pod.revision))?;
        let name = &member.name;
        if member.misses_deadline(self.desired, self.observed) {
            let trouble = pod.trouble.as_deref().unwrap_or("it is not ready");
            // The status continues the sentence.
            let trouble = trouble.trim_end_matches('.');
            return Some(format!(
                "{name} has not started within spec.updateStrategy.progressDeadline: {trouble}"
            ));
        }

        // Only a spec with a canary asks for the stricter checks, and a rollback never does.
        self.desired.soak_s()?;
        // Until the Pod is ready, the report may be about the process of the previous one.
        if member.ready() && member.node.is_some_and(fails_its_clients) {
            return Some(format!(
                "more than {FAILED_REQUESTS_PERCENT} % of the client requests to {name} fail"
            ));
        }
        let is_canary = *self.desired.stored_verdict() != Verdict::Passed;
        (is_canary && pod.all_restarts() > 0)
            .then(|| format!("a container of {name} has restarted"))
    }

    /// Whether the revision of the spec may reach any further member.
    pub fn may_spread(&self) -> bool {
        self.desired.preflight == Preflight::Passed
            && !self.desired.update_strategy.paused
            && !matches!(self.verdict, Some(Verdict::Failed(_)))
            && self.contradiction.is_none()
    }

    /// Whether broken members may get the revision of the spec without a canary. Without a quorum, a
    /// canary could not get ready alone.
    pub fn skips_canary(&self) -> bool {
        self.may_spread() && !self.observed.has_quorum()
    }

    pub fn is_pending(&self) -> bool {
        self.verdict == Some(Verdict::Pending)
    }

    /// Whether the member may get the revision of the spec now: as the canary, or after it.
    pub fn admits(&self, member: &Member<'_>) -> bool {
        // Of several members that were changed together, the first one continues.
        let is_canary = || {
            let first = self.changed().min_by_key(|one| one.outdated(self.desired));
            first.is_none_or(|first| first.name == member.name)
        };
        self.may_spread()
            && member.fits(self.desired, &self.desired.revision)
            && (!self.is_pending() || is_canary())
    }

    /// Returns why the members wait for the canary.
    pub fn canary_blocker(&self) -> Option<(BlockerKind, String)> {
        if let Some(reason) = &self.contradiction {
            return Some((BlockerKind::DataMismatch, reason.clone()));
        }
        match self.verdict.as_ref()? {
            Verdict::Passed => None,
            Verdict::Failed(reason) => Some((
                BlockerKind::CanaryFailed,
                format!(
                    "the rollout has stopped: {reason}. Correct the spec, or try again with \
                     'kubectl carillon restart {}'",
                    self.desired.cluster
                ),
            )),
            // Report the limit, not the elapsed time: a changing text would cause a write at each
            // reconciliation.
            Verdict::Pending => self.changed().next().map(|canary| {
                let (name, soak_s) = (&canary.name, soak_s(self.desired));
                let reason = format!("{name} must be ready for {soak_s} s before others change");
                (BlockerKind::Soaking, reason)
            }),
        }
    }

    /// The revision of a Pod that the member lacks, or of a new member if there is none.
    pub fn revision_of_new_pod(&self, member: Option<&Member<'a>>) -> &'a Revision {
        let (desired, observed) = (self.desired, self.observed);
        // An earlier spec could create an empty cluster in place of a restored one.
        if observed.existing_cluster_id.is_none() {
            return &desired.revision;
        }

        let fits = |revision: &&Revision| {
            desired.can_build(revision) && member.is_none_or(|one| one.fits(desired, revision))
        };
        let stable = desired.stable().filter(fits);
        let stable = stable.filter(|_| desired.revisions.stable_obstacle.is_none());
        let revision = match member.and_then(Member::revision).filter(fits) {
            Some(own) if member.is_some_and(|member| self.returns(member)) => stable.or(Some(own)),
            Some(own) => Some(own),
            None if self.admits_new_members() => None,
            // The status has no stable revision after it was lost.
            None => stable.or_else(|| {
                let ready = self.members.all.iter().filter(|member| member.ready());
                ready.filter_map(Member::revision).find(fits)
            }),
        };

        // A Pod that the API server rejects is like one that cannot start, so a corrected spec repairs it.
        let is_admitted =
            self.skips_canary() || member.map_or(self.may_spread(), |one| self.admits(one));
        let is_repaired =
            |revision: &Revision| is_admitted && desired.revisions.rejected.contains(revision);
        revision
            .filter(|revision| !is_repaired(revision))
            .unwrap_or(&desired.revision)
    }

    /// Whether new members start with the revision of the spec.
    fn admits_new_members(&self) -> bool {
        // The volumes of the stable revision would have to move again. So a successor is the canary.
        let moves = self.members.all.iter().any(Member::is_superseded);
        let is_everywhere = self.changed().count() == self.members.staying().count();
        self.may_spread() && (!self.is_pending() || moves || is_everywhere)
    }

    /// Whether a member that is not ready goes back to the stable revision now.
    pub fn returns(&self, member: &Member<'_>) -> bool {
        let (desired, observed) = (self.desired, self.observed);
        if !member.can_return(desired) {
            return false;
        }
        // A Pod that the API server rejects has no deadline, because it does not exist.
        let is_rejected = matches!(desired.preflight, Preflight::Failed(_));
        let has_failed = matches!(desired.stored_verdict(), Verdict::Failed(_));
        if member.pod.is_none() {
            return !member.has_been_ready() && (has_failed || is_rejected);
        }

        // The return removes the evidence, so the status must have the failure of the candidate first.
        let is_candidate = member.revision().is_some_and(|own| desired.is_change(own));
        member.misses_deadline(desired, observed) && (has_failed || !is_candidate)
    }

    /// Replaces the member's Pod with one of this revision. The first plan records the revision, and
    /// the next one deletes the Pod. So each plan that sees the Pod missing sees the record, too.
    pub fn replace_pod(member: &Member<'_>, revision: &Revision, why: &str, plan: &mut Plan) {
        let Some(pod) = member.pod else { return };
        plan.step(
            Self::change(member, revision).unwrap_or_else(|| Step::DeletePod {
                member: member.name.clone(),
                uid: pod.uid.clone(),
                force: false,
                why: why.to_owned(),
            }),
        );
    }

    /// The step that gives the member this revision, if it has another one.
    pub fn change(member: &Member<'_>, revision: &Revision) -> Option<Step> {
        let claim = member.claim?;
        (member.revision()? != revision).then(|| Step::MarkRevision {
            member: member.name.clone(),
            uid: claim.uid.clone(),
            revision: revision.clone(),
            has_been_ready: false,
        })
    }

    /// Recreates Pods of the candidate that wait for a machine. The deadline counts from the creation of a
    /// Pod. So one that had waited for longer would fail the candidate just when it can start at last.
    /// Such a Pod has no process, and its successor always has half of the deadline left.
    pub fn renew_deadlines(&self, plan: &mut Plan) {
        let (desired, observed) = (self.desired, self.observed);
        if self.verdict.is_none() || desired.stable().is_none() {
            return;
        }
        let age_s_max = desired.update_strategy.progress_deadline_s.div_ceil(2);
        for member in self.changed().filter(|member| !member.has_been_ready()) {
            let waits = |pod: &&Pod| {
                let is_unplaced = pod.host.is_none() && pod.trouble.is_some() && !pod.terminating;
                let marked = member.claim.and_then(|claim| claim.revision.as_ref());
                is_unplaced
                    && marked == Some(&pod.revision)
                    && observed.now_s >= pod.created_s + age_s_max
            };
            let is_excused = member.lacks_host(observed) || !member.has_data();
            if let Some(pod) = member.pod.filter(waits)
                && is_excused
                && !plan.replaces(&member.name)
            {
                let why = "the Pod waits for a machine, so its deadline begins again";
                Self::replace_pod(member, &pod.revision, why, plan);
            }
        }
    }

    /// Records the revision of each Pod that stays. This also undoes the record for a restart that was
    /// called off, such as by a pause.
    pub fn mark_revisions(&self, plan: &mut Plan) {
        for member in &self.members.all {
            let stays = |pod: &&Pod| !pod.terminating && !pod.ended && !plan.replaces(&member.name);
            let (Some(claim), Some(pod)) = (member.claim, member.pod.filter(stays)) else {
                continue;
            };
            let is_marked = claim.revision.as_ref() == Some(&pod.revision)
                && (claim.has_been_ready || !member.ready());
            if !is_marked && member.disposition == MemberDisposition::Stays {
                plan.step(Step::MarkRevision {
                    member: member.name.clone(),
                    uid: claim.uid.clone(),
                    revision: pod.revision.clone(),
                    has_been_ready: member.ready(),
                });
            }
        }
    }

    /// Reports a failed candidate, and the members that cannot leave it.
    pub fn report(&self, plan: &mut Plan) {
        let Some((BlockerKind::CanaryFailed, mut reason)) = self.canary_blocker() else {
            return;
        };
        let mut stuck = self.changed().filter(|member| {
            member.misses_deadline(self.desired, self.observed) && !member.can_return(self.desired)
        });
        if let Some(member) = stuck.next() {
            let obstacle = self.desired.revisions.stable_obstacle.as_deref();
            let why = obstacle.unwrap_or("its second volume may have data");
            let name = &member.name;
            reason = format!("{reason}. {name} cannot return to the stable revision: {why}");
        }
        plan.blocker(BlockerKind::CanaryFailed, None, reason);
    }
}

/// Whether so large a share of the node's client requests has failed that its revision counts as failed.
fn fails_its_clients(node: &NodeObservation) -> bool {
    node.requests_failed >= FAILED_REQUESTS_MIN
        && node.requests_failed * 100 > node.requests * FAILED_REQUESTS_PERCENT
}
