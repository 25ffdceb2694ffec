//! Runs the steps of a plan: each one is a request to the API server, or to the cluster's admin API.
//!
//! The plan comes from caches that may be stale. So a step that deletes or stops something runs
//! only if a plan from fresh reads has it, too. A *member* is a Pod with its volumes. A *set* is
//! the volumes of one restore in place, which replaces all data with a backup.
//!
//! The *preflight* checks that Pods of a new spec can start. Until it has passed, missing Pods and
//! volumes are built from an earlier spec that is known to work.

use carillon_crds::ImCluster;
use carillon_operator_plan::volume_sets::VolumeSet;
use carillon_operator_plan::{
    DesiredState, MemberDisposition, MemberName, Members, ObservedState, Plan, Preflight, Start,
    Step, Volume, plan,
};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::core::Resource;
use kube::{Api, ResourceExt};
use serde_json::json;

use super::{Observation, ReconcileError, Reconciler, context, shared};
use crate::apply;
use crate::apply_cache::ApplyCache;
use crate::build::config::{self, NodeFiles};
use crate::build::kinds::{CLAIM, Object, POD};
use crate::build::{
    CLUSTER_ID_ANNOTATION, Context, LEAVING_LABEL, NODE_ANNOTATION, RELEASED_ANNOTATION,
    REPLACES_ANNOTATION, WARM_ANNOTATION, names, objects, pod, restore_in_place,
};
use crate::cluster::{Admin, AdminError, Connect, MemberAddresses};
use crate::observe::Objects;
use crate::placement;
use crate::resolve::{self, Target};
use crate::scaling;
use crate::specs::{self, StoredCluster};
use crate::watches;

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

/// Returns the spec for a Pod that must be recreated before the new spec has passed its preflight. That
/// is the last good spec, or else the spec of a ready member. `None` means: use the current spec.
fn running_spec<A>(
    cluster: &ImCluster,
    (desired, observation): (&DesiredState, &Observation<A>),
) -> Option<(ImCluster, Target)> {
    if desired.preflight == Preflight::Passed {
        return None;
    }

    let (spec, image) = specs::last_good(cluster, &observation.observed).or_else(|| {
        let mut pods = observation.observed.pods.values();
        let ready =
            pods.find(|pod| pod.ready_since_s.is_some() && pod.revision != desired.revision)?;
        let (spec, image) = observation.kubernetes.specs.get(&ready.revision)?;
        Some((serde_json::from_str(spec).ok()?, image.clone()))
    })?;

    let cluster = ImCluster {
        spec,
        ..cluster.clone()
    };
    let target = Target {
        version: cluster.spec.version.clone(),
        image,
        ..Target::default()
    };
    Some((cluster, target))
}

/// Removes the steps that would create a member with a store that has not passed the preflight.
/// If an earlier spec is known to work, the steps stay, because the member is built from that one.
pub(super) fn skip_unchecked_members<A>(
    cluster: &ImCluster,
    (desired, observation): (&DesiredState, &Observation<A>),
    planned: &mut Plan,
) {
    if desired.preflight != Preflight::Passed
        && running_spec(cluster, (desired, observation)).is_none()
        && specs::unchecked_stores(cluster, &observation.kubernetes).is_some()
    {
        for member in planned.created_pods() {
            planned.skip_creation(&member);
        }
    }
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

    /// Runs the steps of a plan in order. Before a disruptive step, everything is read and planned
    /// again. The step runs only if the new plan still contains it.
    pub(super) async fn execute(
        &self,
        cluster: &ImCluster,
        desired: &DesiredState,
        planned: &Plan,
        observation: &Observation<C::Admin>,
        cache: &ApplyCache,
    ) -> Result<(), ReconcileError> {
        let mut failure = None;
        for step in &planned.steps {
            self.must_lead()?;
            let done = if step.disrupts() {
                // The plan is for an outdated spec. The watch starts another reconciliation.
                let Some((cluster, fresh)) = self.observe_again(cluster, cache).await? else {
                    return Ok(());
                };
                let (mut fresh_desired, files, target) = self.resolve_spec(&cluster, &fresh)?;
                // The spec alone does not give these three, so they keep the values of this
                // reconciliation. `tolerated` has the Pod revisions of an earlier operator that
                // match the spec, and `places` what the members must be spread over.
                fresh_desired.tolerated = desired.tolerated.clone();
                fresh_desired.places = desired.places;
                fresh_desired.preflight = desired.preflight.clone();

                if !plan(&fresh_desired, &fresh.observed).steps.contains(step) {
                    tracing::info!(?step, "step no longer needed");
                    continue;
                }
                self.run_step(&cluster, &target, &files, step, (&fresh_desired, &fresh))
                    .await
            } else {
                let (_, files, target) = self.resolve_spec(cluster, observation)?;
                self.run_step(cluster, &target, &files, step, (desired, observation))
                    .await
            };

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

    /// Derives the desired state, the nodes' configuration and the release from the spec.
    fn resolve_spec(
        &self,
        cluster: &ImCluster,
        observation: &Observation<C::Admin>,
    ) -> Result<(DesiredState, NodeFiles, Target), ReconcileError> {
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        let target = self.target(cluster, observation);
        let context = context(cluster, &name, &namespace, &target);
        let files = config::files(&context)?;
        let mut desired = resolve::desired(&context, &files, &target);
        scaling::damp(cluster, &observation.observed, &mut desired);
        Ok((desired, files, target))
    }

    /// Reads everything from the API server instead of the caches. Returns `None` if the
    /// ImCluster has changed, or no longer exists.
    async fn observe_again(
        &self,
        cluster: &ImCluster,
        cache: &ApplyCache,
    ) -> Result<Option<(ImCluster, Observation<C::Admin>)>, ReconcileError> {
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        let clusters: Api<StoredCluster> = Api::namespaced(self.client.clone(), &namespace);
        let Some(fresh) = clusters.get_opt(&name).await? else {
            return Ok(None);
        };
        // A newer spec has not passed the preflight. A deletion raises the generation, too.
        if (fresh.uid(), fresh.meta().generation) != (cluster.uid(), cluster.meta().generation) {
            return Ok(None);
        }
        // An invalid spec may have been replaced with the last valid one.
        let fresh = fresh.with_spec(cluster.spec.clone());

        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &namespace);
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &namespace);
        let hosts: Api<Node> = Api::all(self.client.clone());
        let mut objects = Objects {
            pods: shared(watches::list(&pods, &name, watches::trim_pod).await?),
            claims: shared(watches::list(&claims, &name, watches::trim_claim).await?),
            ..Objects::default()
        };
        let mut found = Vec::new();
        for name in objects.host_names() {
            found.extend(hosts.get_opt(name).await?);
        }
        objects.hosts = shared(found);

        let observation = self.observe(&fresh, &objects, cache).await;
        Ok(Some((fresh, observation)))
    }

    /// Creates a claim that fits the Pod that its member gets, which may be of an earlier spec.
    async fn create_volume(
        &self,
        context: &Context<'_>,
        (member, volume, bytes): (&MemberName, Volume, u64),
        (desired, observation): (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let running = running_spec(context.cluster, (desired, observation));
        // An earlier spec without a second volume has no storage class for one.
        let running = running
            .filter(|(running, _)| volume == Volume::Data || running.spec.storage.warm.is_some());
        let mut claim = match &running {
            Some((cluster, target)) => {
                let earlier = super::context(cluster, context.name, context.namespace, target);
                pod::claim(&earlier, member, volume, bytes)
            }
            None => pod::claim(context, member, volume, bytes),
        };

        let set = &observation.kubernetes.selection.active;
        assign_claim(set, observation.observed.replacing.as_deref(), &mut claim);
        Ok(self.applier.create(context.cluster, &claim).await?)
    }

    /// Creates a member's Pod from the current spec, or from an earlier one until the preflight passes.
    async fn create_pod_of_safe_spec(
        &self,
        context: &Context<'_>,
        files: &NodeFiles,
        new_pod: (&MemberName, &Start),
        states: (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let Some((cluster, target)) = running_spec(context.cluster, states) else {
            return self.create_pod(context, files, new_pod, states).await;
        };

        let context = super::context(&cluster, context.name, context.namespace, &target);
        let files = config::files(&context)?;
        // An earlier operator may have written other files for that spec.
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
        (member, start): (&MemberName, &Start),
        (desired, observation): (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let (cluster, observed) = (context.cluster, &observation.observed);
        let mut pod = pod::pod(context, files, member, start);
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
        cluster: &ImCluster,
        target: &Target,
        files: &NodeFiles,
        step: &Step,
        (desired, observation): (&DesiredState, &Observation<C::Admin>),
    ) -> Result<(), ReconcileError> {
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        let context = context(cluster, &name, &namespace, target);
        let (client, namespace) = (&self.client, namespace.as_str());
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
            } => {
                self.create_volume(&context, (member, *volume, *bytes), states)
                    .await?;
            }
            // The first data volume of the new set makes that set the active one.
            Step::BeginRestore { member, bytes } => {
                if let Some((old, new_set)) = restore_in_place(cluster) {
                    let mut claim = pod::claim(&context, member, Volume::Data, *bytes);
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
            Step::CreatePod { member, start } => {
                self.create_pod_of_safe_spec(&context, files, (member, start), states)
                    .await?;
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
                    cluster: &name,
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
