//! Runs the preflight of a spec, and decides when a change of the operator is rolled out.
//!
//! A *member* is a Pod with its volumes, and a *revision* is a hash of a Pod's settings. A
//! *tolerated* revision differs from the desired one only because the operator has changed; its
//! Pods keep running. The *stable* revision is the last one that all members have run. A *restore in place*
//! replaces all data with a backup. The operator restarts only a limited number of clusters at a
//! time for its own changes; such a cluster has a *turn*.
//!
//! The preflight checks that Pods of a new spec can start, before a member stops for it. First the
//! operator checks the Secrets and makes a dry run of a Pod. Then a *preflight Pod* runs the node's own
//! check of the configuration.

use std::time::Instant;

use carillon_crds::{ImCluster, ImClusterSpec};
use carillon_operator_plan::{DesiredState, MemberName, ObservedState, Preflight, Uid};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use super::{Inputs, ReconcileError, Reconciler};
use crate::apply_cache::ApplyCache;
use crate::build::config::{self, NodeFiles};
use crate::build::kinds::POD;
use crate::build::{Context, pod};
use crate::cluster::Connect;
use crate::observe::Kubernetes;
use crate::queue::key;
use crate::references::{INVALID_REFERENCE, References};
use crate::resolve::TRUST_VERSION_ANNOTATION;
use crate::{apply, maintenance, preflight, revisions, specs};

/// Returns a running member that must stop for the spec, unless a ready member has that spec already.
/// Before a restore in place, returns any member.
fn needs_check<'a>(desired: &DesiredState, observed: &'a ObservedState) -> Option<&'a MemberName> {
    if observed.awaits_restore {
        return observed.claims.keys().chain(observed.pods.keys()).next();
    }
    let mut pods = observed.pods.values();
    let works = pods.any(|pod| pod.revision == desired.revision && pod.ready_since_s.is_some());
    let mut running = observed
        .pods
        .iter()
        .filter(|(_, pod)| pod.started && !works);
    let outdated = running.find(|(_, pod)| {
        pod.revision != desired.revision && !desired.tolerated.contains(&pod.revision)
    });
    outdated.map(|(member, _)| member)
}

/// Returns the member whose certificate the preflight Pod uses, while the spec needs such a Pod. New
/// stores and a change of the stable spec need it even if no member runs.
fn member_to_check(
    context: &Context<'_>,
    (desired, observed): (&DesiredState, &ObservedState),
    kubernetes: &Kubernetes,
) -> Option<MemberName> {
    // A hibernation starts no Pod.
    if desired.stops(observed) {
        return None;
    }
    if let Some(member) = needs_check(desired, observed) {
        return Some(member.clone());
    }
    let mut pods = observed.pods.values();
    // A member has a Pod of this spec already, and that shows whether it starts.
    if pods.any(|pod| pod.revision == desired.revision) {
        return None;
    }

    let stable = desired
        .stable()
        .filter(|_| observed.existing_cluster_id.is_some());
    let stable = stable.and_then(|stable| revisions::spec_of(context.cluster, kubernetes, stable));
    let has_changed = stable.is_some_and(|spec| {
        let cluster = with_spec(context, spec);
        let stable = context.of_spec(&cluster);
        config::files(&stable).is_ok_and(|files| pod::revision(&stable, &files) != desired.revision)
    });
    // Unchecked stores are object stores that neither a Pod nor the stable spec uses yet.
    let is_new = has_changed || specs::unchecked_stores(context.cluster, kubernetes).is_some();
    let first = kubernetes.members().pop_first();
    is_new.then(|| first.unwrap_or_else(|| MemberName::new(context.name, 0)))
}

fn with_spec(context: &Context<'_>, spec: ImClusterSpec) -> ImCluster {
    ImCluster {
        spec,
        ..context.cluster.clone()
    }
}

/// Whether the change may go on if its preflight Pod cannot run. A restore in place cannot be undone.
fn may_skip(observed: &ObservedState) -> bool {
    !observed.awaits_restore
}

impl<C: Connect> Reconciler<C> {
    /// Tolerates the Pods of an earlier operator, unless their turn has come. Returns when they
    /// will restart, human-readable, if they must wait.
    pub(super) fn hold_back_operator_changes(
        &self,
        context: &Context<'_>,
        (observed, kubernetes): (&ObservedState, &Kubernetes),
        desired: &mut DesiredState,
    ) -> Option<&'static str> {
        let key = key(context.cluster);
        let changes =
            maintenance::operator_changes(context, &self.images, kubernetes, &desired.revision);
        // Do not end the turn here: a rollout keeps it until its last member serves.
        if changes.is_empty() {
            return None;
        }
        let strategy = &context.cluster.spec.update_strategy;
        let when = if desired.paused || strategy.paused {
            self.rollouts.end(&key);
            "after the pause"
        } else if observed.cluster.is_err() && !self.rollouts.has_turn(&key) {
            "when the cluster is reachable, in a maintenance window"
        } else {
            let window = strategy.maintenance_window.as_ref();
            // If the cluster is admitted, `?` returns `None`: nothing is tolerated, so the Pods
            // restart.
            self.rollouts.admit(&key, window, Timestamp::now()).err()?
        };
        desired.tolerated = changes;
        Some(when)
    }

    /// Reads the objects that the spec refers to, if the spec or a watch shows a change.
    pub(super) async fn read_references(
        &self,
        context: &Context<'_>,
        files: &NodeFiles,
        cache: &mut ApplyCache,
    ) {
        let references = References::of(context, files);
        if self.referrers.follow(key(context.cluster), &references) {
            cache.references = None;
            cache.is_ca_stale = context.cluster.spec.tls.secret.is_some();
        }
        if cache.references.is_some() {
            return;
        }

        // After an error the findings stay unknown, so the next reconciliation reads again.
        match references.read(&self.client, context.namespace).await {
            Ok(findings) => {
                if let Some(note) = &findings.obstacle {
                    self.events
                        .warning(context.cluster, INVALID_REFERENCE, note)
                        .await;
                }
                cache.references = Some(findings);
            }
            Err(error) => {
                let note = format!("{error}; the operator tries again");
                self.events
                    .warning(context.cluster, "UnreadableReference", &note)
                    .await;
            }
        }
    }

    /// Checks the references and the Pods of the spec, and reads the result of its preflight Pod.
    pub(super) async fn preflight(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        (desired, observed): (&DesiredState, &ObservedState),
        kubernetes: &Kubernetes,
        cache: &mut ApplyCache,
    ) -> Preflight {
        let (context, files) = (inputs.context, inputs.files);
        let member = member_to_check(context, (desired, observed), kubernetes);
        let Some(findings) = &cache.references else {
            let message = "cannot read an object that the spec refers to; the events say why";
            return Preflight::Failed(message.to_owned());
        };
        // A node starts with an expired certificate. So that stops a new spec, but no repair.
        let is_new = member.is_some() || observed.existing_cluster_id.is_none();
        let fault = findings.serving_fault(Timestamp::now()).filter(|_| is_new);
        let obstacle = findings.obstacle.clone();
        if let Some(message) = obstacle.or(fault.map(|(_, message)| message)) {
            return Preflight::Failed(message);
        }

        if !cache.has_passed_preflight(&desired.revision) {
            let mut pods = observed.pods.iter();
            let outdated = pods.find(|(_, pod)| pod.revision != desired.revision);
            // A new cluster has no ServiceAccount yet, so the API server would reject its Pod.
            let mut claims = observed.claims.keys();
            let missing = (member.as_ref())
                .or_else(|| claims.find(|name| !observed.pods.contains_key(name)))
                .filter(|_| observed.existing_cluster_id.is_some());
            if let Some(outdated) = outdated.map(|(member, _)| member).or(missing)
                && let Err(error) = preflight::check(&self.client, context, files, outdated).await
            {
                return Preflight::Failed(error.to_string());
            }
            cache.preflight_passed = Some((desired.revision.clone(), Instant::now()));
        }

        let is_skipped = cache.preflight_pod_rejected.as_ref() == Some(&desired.revision);
        let may_skip = may_skip(observed);
        if member.is_none() {
            return Preflight::Passed;
        }
        let name = pod::preflight_name(context, &desired.revision, observed.awaits_restore);
        let mut pods = kubernetes.preflight_pods.iter();
        let pod = pods.find(|pod| pod.name_any() == name && !preflight::has_expired(pod, observed));
        let result = match pod {
            Some(pod) => preflight::result(pod, may_skip),
            None if is_skipped && may_skip => Preflight::Passed,
            None => Preflight::Running,
        };
        if result == Preflight::Passed && inputs.target.is_unknown {
            return Preflight::Failed(format!(
                "the release of {} is unknown, because no preflight Pod has reported it; check that \
                 quotas, policies and capacity allow the Pod {name}, or set spec.version to that \
                 release and annotate the ImCluster with {TRUST_VERSION_ANNOTATION}=true",
                context.image
            ));
        }
        result
    }

    /// Creates the preflight Pod of the spec while it is needed, and deletes all others.
    pub(super) async fn update_preflight_pods(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        (desired, observed): (&DesiredState, &ObservedState),
        kubernetes: &Kubernetes,
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        let (context, files) = (inputs.context, inputs.files);
        let member = member_to_check(context, (desired, observed), kubernetes);
        let name = pod::preflight_name(context, &desired.revision, observed.awaits_restore);

        // Delete the Pods of other specs, and those whose result is missing or too old. Only the
        // check of a backup expires, before a restore in place.
        for pod in &kubernetes.preflight_pods {
            let is_void = preflight::was_evicted(pod) || preflight::has_expired(pod, observed);
            if member.is_none() || pod.name_any() != name || is_void {
                self.must_lead()?;
                let uid = Uid(pod.uid().unwrap_or_default());
                apply::delete(
                    &self.client,
                    context.namespace,
                    POD,
                    &pod.name_any(),
                    &uid,
                    // No grace period.
                    Some(0),
                )
                .await?;
            }
        }

        // Create a Pod only when all earlier ones are gone: they count for a quota.
        let exists = !kubernetes.preflight_pods.is_empty();
        // An unknown image needs its Pod, so a rejected one is retried.
        let is_unknown = inputs.target.is_unknown;
        let is_retry =
            is_unknown && cache.preflight_pod_rejected.as_ref() == Some(&desired.revision);
        let is_due = desired.preflight == Preflight::Running || is_retry;
        let Some(member) = member.filter(|_| is_due && !exists) else {
            return Ok(());
        };

        self.must_lead()?;
        let new_stores = specs::unchecked_stores(context.cluster, kubernetes).map(|spec| {
            config::files(&Context {
                cluster: &with_spec(context, spec),
                ..context.clone()
            })
        });
        let new_stores = new_stores.transpose()?;
        let pod = pod::preflight(
            context,
            files,
            &member,
            observed.awaits_restore,
            new_stores.as_ref(),
        );

        match self.applier.create(context.cluster, &pod).await {
            // A quota or a policy may allow the members, but not this Pod. Only a restore in
            // place must not continue then, because it deletes data.
            Err(error) if error.is_forbidden() && may_skip(observed) => {
                cache.preflight_pod_rejected = Some(desired.revision.clone());
                let (reason, effect) = if is_unknown {
                    ("PreflightFailed", "waits for")
                } else {
                    ("PreflightSkipped", "continues without")
                };
                if !is_retry {
                    let note = format!("the rollout {effect} its preflight Pod: {error}");
                    self.events.warning(context.cluster, reason, &note).await;
                }
                Ok(())
            }
            result => Ok(result?),
        }
    }
}
