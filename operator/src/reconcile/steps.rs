//! Runs the steps of a plan: each one is a request to the API server, or to the cluster's admin API.
//!
//! The plan comes from caches that may be stale. So a step that deletes or stops something runs
//! only if a plan from fresh reads has it, too. A *member* is a Pod with its volumes. A *set* is
//! the volumes of one restore in place, which replaces all data with a backup.
//!
//! A *revision* is the hash of a Pod's settings. The plan names the revision of each new Pod and volume,
//! so these may be built from an earlier spec.

use carillon_crds::ImCluster;
use carillon_operator_plan::volume_sets::VolumeSet;
use carillon_operator_plan::{
    DesiredState, HostName, MemberDisposition, MemberName, Members, ObservedState, Plan, Preflight,
    Revision, Start, Step, Volume, plan,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::core::Resource;
use kube::{Api, ResourceExt};
use serde_json::json;

use super::{Inputs, Observation, ReconcileError, Reconciler, context, shared};
use crate::apply;
use crate::apply_cache::ApplyCache;
use crate::build::config::{self, NodeFiles};
use crate::build::kinds::{CLAIM, Object, POD};
use crate::build::{
    BEEN_READY_ANNOTATION, CLUSTER_ID_ANNOTATION, Context, LEAVING_LABEL, NODE_ANNOTATION,
    RELEASED_ANNOTATION, REPLACES_ANNOTATION, REVISION_ANNOTATION, WARM_ANNOTATION, names, objects,
    pod, restore_in_place,
};
use crate::cluster::{Admin, AdminError, Connect, MemberAddresses};
use crate::observe::Objects;
use crate::placement;
use crate::resolve;
use crate::revisions;
use crate::scaling;
use crate::specs::{self, StoredCluster};
use crate::watches;

/// Maximum number of Kubernetes nodes that are read at a time.
const HOST_READS_MAX: usize = 8;

/// The grace period of a member without client streams; `None` if it has some. The Pod's own period
/// includes time to move streams away, and a node that hangs would use all of it.
fn short_grace_s(
    cluster: &ImCluster,
    observed: &ObservedState,
    member: &MemberName,
) -> Option<u32> {
    let mut nodes = observed.cluster.iter().flat_map(|seen| &seen.nodes);
    let has_streams = nodes.any(|node| node.member.as_ref() == Some(member) && node.sessions > 0);
    (!has_streams).then_some(cluster.spec.pod_template.termination_grace_period_seconds)
}

/// Puts a new claim into its set. `replaces` is the cluster that a running restore replaces.
fn assign_claim(set: &VolumeSet, replaces: Option<&str>, claim: &mut Object) {
    pod::move_to_set(set, claim);
    if let Some(old) = replaces {
        claim.body["metadata"]["annotations"][REPLACES_ANNOTATION] = json!(old);
    }
}

/// Returns the ImCluster with the spec of a revision; `None` if that is its own spec.
fn earlier_spec<A>(
    cluster: &ImCluster,
    revision: &Revision,
    (desired, observation): (&DesiredState, &Observation<A>),
) -> Option<ImCluster> {
    if *revision == desired.revision {
        return None;
    }
    let spec = revisions::spec_of(cluster, &observation.kubernetes, revision);
    debug_assert!(spec.is_some(), "the plan names only known revisions");
    Some(ImCluster {
        spec: spec?,
        ..cluster.clone()
    })
}

/// Removes the steps that would create a member with a store that has not passed the preflight.
pub(super) fn skip_unchecked_members<A>(
    cluster: &ImCluster,
    (desired, observation): (&DesiredState, &Observation<A>),
    planned: &mut Plan,
) {
    if desired.preflight == Preflight::Passed
        || specs::unchecked_stores(cluster, &observation.kubernetes).is_none()
    {
        return;
    }
    for step in planned.steps.clone() {
        if let Step::CreatePod {
            member, revision, ..
        } = step
            && revision == desired.revision
        {
            planned.skip_creation(&member);
        }
    }
}

/// The state and the plan from fresh reads.
struct Confirmation<A> {
    desired: DesiredState,
    observation: Observation<A>,
    planned: Plan,
}

fn is_forbidden(error: &ReconcileError) -> bool {
    matches!(error, ReconcileError::Apply(error) if error.is_forbidden())
}

/// Whether the later steps of a plan may run although this one has failed.
fn may_continue_after(step: &Step, error: &ReconcileError) -> bool {
    let is_independent = match step {
        // No other step depends on these. For example, the storage class may not support expansion.
        Step::GrowVolume { .. }
        | Step::ChangeRole(_)
        | Step::SetCanary { .. }
        | Step::ClearCanary
        | Step::UpdateClusterSettings(_)
        | Step::CreateVolume {
            volume: Volume::Warm,
            ..
        } => true,
        // Other members may have another revision.
        Step::CreatePod { .. } => is_forbidden(error),
        // A later step may be what the cluster needs before it accepts the state.
        Step::SetNodeState { .. } => {
            matches!(error, ReconcileError::Admin(AdminError::Rejected(_)))
        }
        _ => false,
    };
    is_independent && !error.is_name_conflict()
}

impl<C: Connect> Reconciler<C> {
    /// Labels the Pods of members that are being removed, before their successors are scheduled.
    /// Otherwise the zone of such a Pod would count as taken.
    pub(super) async fn label_leaving_pods(
        &self,
        context: &Context<'_>,
        desired: &DesiredState,
        observation: &Observation<C::Admin>,
    ) -> Result<(), ReconcileError> {
        for member in Members::of(desired, &observation.observed).all {
            let is_leaving = member.disposition != MemberDisposition::Stays;
            let is_labelled = observation.kubernetes.leaving.contains(&member.name);
            let Some(pod) = member.pod.filter(|_| is_leaving != is_labelled) else {
                continue;
            };
            self.must_lead()?;
            let change =
                json!({"metadata": {"labels": {LEAVING_LABEL: is_leaving.then_some("true")}}});
            let name = member.name.as_str();
            let patch = apply::merge(&self.client, context.namespace, POD, name, &pod.uid, change);
            if let Err(error) = patch.await {
                tracing::info!(%error, "cannot label Pod; will retry");
            }
        }
        Ok(())
    }

    /// Runs the steps of a plan in order. Before the first disruptive step, everything is read and
    /// planned again, once. Such a step runs only if the new plan contains it, too.
    pub(super) async fn execute(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        desired: &DesiredState,
        planned: &Plan,
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        let (context, cluster) = (inputs.context, inputs.context.cluster);
        let (mut failure, mut confirmation) = (None, None);
        for step in &planned.steps {
            self.must_lead()?;
            if step.disrupts() && confirmation.is_none() {
                confirmation = self.plan_again(inputs, desired, cache).await?;
            }
            let states = match &confirmation {
                _ if !step.disrupts() => (desired, inputs.observation),
                // The plan is for an outdated spec. The watch starts another reconciliation.
                None => return Ok(()),
                Some(fresh) if fresh.planned.steps.contains(step) => {
                    (&fresh.desired, &fresh.observation)
                }
                Some(_) => {
                    tracing::info!(?step, "step no longer needed");
                    continue;
                }
            };
            let done = self.run_step(context, inputs.files, step, states).await;
            if let Step::CreatePod { revision, .. } = step {
                cache.rejected_revisions.remove(revision);
                let is_rejected = done.as_ref().is_err_and(is_forbidden);
                cache
                    .rejected_revisions
                    .extend(is_rejected.then(|| revision.clone()));
            }

            match done {
                Ok(()) => self.events.step(cluster, step).await,
                // The object has changed since it was read. The next reconciliation observes it.
                Err(ReconcileError::Apply(error)) if error.is_overtaken() => {
                    tracing::info!(%error, "object changed; reconciling again");
                }
                Err(error) if error.is_namespace_terminating() => return Err(error),
                // The status reports it. The other steps do not depend on the settings.
                Err(error @ ReconcileError::SettingsRejected(_)) => failure = Some(error),
                Err(error) => {
                    self.events
                        .warning(cluster, "StepFailed", &error.to_string())
                        .await;
                    if !may_continue_after(step, &error) {
                        return Err(error);
                    }
                    failure = Some(error);
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Plans from reads of the API server instead of the caches. Returns `None` if the ImCluster has
    /// changed, or no longer exists.
    async fn plan_again(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        desired: &DesiredState,
        cache: &ApplyCache,
    ) -> Result<Option<Confirmation<C::Admin>>, ReconcileError> {
        let (name, namespace) = (inputs.context.name, inputs.context.namespace);
        let cached = inputs.context.cluster;
        let clusters: Api<StoredCluster> = Api::namespaced(self.client.clone(), namespace);
        let Some(fresh) = clusters.get_opt(name).await? else {
            return Ok(None);
        };
        // A newer spec has not passed the preflight. A deletion raises the generation, too.
        if (fresh.uid(), fresh.meta().generation) != (cached.uid(), cached.meta().generation) {
            return Ok(None);
        }
        // An invalid spec may have been replaced with the last valid one.
        let cluster = fresh.with_spec(cached.spec.clone());

        let objects = self.read_objects(inputs).await?;
        let observation = self.observe(&cluster, &objects, cache).await;
        // A finalized upgrade may have changed the release to roll out, and so the Pods of the plan.
        let target = self.target(&cluster, &observation);
        if target != *inputs.target {
            return Ok(None);
        }

        let context = context(&cluster, name, namespace, &target);
        let mut fresh = DesiredState {
            // The spec alone does not give these four, so they keep the values of this
            // reconciliation. `tolerated` has the Pod revisions of an earlier operator that
            // match the spec, and `places` what the members must be spread over.
            tolerated: desired.tolerated.clone(),
            update_strategy: desired.update_strategy.clone(),
            places: desired.places,
            preflight: desired.preflight.clone(),
            ..resolve::desired(&context, inputs.files, &target)
        };
        let report = observation.report.as_ref();
        revisions::read(&context, &observation.kubernetes, report, &mut fresh);
        fresh.revisions.rejected = desired.revisions.rejected.clone();
        scaling::damp(&cluster, &observation.observed, &mut fresh);
        Ok(Some(Confirmation {
            planned: plan(&fresh, &observation.observed),
            desired: fresh,
            observation,
        }))
    }

    /// Reads the Pods and the claims from the API server, and the Kubernetes nodes that look dead.
    async fn read_objects(&self, inputs: &Inputs<'_, C::Admin>) -> Result<Objects, ReconcileError> {
        let (name, namespace) = (inputs.context.name, inputs.context.namespace);
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        let mut objects = Objects {
            pods: shared(watches::list(&pods, name, watches::trim_pod).await?),
            claims: shared(watches::list(&claims, name, watches::trim_claim).await?),
            ..Objects::default()
        };

        // Only a host that is dead or gone makes the plan delete anything. So the others come from the cache.
        let cached = &inputs.observation.observed.hosts;
        let (alive, doubtful): (Vec<String>, Vec<String>) =
            objects.host_names().into_iter().cloned().partition(|name| {
                let host = cached.get(&HostName(name.clone()));
                host.is_some_and(|host| host.ready && !host.out_of_service)
            });
        let hosts: Api<Node> = Api::all(self.client.clone());
        let reads = stream::iter(doubtful).map(|name| {
            let hosts = hosts.clone();
            async move { hosts.get_opt(&name).await }
        });
        let found: Vec<Option<Node>> = reads.buffer_unordered(HOST_READS_MAX).try_collect().await?;

        objects.hosts = shared(found.into_iter().flatten().collect());
        let alive = inputs
            .objects
            .hosts
            .iter()
            .filter(|host| alive.contains(&host.name_any()));
        objects.hosts.extend(alive.cloned());
        Ok(objects)
    }

    /// Creates a claim with the storage class of a revision.
    async fn create_volume(
        &self,
        context: &Context<'_>,
        (member, volume, bytes): (&MemberName, Volume, u64),
        revision: &Revision,
        (desired, observation): (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let mut claim = match earlier_spec(context.cluster, revision, (desired, observation)) {
            Some(earlier) => pod::claim(&context.of_spec(&earlier), member, volume, bytes),
            None => pod::claim(context, member, volume, bytes),
        };

        let set = &observation.kubernetes.selection.active;
        assign_claim(set, observation.observed.replacing.as_deref(), &mut claim);
        Ok(self.applier.create(context.cluster, &claim).await?)
    }

    /// Creates a member's Pod from the spec of a revision.
    async fn create_pod_of_revision(
        &self,
        context: &Context<'_>,
        files: &NodeFiles,
        new_pod: (&MemberName, &Start, &Revision),
        states: (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let Some(cluster) = earlier_spec(context.cluster, new_pod.2, states) else {
            return self.create_pod(context, files, new_pod, states).await;
        };

        let mut earlier = context.of_spec(&cluster);
        // The Pod of an earlier operator has the present spec. With its image in that spec, a new
        // default image would look like a change by the user.
        if states.0.matches(new_pod.2) {
            earlier.cluster = context.cluster;
        }
        let context = earlier;
        let files = config::files(&context)?;
        // Its configuration was deleted with its last Pod, or an earlier operator has written another one.
        self.applier
            .apply(&cluster, &objects::config(&context, &files))
            .await?;
        self.create_pod(&context, &files, new_pod, states).await
    }

    /// Creates a member's Pod from the spec in `context`, with scheduling rules that fit its volume.
    async fn create_pod(
        &self,
        context: &Context<'_>,
        files: &NodeFiles,
        (member, start, revision): (&MemberName, &Start, &Revision),
        (desired, observation): (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let (cluster, observed) = (context.cluster, &observation.observed);
        let mut pod = pod::pod(context, files, member, start);
        // The hash differs if an earlier operator has built that revision. The Pod still stands for it.
        pod.body["metadata"]["annotations"][REVISION_ANNOTATION] = json!(revision.0);
        pod::mount_set(&observation.kubernetes.selection.active, &mut pod);
        if let Some(old) = &observed.replacing {
            pod::set_replaced_cluster(old, &mut pod);
        }

        let claim = observed.claims.get(member);
        // A volume with data ties its Pod to one place, however uneven the spread is.
        if claim.is_some_and(|claim| claim.node.is_some()) {
            pod::relax_spread(context, &mut pod);
        } else if claim.is_none_or(|claim| claim.host.is_none()) {
            // A volume that is bound has decided the place. Excluding it would strand the Pod.
            let members = Members::of(desired, observed);
            let zone_key = &cluster.spec.topology.zone_key;
            placement::require_new_place(zone_key, &members, observed, &mut pod.body);
        }
        // The volume is in a storage class or node pool that the spec has left. Its Pod must still
        // run there until its data has moved.
        if claim.is_some_and(|claim| claim.is_superseded && claim.capacity_bytes.is_some()) {
            pod::relax_selection(&mut pod);
        }

        Ok(self.applier.create(cluster, &pod).await?)
    }

    /// Makes the requests of one step.
    #[expect(clippy::too_many_lines, reason = "one row for each kind of step")]
    async fn run_step(
        &self,
        context: &Context<'_>,
        files: &NodeFiles,
        step: &Step,
        (desired, observation): (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let (client, cluster, namespace) = (&self.client, context.cluster, context.namespace);
        tracing::info!(?step, "running step");

        // If no member has answered, only the steps that call the admin API fail.
        let admin = observation.admin.as_ref();
        let admin = admin.ok_or_else(|| AdminError::Unreachable("no member answered".to_owned()));
        let set = &observation.kubernetes.selection.active;
        let states = (desired, observation);

        match step {
            Step::CreateVolume {
                member,
                volume,
                bytes,
                revision,
            } => {
                self.create_volume(context, (member, *volume, *bytes), revision, states)
                    .await?;
            }
            // The first data volume of the new set makes that set the active one.
            Step::BeginRestore { member, bytes } => {
                if let Some((old, new_set)) = restore_in_place(cluster) {
                    let mut claim = pod::claim(context, member, Volume::Data, *bytes);
                    assign_claim(&new_set, Some(old), &mut claim);
                    self.applier.create(cluster, &claim).await?;
                }
            }
            // After this mark, the restore cannot be withdrawn. Here and in the next steps, the
            // field `cluster` is the id of the running cluster, not the ImCluster.
            Step::CompleteRestore {
                member,
                uid,
                cluster,
                replaces,
            } => {
                let marks = json!({CLUSTER_ID_ANNOTATION: cluster, REPLACES_ANNOTATION: replaces});
                let change = json!({"metadata": {"annotations": marks}});
                let name = names::claim_in(set, member, Volume::Data);
                apply::merge(client, namespace, CLAIM, &name, uid, change).await?;
            }
            Step::DeleteInactiveVolume { name, uid } => {
                // `None` is the grace period, which only Pods need.
                apply::delete(client, namespace, CLAIM, name, uid, None).await?;
            }
            // Without the id, a bootstrap member that restarts with an empty volume could create a
            // second cluster.
            Step::SealPod {
                member,
                uid,
                cluster,
            } => {
                let change = json!({"metadata": {"annotations": {CLUSTER_ID_ANNOTATION: cluster}}});
                apply::merge(client, namespace, POD, member.as_str(), uid, change).await?;
            }
            Step::CreatePod {
                member,
                start,
                revision,
                ..
            } => {
                self.create_pod_of_revision(context, files, (member, start, revision), states)
                    .await?;
            }
            Step::MarkRevision {
                member,
                uid,
                revision,
                has_been_ready,
            } => {
                // `null` removes an annotation.
                let been_ready = has_been_ready.then_some("true");
                let marks =
                    json!({REVISION_ANNOTATION: revision.0, BEEN_READY_ANNOTATION: been_ready});
                let change = json!({"metadata": {"annotations": marks}});
                let name = names::claim_in(set, member, Volume::Data);
                apply::merge(client, namespace, CLAIM, &name, uid, change).await?;
            }
            Step::GrowVolume {
                member,
                volume,
                uid,
                bytes,
            } => {
                let size = carillon_crds::quantity::text(*bytes);
                let change = json!({"spec": {"resources": {"requests": {"storage": size}}}});
                let name = names::claim_in(set, member, *volume);
                match apply::merge(client, namespace, CLAIM, &name, uid, change).await {
                    Err(error) if error.is_forbidden() => {
                        return Err(ReconcileError::NotExpandable(error));
                    }
                    result => result?,
                }
            }
            Step::MarkVolume {
                member,
                uid,
                node,
                cluster,
                warm,
            } => {
                let mut annotations = json!({
                    NODE_ANNOTATION: node.0.to_string(),
                    CLUSTER_ID_ANNOTATION: cluster,
                });
                // Only set the mark: an outdated read must not remove it.
                if *warm {
                    annotations[WARM_ANNOTATION] = json!("true");
                }
                let change = json!({"metadata": {"annotations": annotations}});
                let name = names::claim_in(set, member, Volume::Data);
                apply::merge(client, namespace, CLAIM, &name, uid, change).await?;
            }
            // The mark precedes the node's removal. It tells later plans that the member leaves.
            Step::ReleaseVolume { member, uid } => {
                let change = json!({"metadata": {"annotations": {RELEASED_ANNOTATION: "true"}}});
                let name = names::claim_in(set, member, Volume::Data);
                apply::merge(client, namespace, CLAIM, &name, uid, change).await?;
            }
            Step::DeleteVolume {
                member,
                volume,
                uid,
            } => {
                let name = names::claim_in(set, member, *volume);
                apply::delete(client, namespace, CLAIM, &name, uid, None).await?;
            }
            Step::DeletePod {
                member, uid, force, ..
            } => {
                let grace_s = force.then_some(0);
                let grace_s =
                    grace_s.or_else(|| short_grace_s(cluster, &observation.observed, member));
                apply::delete(client, namespace, POD, member.as_str(), uid, grace_s).await?;
            }
            Step::StopPods { pods } => {
                for (member, uid) in pods {
                    let grace_s = short_grace_s(cluster, &observation.observed, member);
                    apply::delete(client, namespace, POD, member.as_str(), uid, grace_s).await?;
                }
            }
            Step::SetNodeState {
                node, state, force, ..
            } => admin?.set_node_state(*node, *state, *force).await?,
            Step::ChangeRole(change) => admin?.change_role(*change).await?,
            Step::SetCanary {
                node,
                clients,
                duration_s,
                ..
            } => admin?.set_canary(*node, clients, *duration_s).await?,
            Step::ClearCanary => admin?.clear_canary().await?,
            Step::RemoveNode { node } => admin?.remove_node(*node).await?,
            Step::UpdateClusterSettings(settings) => {
                let addresses = MemberAddresses {
                    cluster: context.name,
                    namespace,
                };
                match admin?.update_cluster_settings(&addresses, settings).await {
                    Err(AdminError::Rejected(why)) => {
                        return Err(ReconcileError::SettingsRejected(why));
                    }
                    result => result?,
                }
            }
        }
        Ok(())
    }
}
