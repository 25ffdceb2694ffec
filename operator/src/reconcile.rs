//! Reconciles one ImCluster: observe → resolve → plan → apply → status.
//!
//! The only state in memory is [`ApplyCache`], which saves requests and may be lost at any time. It
//! has the hash of the applied objects, the certificates, and whether an object was changed or
//! deleted externally.

mod certificates;
mod claims;
mod owners;
mod preflight;
mod shards;
mod shared;
mod steps;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use carillon_crds::{ImCluster, ImClusterStatus};
use carillon_operator_plan::{
    DesiredState, MemberName, Members, ObservedState, Plan, Preflight, Step, plan,
};
use futures_util::future::join;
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
use crate::known::ObjectVersions;
use crate::lease::Leadership;
use crate::maintenance::Rollouts;
use crate::observe::{self, Kubernetes, Objects};
use crate::placement;
use crate::problems::Diagnosis;
use crate::queue::{Key, key};
use crate::resolve::{self, NodeImages, Target};
use crate::scaling;
use crate::secrets::{self, SecretsError};
use crate::specs::{self, StoredCluster};
use crate::status::{self, Facts, Failure};

/// Interval between reconciliations without and with open work.
const IDLE: Duration = Duration::from_secs(30);
const BUSY: Duration = Duration::from_secs(3);
/// Interval between two attempts with settings that the cluster rejects, without other work.
const REJECTED: Duration = Duration::from_secs(10);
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
    fn namespace_ends(&self) -> bool {
        match self {
            ReconcileError::Kube(error) | ReconcileError::Secrets(SecretsError::Kube(error)) => {
                apply::namespace_ends(error)
            }
            ReconcileError::Apply(error) | ReconcileError::Secrets(SecretsError::Apply(error)) => {
                error.request().is_some_and(apply::namespace_ends)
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
        let mistake = format!("the spec is not applied: {mistake}");
        let before = stored.status.clone().unwrap_or_default();
        if before
            .conditions
            .iter()
            .all(|condition| condition.message != mistake)
        {
            self.events.warning(stored, "InvalidSpec", &mistake).await;
        }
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
        let target = resolve::target(&cluster, &self.images, &[], None);
        let files = config::files(&context(&cluster, &name, &namespace, &target));
        files.map_err(|error| format!("spec.config: {error}"))?;
        Ok(cluster)
    }

    /// With a `mistake`, `cluster` has the last valid spec in place of its own.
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
        // The ImCluster is about to be deleted, too. A watch reports that.
        if cache.namespace_ends.is_some() && cache.namespace_ends == cluster.uid() {
            return Ok(IDLE);
        }
        cache.dirty |= self.take_dirty(&(namespace.clone(), name.clone()));
        if cache.credentials.is_none() {
            // This is the first reconciliation of this leader. Get the credentials first, so that
            // the status is based on the cluster.
            cache.credentials = secrets::credentials(&self.client, &namespace, &name).await?;
        }
        let observation = self.observe(cluster, objects, &cache).await;
        let target = self.target(cluster, &observation);
        let context = context(cluster, &name, &namespace, &target);
        let files = config::files(&context)?;
        let mut desired = resolve::desired(&context, &files, target.unsupported_upgrade.clone());
        let (observed, kubernetes) = (&observation.observed, &observation.kubernetes);
        let damping = scaling::damp(cluster, observed, &mut desired);
        let update_pending =
            self.hold_back_operator_changes(&context, (observed, kubernetes), &mut desired);
        if cluster.spec.topology.repair && cache.repair.allows(Instant::now()) {
            desired.places = placement::places(&cluster.spec, &objects.hosts);
        }
        let members = Members::of(&desired, observed);
        if cache
            .repair
            .observe(&members, desired.nodes, Instant::now())
        {
            let note = "a new member found no better place; the next attempt is in 6 hours";
            self.events.warning(cluster, "RepairPostponed", note).await;
        }
        if observed.cluster_made.is_none() || observed.cluster.is_err() {
            // A restored cluster has a new one, and a withdrawn restore needs the old one again.
            cache.join_token = None;
        }
        let mut planned = plan(&desired, observed);
        if !planned.is_empty() && !desired.paused && !desired.stops(observed) {
            // The invalid spec may be an attempt to withdraw the rollout or the restore.
            let is_changing =
                observed.is_replaced || members.all.iter().any(|member| member.outdated(&desired));
            desired.preflight = match mistake.filter(|_| is_changing) {
                Some(mistake) => Preflight::Failed(mistake.to_owned()),
                None => {
                    let states = (&desired, observed);
                    let preflight =
                        self.preflight(&context, &files, states, kubernetes, &mut cache);
                    preflight.await
                }
            };
            planned = plan(&desired, observed);
        }
        if mistake.is_some() {
            // A restore cannot be withdrawn after this step.
            let steps = &mut planned.steps;
            steps.retain(|step| !matches!(step, Step::CompleteRestore { .. }));
        }
        // Also while the cluster is paused: it can be deleted then.
        let owners = self.update_owners(cluster, objects, &mut cache).await;
        let deletion_policy = owners.is_ok().then_some(cluster.spec.deletion_policy);
        let result = if desired.paused {
            Ok(())
        } else {
            self.change(
                &context,
                &files,
                &observation,
                &desired,
                &planned,
                &mut cache,
            )
            .await
        };
        let claims = self.update_claim_metadata(cluster, objects, &mut cache);
        let result = result.and(owners).and(claims.await);
        if result.as_ref().is_err_and(ReconcileError::namespace_ends) {
            tracing::info!("namespace is being deleted; creating no more objects in it");
            cache.namespace_ends = cluster.uid();
            return Ok(IDLE);
        }
        let is_settled = planned.is_empty();
        let diagnosis = observation.diagnosis.as_ref();
        // No watch reports the end of an election.
        let is_available = diagnosis.is_some_and(|diagnosis| diagnosis.is_available);
        let report = observation.report.as_ref();
        let rebalances = report.is_some_and(|report| report.remaining_work.is_some());
        let is_rejected = matches!(result, Err(ReconcileError::SettingsRejected(_)));
        let after = if is_settled && (is_available || desired.hibernated) && !rebalances {
            IDLE
        } else if is_rejected && planned.steps.len() == 1 && planned.blockers.is_empty() {
            REJECTED
        } else {
            BUSY
        };
        let invalid = mistake.map(|mistake| Failure {
            reason: "InvalidSpec",
            message: mistake.to_owned(),
        });
        if let Some(reason) = &damping.wait {
            planned.stabilizes(reason);
        }
        let mut certificates = cache.certificates.clone();
        if let Some(rotation) = cache.rotation.as_ref().filter(|_| !desired.paused) {
            planned.rotates(&rotation.blocker);
            if let Some(certificates) = &mut certificates {
                certificates.rotation = Some(rotation.blocker.clone());
            }
        }
        let facts = Facts {
            generation: cluster.meta().generation,
            now: Time(Timestamp::now()),
            name: &name,
            namespace: &namespace,
            desired: &desired,
            observed: &observation.observed,
            plan: &planned,
            target: &target,
            cluster: observation.report.as_ref(),
            kubernetes,
            update_pending,
            scaling: damping.status,
            backups: observed
                .cluster_made
                .as_ref()
                .and_then(|id| backups::summary(id, &objects.backups, cache.archived_since)),
            certificates,
            deletion_policy,
            diagnosis,
            console_url: console::url(&context),
            valid_spec: json!(cluster.spec).to_string(),
            good_spec: specs::next_good(&context, &desired, observed, kubernetes),
            failure: invalid.or_else(|| result.as_ref().err().map(ReconcileError::failure)),
        };
        // Before the status, so that the shards of a small cluster are current when it is Ready.
        self.update_shards(&context, report, objects).await?;
        self.write_status(cluster, &facts).await?;
        // This rollout stops no member, so another one may have its turn. One that has broken its
        // cluster keeps it: the operator's change may break other clusters, too.
        if is_settled || desired.paused || matches!(desired.preflight, Preflight::Failed(_)) {
            self.rollouts.end(&(namespace, name));
        }
        // The back-off after an error would delay the repair of members.
        if !is_rejected {
            result?;
        }
        Ok(if desired.paused {
            after
        } else {
            cache.again_after(after)
        })
    }

    /// Applies the objects and runs the steps, as far as no foreign object is in their way. A new
    /// cluster with a name conflict gets no object at all.
    async fn change(
        &self,
        context: &Context<'_>,
        files: &NodeFiles,
        observation: &Observation<C::Admin>,
        desired: &DesiredState,
        planned: &Plan,
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        let mut planned = planned.clone();
        let set = &observation.kubernetes.selection.active;
        let conflict = self
            .skip_conflicting_members(context, files, set, &mut planned)
            .await?;
        let mut members = observation.kubernetes.members();
        let is_new = members.is_empty();
        members.extend(planned.created_pods());
        // These members get their certificates all the same: the preflight Pod needs one.
        steps::skip_unchecked_members(context.cluster, (desired, observation), &mut planned);
        let members: Vec<MemberName> = members.into_iter().collect();
        let ca = cache
            .credentials
            .as_ref()
            .map(|credentials| credentials.ca.clone());
        let inputs = ObjectInputs {
            members: &members,
            files,
            files_in_use: &observation.kubernetes.files,
            missing_kinds: &self.discovery.missing_kinds().await,
            ca: ca.as_deref(),
        };
        let mut all = objects::all(context, &inputs);
        if desired.stops(&observation.observed) {
            // A budget without Pods counts as violated, and common alerts report that.
            all.retain(|object| object.kind != DISRUPTION_BUDGET);
        }
        if is_new {
            let shared = self.cluster_conflict(context, &all).await?;
            if let Some(conflict) = conflict.clone().or(shared) {
                return Err(conflict.into());
            }
        }
        let applied = self
            .apply_cluster_objects(context, &inputs, &all, observation, cache)
            .await;
        let result = applied.and(conflict.map_or(Ok(()), |conflict| Err(conflict.into())));
        match &result {
            // Members that have their certificates can still be repaired.
            Err(error) if error.is_name_conflict() || error.is_of_provided_ca() => {
                let pods = &observation.observed.pods;
                let has_ended = |member: &_| pods.get(member).is_some_and(|pod| pod.ended);
                owners::skip_disruptions(&mut planned, has_ended);
            }
            // Repair the members even if the API server rejects another object, for example a
            // Service with an invalid annotation.
            Ok(()) | Err(ReconcileError::Apply(_) | ReconcileError::MissingApi(_)) => {}
            Err(_) => return result,
        }
        self.label_leaving_pods(context, desired, observation)
            .await?;
        let executed = self.execute(context.cluster, desired, &planned, observation, cache);
        let executed = executed.await;
        let (states, kubernetes) = ((desired, &observation.observed), &observation.kubernetes);
        let preflight = self.update_preflight_pods(context, files, states, kubernetes, cache);
        executed.and(result).and(preflight.await)
    }

    fn target(&self, cluster: &ImCluster, observation: &Observation<C::Admin>) -> Target {
        let known = cluster
            .status
            .as_ref()
            .and_then(|status| status.cluster_version);
        let version = observation
            .report
            .as_ref()
            .map(|report| report.cluster_version)
            .or(known);
        resolve::target(
            cluster,
            &self.images,
            &observation.kubernetes.running,
            version,
        )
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
        let (mut admin, mut diagnosis) = (None, None);
        let mut report = Err("the certificates are not issued yet".to_owned());
        if let Some(credentials) = &cache.credentials {
            match self
                .connect
                .connect(&kubernetes.endpoints, credentials)
                .await
            {
                Ok(connected) => {
                    // The plan decides which members restart. Asking for all of them is cheap.
                    let members = kubernetes.members();
                    // The diagnosis needs no quorum, so it may succeed alone.
                    let answer = connected.observe(&addresses, &members);
                    let (answer, diagnosed) = join(answer, connected.diagnose()).await;
                    // Without it, nothing shows that the spec fits the data.
                    report = match (answer, &diagnosed) {
                        (Ok(mut answer), Ok(diagnosed)) => {
                            answer.cluster.mismatches = diagnosed.mismatches.clone();
                            Ok(answer)
                        }
                        (Err(error), _) => Err(error.to_string()),
                        (_, Err(error)) => Err(error.to_string()),
                    };
                    diagnosis = diagnosed.ok();
                    admin = Some(connected);
                }
                Err(error) => report = Err(error.to_string()),
            }
        }
        let answer = report.as_ref().map(|report| report.cluster.clone());
        let observed = kubernetes.observed(now_s(), answer.map_err(Clone::clone));
        let mut report = report.ok();
        if observed.other_cluster.is_some() {
            // Nothing of that cluster may reach the status, the claims or the join token.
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

    async fn write_status(
        &self,
        cluster: &ImCluster,
        facts: &Facts<'_>,
    ) -> Result<(), ReconcileError> {
        let before = cluster.status.clone().unwrap_or_default();
        let status = status::status(facts, &before);
        self.patch_status(cluster, &before, &status).await?;
        let mistake = status::placement_mistake(&status);
        if let Some(note) = mistake.filter(|_| mistake != status::placement_mistake(&before)) {
            self.events
                .warning(cluster, status::INVALID_PLACEMENT, note)
                .await;
        }
        Ok(())
    }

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
            "metadata": {"name": cluster.name_any(), "uid": cluster.uid()},
            "status": status,
        });
        let params = PatchParams::apply(FIELD_MANAGER).force();
        clusters
            .patch_status(&cluster.name_any(), &params, &Patch::Apply(&body))
            .await?;
        Ok(())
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

fn shared<K>(items: Vec<K>) -> Vec<Arc<K>> {
    items.into_iter().map(Arc::new).collect()
}

fn now_s() -> u64 {
    u64::try_from(Timestamp::now().as_second()).unwrap_or_default()
}
