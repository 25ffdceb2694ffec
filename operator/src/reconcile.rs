//! Reconciles one ImCluster: observe → resolve → plan → apply → status.
//!
//! The controller calls [`Reconciler::reconcile`] with cached objects, never twice at a time for
//! one ImCluster. A *member* is a Pod with its volumes, and its *node* is the Carillon process in
//! that Pod. The *preflight* checks that Pods of a spec can start. A *restore in place* replaces
//! all data with a backup. A *foreign* object has a name that the ImCluster needs, but another
//! owner.
//!
//! * *Observe* reads the Pods and claims, and asks the members about their cluster.
//! * *Resolve* derives the desired state from the spec.
//! * *Plan* compares the two states, and returns the steps that are safe now.
//! * *Apply* writes the shared objects, such as Services, and runs the steps.
//! * *Status* reports the result in the ImCluster, also after a failed step.
//!
//! [`ApplyCache`] saves requests between two reconciliations, and may be lost at any time. It has the
//! hash of the applied objects, the certificates, and whether an object was changed or deleted externally.

mod certificates;
mod finalization;
mod owners;
mod preflight;
mod shards;
mod shared_objects;
mod steps;
mod views;
mod volume_claims;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use carillon_crds::cluster::DeletionPolicy;
use carillon_crds::{ImCluster, ImClusterStatus};
use carillon_operator_plan::{
    DesiredState, MemberName, Members, ObservedState, Plan, Preflight, Step, evictable, plan,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::core::Resource;
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use crate::apply::{self, Applier, ApplyError, NameConflict};
use crate::apply_cache::ApplyCache;
use crate::backups;
use crate::build::config::{self, NodeFiles};
use crate::build::kinds::DISRUPTION_BUDGET;
use crate::build::objects::{self, ObjectInputs};
use crate::build::{Context, FIELD_MANAGER, console};
use crate::cluster::{Admin, AdminError, ClusterReport, Connect, MemberAddresses};
use crate::discovery::Discovery;
use crate::events::Events;
use crate::lease::Leadership;
use crate::maintenance::Rollouts;
use crate::object_versions::ObjectVersions;
use crate::observe::{self, Kubernetes, Objects};
use crate::placement;
use crate::problems::Diagnosis;
use crate::queue::{Key, key};
use crate::references::Referrers;
use crate::releases;
use crate::resolve::{self, NodeImages, Target};
use crate::revisions;
use crate::scaling::{self, Damping};
use crate::secrets::{self, SecretsError};
use crate::specs::StoredCluster;
use crate::status::{self, Facts, Failure};

/// Interval between reconciliations without and with open work.
const IDLE: Duration = Duration::from_secs(30);
const BUSY: Duration = Duration::from_secs(3);
/// Interval between two attempts with settings that the cluster rejects, without other work.
const REJECTED: Duration = Duration::from_secs(10);
/// Time after the start of a reconciliation at which its writes end. The controller's timeout is
/// later, so that the status is still written.
const WRITES_TIMEOUT: Duration = Duration::from_secs(70);
/// Maximum length of the text about an invalid spec, in characters. It quotes the spec's keys.
const MISTAKE_MAX: usize = 800;

#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error("{0}")]
    Kube(#[from] Box<kube::Error>),
    #[error("{0}")]
    Apply(#[from] ApplyError),
    #[error("{0}")]
    Secrets(#[from] SecretsError),
    #[error("{0}")]
    Admin(#[from] AdminError),
    #[error("spec.config has a value that TOML does not support: {0}")]
    Config(#[from] toml::ser::Error),
    #[error("{0}; set the size in spec.storage back, or allow expansion in the storage class")]
    NotExpandable(ApplyError),
    #[error(
        "the API server has no {0} in version v1; install the Gateway API 1.4 or later, or remove spec.service.route and spec.web.route"
    )]
    MissingApi(&'static str),
    #[error("the cluster keeps its settings, because it rejects those of the spec: {0}")]
    SettingsRejected(String),
    #[error(
        "the changes took more than {WRITES_TIMEOUT:?}, and the operator continues them; if this lasts, check the API server and its admission webhooks"
    )]
    Unfinished,
    #[error("this operator is not the leader")]
    NotLeading,
}

impl From<kube::Error> for ReconcileError {
    fn from(error: kube::Error) -> ReconcileError {
        ReconcileError::Kube(Box::new(error))
    }
}

impl From<NameConflict> for ReconcileError {
    fn from(conflict: NameConflict) -> ReconcileError {
        ReconcileError::Apply(conflict.into())
    }
}

impl ReconcileError {
    /// Whether the error means that the namespace is being deleted, so that no object can be
    /// created.
    fn is_namespace_terminating(&self) -> bool {
        match self {
            ReconcileError::Kube(error) | ReconcileError::Secrets(SecretsError::Kube(error)) => {
                apply::is_namespace_terminating(error)
            }
            ReconcileError::Apply(error) | ReconcileError::Secrets(SecretsError::Apply(error)) => {
                error.request().is_some_and(apply::is_namespace_terminating)
            }
            _ => false,
        }
    }

    fn is_name_conflict(&self) -> bool {
        matches!(
            self,
            ReconcileError::Apply(ApplyError::NameConflict(_))
                | ReconcileError::Secrets(SecretsError::Apply(ApplyError::NameConflict(_)))
        )
    }

    /// Whether the Secret of `spec.tls` is missing, incomplete or unusable.
    fn is_of_provided_ca(&self) -> bool {
        matches!(
            self,
            ReconcileError::Secrets(
                SecretsError::Missing(_) | SecretsError::Incomplete { .. } | SecretsError::Tls(_)
            )
        )
    }

    fn failure(&self) -> Failure {
        Failure {
            reason: match self {
                ReconcileError::NotExpandable(_) => "VolumeNotExpandable",
                ReconcileError::MissingApi(_) => "MissingApi",
                ReconcileError::SettingsRejected(_) => status::INVALID_PLACEMENT,
                error if error.is_name_conflict() => "NameConflict",
                _ => "ReconcileFailed",
            },
            message: self.to_string(),
        }
    }
}

pub struct Reconciler<C> {
    pub client: Client,
    pub connect: C,
    pub leadership: Leadership,
    pub events: Events,
    pub referrers: Referrers,
    images: NodeImages,
    /// The DNS domain of the Kubernetes cluster, such as `cluster.local`.
    cluster_domain: String,
    applier: Applier,
    discovery: Discovery,
    rollouts: Rollouts,
    /// ImClusters with an object that was changed or deleted externally.
    dirty: Mutex<BTreeSet<Key>>,
    /// Caches by namespace and name. A reconciliation holds the lock of its own cache.
    cache: Mutex<HashMap<Key, Arc<tokio::sync::Mutex<ApplyCache>>>>,
}

/// Result of one observation.
struct Observation<A> {
    kubernetes: Kubernetes,
    observed: ObservedState,
    report: Option<ClusterReport>,
    diagnosis: Option<Diagnosis>,
    admin: Option<A>,
}

/// What one reconciliation has read and built before it plans.
struct Inputs<'a, A> {
    context: &'a Context<'a>,
    files: &'a NodeFiles,
    target: &'a Target,
    objects: &'a Objects,
    observation: &'a Observation<A>,
    /// Why the ImCluster's own spec is invalid. `context` then has the last valid spec.
    mistake: Option<&'a str>,
}

/// The desired state, and the changes that it holds back.
struct Goal {
    desired: DesiredState,
    damping: Damping,
    /// When the Pods of an earlier operator will restart, if they must wait.
    update_pending: Option<&'static str>,
}

/// The result of the writes of one reconciliation, for the status.
struct Outcome {
    /// The deletion policy that the owner references implement; `None` if their update has failed.
    deletion_policy: Option<DeletionPolicy>,
    failure: Option<Failure>,
}

impl<C: Connect> Reconciler<C> {
    pub fn new(
        client: Client,
        connect: C,
        leadership: Leadership,
        events: Events,
        images: NodeImages,
        cluster_domain: String,
        rollouts_max: usize,
    ) -> Reconciler<C> {
        Reconciler {
            applier: Applier {
                client: client.clone(),
                known: Arc::default(),
            },
            discovery: Discovery::new(client.clone()),
            rollouts: Rollouts::new(rollouts_max),
            client,
            connect,
            leadership,
            events,
            images,
            cluster_domain,
            referrers: Referrers::default(),
            dirty: Mutex::default(),
            cache: Mutex::default(),
        }
    }

    /// Evicts the cache of an ImCluster that no longer exists.
    pub fn evict(&self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.cache
            .lock()
            .unwrap_or_else(|held| held.into_inner())
            .remove(&key);
        self.take_dirty(&key);
        self.referrers.remove(&key);
        self.rollouts.end(&key);
    }

    /// Returns the recorded versions of the applied objects.
    pub fn known(&self) -> Arc<ObjectVersions> {
        self.applier.known.clone()
    }

    /// Records an external change. The next reconciliation of this ImCluster checks all its
    /// objects.
    pub fn mark_dirty(&self, key: Key) {
        let mut all = self.dirty.lock().unwrap_or_else(|held| held.into_inner());
        all.insert(key);
    }

    /// Returns whether there was an external change since the last call.
    fn take_dirty(&self, key: &Key) -> bool {
        let mut all = self.dirty.lock().unwrap_or_else(|held| held.into_inner());
        all.remove(key)
    }

    fn cache(&self, namespace: &str, name: &str) -> Arc<tokio::sync::Mutex<ApplyCache>> {
        let key = (namespace.to_owned(), name.to_owned());
        let mut all = self.cache.lock().unwrap_or_else(|held| held.into_inner());
        all.entry(key).or_default().clone()
    }

    /// Runs all steps that are possible now. Returns the time until the next reconciliation.
    pub async fn reconcile(
        &self,
        stored: &StoredCluster,
        objects: &Objects,
    ) -> Result<Duration, ReconcileError> {
        // The garbage collector does the deletion.
        if stored.metadata.deletion_timestamp.is_some() {
            return Ok(IDLE);
        }

        let valid = stored.valid();
        let mistake = match valid.and_then(|cluster| self.with_valid_config(cluster)) {
            Ok(cluster) => return self.reconcile_spec(&cluster, None, objects).await,
            Err(mistake) => mistake.chars().take(MISTAKE_MAX).collect::<String>(),
        };

        // Publish the event only once: afterwards a condition has the same text.
        let mistake = format!("the spec is not applied: {mistake}");
        let before = stored.status.clone().unwrap_or_default();
        if before
            .conditions
            .iter()
            .all(|condition| condition.message != mistake)
        {
            self.events.warning(stored, "InvalidSpec", &mistake).await;
        }

        // A running cluster still needs repairs, so continue with its last valid spec.
        if let Some(cluster) = stored.last_valid() {
            return self.reconcile_spec(&cluster, Some(&mistake), objects).await;
        }
        let status = status::invalid(stored.metadata.generation, &mistake, &before);
        self.patch_status(stored, &before, &status).await?;
        Ok(IDLE)
    }

    /// Returns the ImCluster if TOML can express its `spec.config`.
    fn with_valid_config(&self, cluster: ImCluster) -> Result<ImCluster, String> {
        let (namespace, name) = key(&cluster);
        let target = resolve::target(&cluster, &self.images, &[], &[], None);
        let files = config::files(&context(&cluster, &name, &namespace, &target));
        files.map_err(|error| format!("spec.config: {error}"))?;
        Ok(cluster)
    }

    /// Reconciles a valid spec. With a `mistake`, `cluster` has the last valid spec in place of its own.
    async fn reconcile_spec(
        &self,
        cluster: &ImCluster,
        mistake: Option<&str>,
        objects: &Objects,
    ) -> Result<Duration, ReconcileError> {
        let name = cluster.name_any();
        let namespace = cluster.namespace().unwrap_or_default();
        let cache = self.cache(&namespace, &name);
        let mut cache = cache.lock().await;
        let deadline = tokio::time::Instant::now() + WRITES_TIMEOUT;

        // The namespace is being deleted, and so will the ImCluster be. A watch reports that.
        // The UID tells it from a later ImCluster of the same name.
        if cache.in_terminating_namespace.is_some()
            && cache.in_terminating_namespace == cluster.uid()
        {
            return Ok(IDLE);
        }
        cache.dirty |= self.take_dirty(&(namespace.clone(), name.clone()));
        if cache.credentials.is_none() {
            // This is the first reconciliation of this leader. Get the credentials first, so that
            // the status is based on the cluster.
            cache.credentials = secrets::credentials(&self.client, &namespace, &name).await?;
        }

        let observation = self.observe(cluster, objects, &cache).await;
        cache.believed = (observation.admin.as_ref()).map(|admin| admin.host().to_owned());
        let target = self.target(cluster, &observation);
        let context = context(cluster, &name, &namespace, &target);
        let files = config::files(&context)?;
        let inputs = Inputs {
            context: &context,
            files: &files,
            target: &target,
            objects,
            observation: &observation,
            mistake,
        };

        self.read_references(&context, &files, &mut cache).await;
        let mut goal = self.resolve_goal(&inputs, &mut cache).await;
        self.cancel_finalization(&inputs, &goal.desired).await;
        let observed = &observation.observed;
        if observed.existing_cluster_id.is_none() || observed.cluster.is_err() {
            // A restored cluster has a new token, and a withdrawn restore needs the old one again.
            cache.join_token = None;
        }
        let planning = self.plan_with_preflight(&inputs, &mut goal.desired, &mut cache);
        let planned = planning.await;
        let desired = &goal.desired;

        // Each of the three writes runs even if an earlier one has failed. The owners are also updated
        // during a pause, because a user can delete a paused cluster.
        let owners = self.update_owners(cluster, objects, &mut cache).await;
        let deletion_policy = owners.is_ok().then_some(cluster.spec.deletion_policy);
        let result = if desired.paused {
            Ok(())
        } else {
            let applied = self.apply_plan(&inputs, desired, &planned, &mut cache);
            let applied = tokio::time::timeout_at(deadline, applied).await;
            applied.unwrap_or(Err(ReconcileError::Unfinished))
        };
        let claims = self.update_claim_metadata(cluster, objects, &mut cache);
        // The first error wins.
        let result = result.and(owners).and(claims.await);
        if result
            .as_ref()
            .is_err_and(ReconcileError::is_namespace_terminating)
        {
            tracing::info!("namespace is being deleted; creating no more objects in it");
            cache.in_terminating_namespace = cluster.uid();
            return Ok(IDLE);
        }

        let is_settled = planned.is_empty();
        let is_rejected = matches!(result, Err(ReconcileError::SettingsRejected(_)));
        let after = next_interval(desired, &observation, &planned, is_rejected);
        let outcome = Outcome {
            deletion_policy,
            failure: result.as_ref().err().map(ReconcileError::failure),
        };
        self.publish_status(&inputs, &goal, planned, outcome, &cache)
            .await?;

        // Only a few clusters may roll out a change of the operator at a time. If this rollout stops no
        // member, another cluster may have its turn. A rollout that has broken its cluster keeps the
        // turn, because the same change may break other clusters, too.
        if is_settled || desired.paused || matches!(desired.preflight, Preflight::Failed(_)) {
            self.rollouts.end(&(namespace, name));
        }

        // Rejected settings do not count as an error: its back-off would delay the repair of members.
        if !is_rejected {
            result?;
        }
        // During a pause nothing is applied, so the cache's deadlines would stay due and cause a
        // busy loop.
        Ok(if desired.paused {
            after
        } else {
            cache.again_after(after)
        })
    }

    /// Derives the desired state from the spec. Three changes may have to wait: a scale-in, restarts that
    /// only a new operator causes, and moves that spread the members better.
    async fn resolve_goal(&self, inputs: &Inputs<'_, C::Admin>, cache: &mut ApplyCache) -> Goal {
        let (context, cluster) = (inputs.context, inputs.context.cluster);
        let Observation {
            observed,
            kubernetes,
            ..
        } = inputs.observation;

        let mut desired = resolve::desired(context, inputs.files, inputs.target);
        let report = inputs.observation.report.as_ref();
        revisions::read(context, kubernetes, report, &mut desired);
        cache
            .rejected_revisions
            .retain(|revision| desired.revisions.earlier.contains_key(revision));
        desired.revisions.rejected = cache.rejected_revisions.clone();
        // An invalid spec may be an attempt to roll back.
        if inputs.mistake.is_some() && finalization::may_be_pending(inputs.observation) {
            desired.update_strategy.finalize_after_s = 0;
        }
        let damping = scaling::damp(cluster, observed, &mut desired);
        let update_pending =
            self.hold_back_operator_changes(context, (observed, kubernetes), &mut desired);

        // Without places, the plan does not repair the spread.
        if cluster.spec.topology.repair && cache.repair.allows(Instant::now()) {
            desired.places = placement::places(&cluster.spec, &inputs.objects.hosts);
        }
        let members = Members::of(&desired, observed);
        let now = Instant::now();
        let is_postponed = cache.repair.observe(&members, desired.nodes, now);
        if is_postponed {
            let note = "a new member found no better place; the next attempt is in 6 hours";
            self.events.warning(cluster, "RepairPostponed", note).await;
        }

        Goal {
            desired,
            damping,
            update_pending,
        }
    }

    /// Plans the next steps, and stores the result of the preflight in `desired`. The preflight checks
    /// that Pods of the spec can start. It makes requests, so it runs only if a first plan has work.
    async fn plan_with_preflight(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        desired: &mut DesiredState,
        cache: &mut ApplyCache,
    ) -> Plan {
        let Observation {
            observed,
            kubernetes,
            ..
        } = inputs.observation;

        let mut planned = plan(desired, observed);

        // The first plan only shows whether there is work. Its steps never run without the
        // preflight, unless they stop the cluster for a hibernation.
        if !planned.is_empty() && !desired.paused && !desired.stops(observed) {
            // An invalid spec may be an attempt to withdraw the rollout or the restore, so it stops both.
            let members = Members::of(desired, observed);
            let is_changing = observed.awaits_restore
                || members.all.iter().any(|member| member.outdated(desired));
            let preflight = match inputs.mistake.filter(|_| is_changing) {
                Some(mistake) => Preflight::Failed(mistake.to_owned()),
                None => {
                    let states = (&*desired, observed);
                    self.preflight(inputs, states, kubernetes, cache).await
                }
            };
            desired.preflight = preflight;
            planned = plan(desired, observed);
        }

        if inputs.mistake.is_some() {
            // A restore cannot be withdrawn after this step.
            let steps = &mut planned.steps;
            steps.retain(|step| !matches!(step, Step::CompleteRestore { .. }));
        }
        planned
    }

    /// Writes the `ImShard` objects and the status of the ImCluster.
    async fn publish_status(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        goal: &Goal,
        mut planned: Plan,
        outcome: Outcome,
        cache: &ApplyCache,
    ) -> Result<(), ReconcileError> {
        let (context, observation, objects) = (inputs.context, inputs.observation, inputs.objects);
        let (cluster, desired) = (context.cluster, &goal.desired);
        let (observed, kubernetes) = (&observation.observed, &observation.kubernetes);
        let report = observation.report.as_ref();

        // The planner knows neither of these two waits, but the status shows them as blockers.
        if let Some(reason) = &goal.damping.wait {
            planned.add_scale_in_wait(reason);
        }
        let mut certificates = cache.certificates.clone();
        if let Some(rotation) = cache.rotation.as_ref().filter(|_| !desired.paused) {
            planned.add_ca_rotation(&rotation.blocker);
            if let Some(certificates) = &mut certificates {
                certificates.rotation = Some(rotation.blocker.clone());
            }
        }

        let invalid = inputs.mistake.map(|mistake| Failure {
            reason: "InvalidSpec",
            message: mistake.to_owned(),
        });
        let facts = Facts {
            generation: cluster.meta().generation,
            now: Time(Timestamp::now()),
            name: context.name,
            namespace: context.namespace,
            desired,
            observed,
            plan: &planned,
            target: inputs.target,
            cluster: report,
            kubernetes,
            update_pending: goal.update_pending,
            scaling: goal.damping.status.clone(),
            backups: observed
                .existing_cluster_id
                .as_ref()
                .and_then(|id| backups::summary(id, &objects.backups, cache.archived_since)),
            certificates,
            references: cache.references.as_ref(),
            deletion_policy: outcome.deletion_policy,
            diagnosis: observation.diagnosis.as_ref(),
            console_url: console::url(context),
            valid_spec: json!(cluster.spec).to_string(),
            rollout: revisions::record(context, (desired, observed), kubernetes),
            failure: invalid.or(outcome.failure),
        };

        // The shards come first, so that those of a small cluster are current when it is Ready.
        self.update_shards(context, report, objects).await?;
        self.write_status(cluster, &facts).await
    }

    /// Applies the objects and runs the steps, as far as no foreign object is in their way. A new
    /// cluster with a name conflict gets no object at all.
    async fn apply_plan(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        desired: &DesiredState,
        planned: &Plan,
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        let (context, files, observation) = (inputs.context, inputs.files, inputs.observation);

        // Steps are removed from a copy, because the status reports the whole plan.
        let mut planned = planned.clone();

        // A restore in place has two sets of volumes. The active one is that which the members use.
        let set = &observation.kubernetes.selection.active;
        let conflict = self
            .skip_conflicting_members(context, files, set, &mut planned)
            .await?;
        let mut members = observation.kubernetes.members();
        let is_new = members.is_empty();
        members.extend(planned.created_pods());
        // Members that are skipped here stay in `members` and get certificates: the preflight Pod needs one.
        // They are those whose object stores have not passed the preflight.
        steps::skip_unchecked_members(context.cluster, (desired, observation), &mut planned);
        let members: Vec<MemberName> = members.into_iter().collect();

        let ca = cache
            .credentials
            .as_ref()
            .map(|credentials| credentials.ca.clone());
        let object_inputs = ObjectInputs {
            members: &members,
            files,
            files_in_use: &observation.kubernetes.files,
            missing_kinds: &self.discovery.missing_kinds().await,
            ca: ca.as_deref(),
            evictable: evictable(desired, &observation.observed),
        };
        let mut all = objects::all(context, &object_inputs);
        if desired.stops(&observation.observed) {
            // A budget without Pods counts as violated, and common alerts report that.
            all.retain(|object| object.kind != DISRUPTION_BUDGET);
        }

        // Check all names first, so that a new cluster with a conflict leaves no objects behind.
        if is_new {
            let shared = self.cluster_conflict(context, &all).await?;
            if let Some(conflict) = conflict.clone().or(shared) {
                return Err(conflict.into());
            }
        }

        let applied = self
            .apply_cluster_objects(context, &object_inputs, &all, observation, cache)
            .await;
        let result = applied.and(conflict.map_or(Ok(()), |conflict| Err(conflict.into())));
        match &result {
            // Members that have their certificates can still be repaired.
            Err(error) if error.is_name_conflict() || error.is_of_provided_ca() => {
                let pods = &observation.observed.pods;

                // But the operator may be unable to create a replacement, so it stops no running
                // member.
                let has_ended = |member: &_| pods.get(member).is_some_and(|pod| pod.ended);
                owners::skip_disruptions(&mut planned, has_ended);
            }
            // Repair the members even if the API server rejects another object, for example a
            // Service with an invalid annotation.
            Ok(()) | Err(ReconcileError::Apply(_) | ReconcileError::MissingApi(_)) => {}
            // Any other error, such as a lost leadership or unwritten certificates, stops all
            // steps.
            Err(_) => return result,
        }

        // This precedes the steps. Otherwise the zone of a leaving Pod would count as taken when
        // its successor is scheduled.
        self.label_leaving_pods(context, desired, observation)
            .await?;
        let executed = self.execute(inputs, desired, &planned, cache);
        let executed = executed.await;

        // The preflight Pods are updated even after a failed step.
        let (states, kubernetes) = ((desired, &observation.observed), &observation.kubernetes);
        let preflight = self.update_preflight_pods(inputs, states, kubernetes, cache);
        executed.and(result).and(preflight.await)
    }

    /// The release to roll out. While the cluster does not answer, its version comes from the status.
    fn target(&self, cluster: &ImCluster, observation: &Observation<C::Admin>) -> Target {
        let (status, report) = (cluster.status.as_ref(), observation.report.as_ref());
        let version = report.map(|report| report.cluster_version);
        let version = version.or(status.and_then(|status| status.cluster_version));
        let kubernetes = &observation.kubernetes;
        let known = releases::learn(status, kubernetes, report);
        resolve::target(cluster, &self.images, &known, &kubernetes.running, version)
    }

    /// Queries the cluster, and combines the result with the Kubernetes objects.
    async fn observe(
        &self,
        cluster: &ImCluster,
        objects: &Objects,
        cache: &ApplyCache,
    ) -> Observation<C::Admin> {
        let name = cluster.name_any();
        let namespace = cluster.namespace().unwrap_or_default();
        let kubernetes = observe::parse(cluster, objects);
        let addresses = MemberAddresses {
            cluster: &name,
            namespace: &namespace,
        };

        let candidates = kubernetes.candidates(cache.believed.clone());
        let credentials = cache.credentials.as_ref();
        let asked = views::ask(&self.connect, &candidates, credentials, &addresses).await;
        let (report, mut diagnosis, mut admin) = (asked.report, asked.diagnosis, asked.admin);

        let answer = report.as_ref().map(|report| report.cluster.clone());
        let observed = kubernetes.observed(now_s(), answer.map_err(Clone::clone));
        let mut report = report.ok();
        if observed.other_cluster.is_some() {
            // The members belong to a wrong cluster. Nothing of it may reach the status, the claims or
            // the join token.
            (report, admin, diagnosis) = (None, None, None);
        }

        Observation {
            kubernetes,
            observed,
            report,
            diagnosis,
            admin,
        }
    }

    fn must_lead(&self) -> Result<(), ReconcileError> {
        if self.leadership.leads() {
            Ok(())
        } else {
            Err(ReconcileError::NotLeading)
        }
    }

    /// Writes the status, and warns once about a failed rollout, and a placement that the cluster rejects.
    async fn write_status(
        &self,
        cluster: &ImCluster,
        facts: &Facts<'_>,
    ) -> Result<(), ReconcileError> {
        let before = cluster.status.clone().unwrap_or_default();
        let status = status::status(facts, &before);
        self.patch_status(cluster, &before, &status).await?;

        let failure = |status: &ImClusterStatus| status.rollout.as_ref()?.message.clone();
        if let Some(note) = failure(&status).filter(|_| failure(&before).is_none()) {
            self.events.warning(cluster, "RolloutFailed", &note).await;
        }
        let mistake = status::placement_mistake(&status);
        if let Some(note) = mistake.filter(|_| mistake != status::placement_mistake(&before)) {
            self.events
                .warning(cluster, status::INVALID_PLACEMENT, note)
                .await;
        }
        Ok(())
    }

    /// Writes the status if it differs from `before`.
    async fn patch_status(
        &self,
        cluster: &impl ResourceExt,
        before: &ImClusterStatus,
        status: &ImClusterStatus,
    ) -> Result<(), ReconcileError> {
        if before == status {
            return Ok(());
        }
        self.must_lead()?;
        let namespace = cluster.namespace().unwrap_or_default();
        let clusters: Api<StoredCluster> = Api::namespaced(self.client.clone(), &namespace);
        let body = json!({
            "apiVersion": ImCluster::api_version(&()),
            "kind": ImCluster::kind(&()),
            // A status that continues an outdated one could undo a verdict.
            "metadata": {
                "name": cluster.name_any(),
                "uid": cluster.uid(),
                "resourceVersion": cluster.resource_version(),
            },
            "status": status,
        });
        let (name, params) = (
            cluster.name_any(),
            PatchParams::apply(FIELD_MANAGER).force(),
        );
        match clusters
            .patch_status(&name, &params, &Patch::Apply(&body))
            .await
        {
            // The watch reports the newer version, and so starts the next reconciliation.
            Err(kube::Error::Api(conflict)) if conflict.code == 409 => Ok(()),
            result => Ok(result.map(drop)?),
        }
    }
}

/// Returns the time until the next reconciliation. `is_rejected` says that the cluster has rejected the
/// settings of the spec.
fn next_interval<A>(
    desired: &DesiredState,
    observation: &Observation<A>,
    planned: &Plan,
    is_rejected: bool,
) -> Duration {
    // No watch reports the end of an election or of a rebalancing, so the operator polls for them.
    let diagnosis = observation.diagnosis.as_ref();
    let is_available = diagnosis.is_some_and(|diagnosis| diagnosis.is_available);
    let report = observation.report.as_ref();
    let rebalances = report.is_some_and(|report| report.remaining_work.is_some());

    if planned.is_empty() && (is_available || desired.hibernated) && !rebalances {
        IDLE
    } else if is_rejected && planned.steps.len() == 1 && planned.blockers.is_empty() {
        // The only step is the update of the settings that was just rejected.
        REJECTED
    } else {
        BUSY
    }
}

fn context<'a>(
    cluster: &'a ImCluster,
    name: &'a str,
    namespace: &'a str,
    target: &Target,
) -> Context<'a> {
    Context {
        cluster,
        name,
        namespace,
        version: target.version.clone(),
        image: target.image.clone(),
    }
}

/// Wraps objects from the API server as a cache would.
fn shared<K>(items: Vec<K>) -> Vec<Arc<K>> {
    items.into_iter().map(Arc::new).collect()
}

fn now_s() -> u64 {
    u64::try_from(Timestamp::now().as_second()).unwrap_or_default()
}
