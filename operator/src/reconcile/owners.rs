//! Keeps an ImCluster and other objects apart: finds names that are taken, and sets the owners
//! of Pods, volume claims and retained Secrets.
//!
//! An object is *foreign* if it has a name that the ImCluster needs, and was not created for it. A
//! Pod that mounted such a claim or Secret would use another party's data. So the reconciler checks
//! all names before it creates a *member*, a Pod with its volumes.
//!
//! The operator has no finalizer. Kubernetes deletes exactly what the ImCluster owns, so the owner
//! references must follow `spec.deletionPolicy` in advance.

use carillon_crds::ImCluster;
use carillon_operator_plan::volume_sets::VolumeSet;
use carillon_operator_plan::{MemberName, Plan, Step, Volume};
use kube::{Resource, ResourceExt};

use super::{ReconcileError, Reconciler};
use crate::apply::{ApplyError, NameConflict};
use crate::apply_cache::ApplyCache;
use crate::build::config::NodeFiles;
use crate::build::kinds::{CLAIM, CONFIG_MAP, Kind, Object, POD, SECRET, SERVICE, SERVICE_ACCOUNT};
use crate::build::{Context, names};
use crate::cluster::Connect;
use crate::observe::Objects;
use crate::ownership;

/// Maximum number of Pods that one reconciliation creates. Each takes about 20 requests with its
/// other objects. Their watch events start the next reconciliation, which continues.
const CREATED_MAX: usize = 10;

/// The objects that the Pod of a member is or uses.
fn used_by(
    context: &Context<'_>,
    files: &NodeFiles,
    set: &VolumeSet,
    member: &MemberName,
) -> Vec<(Kind, String)> {
    let mut all = vec![
        (POD, member.to_string()),
        (CLAIM, names::claim_in(set, member, Volume::Data)),
        (SERVICE, member.to_string()),
        (SECRET, names::member_tls(member)),
        (SECRET, names::join_secret(context.name)),
        (CONFIG_MAP, names::config(context.name, &files.hash())),
    ];
    let generated = context.generated_secrets();
    all.extend(generated.into_iter().map(|name| (SECRET, name)));
    let template = &context.cluster.spec.pod_template;
    if template.service_account_name.is_none() {
        all.push((SERVICE_ACCOUNT, context.name.to_owned()));
    }
    let warm = context.cluster.spec.storage.warm.as_ref();
    all.extend(warm.map(|_| (CLAIM, names::claim_in(set, member, Volume::Warm))));
    all
}

impl<C: Connect> Reconciler<C> {
    async fn first_conflict(
        &self,
        cluster: &ImCluster,
        objects: impl IntoIterator<Item = (Kind, String)>,
    ) -> Result<Option<NameConflict>, ApplyError> {
        for (kind, name) in objects {
            match self.applier.check(cluster, kind, &name).await {
                Ok(_) => {}
                Err(ApplyError::NameConflict(conflict)) => return Ok(Some(conflict)),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Removes the steps that create a member whose Pod would use a foreign object, and those
    /// beyond `CREATED_MAX`. Returns the first foreign object.
    pub(super) async fn skip_conflicting_members(
        &self,
        context: &Context<'_>,
        files: &NodeFiles,
        set: &VolumeSet,
        planned: &mut Plan,
    ) -> Result<Option<NameConflict>, ApplyError> {
        let (mut first, mut created, mut free) = (None, 0, Vec::new());
        for member in planned.created_pods() {
            if created == CREATED_MAX {
                planned.skip_creation(&member);
                continue;
            }
            // The members share some of these objects, which need only one read.
            let mut used = used_by(context, files, set, &member);
            used.retain(|object| !free.contains(object));
            if let Some(conflict) = self.first_conflict(context.cluster, used.clone()).await? {
                planned.skip_creation(&member);
                first.get_or_insert(conflict);
            } else {
                free.extend(used);
                created += 1;
            }
        }
        Ok(first)
    }

    /// Returns the first foreign object among those of a cluster that belong to no member.
    /// `applied` has the objects that the reconciler is about to apply. It asks only for a new
    /// cluster, so that a conflict leaves no objects behind.
    pub(super) async fn cluster_conflict(
        &self,
        context: &Context<'_>,
        applied: &[Object],
    ) -> Result<Option<NameConflict>, ApplyError> {
        let secrets = [names::ca(context.name), names::admin_tls(context.name)];
        let mut all: Vec<(Kind, String)> = secrets.map(|name| (SECRET, name)).into();
        let generated = context.generated_secrets();
        all.extend(generated.into_iter().map(|name| (SECRET, name)));
        all.extend(
            applied
                .iter()
                .map(|object| (object.kind, object.name.clone())),
        );
        self.first_conflict(context.cluster, all).await
    }

    /// Adopts and releases objects, so that the garbage collector follows the deletion policy.
    pub(super) async fn update_owners(
        &self,
        cluster: &ImCluster,
        objects: &Objects,
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        let pods = objects.pods.iter().map(|pod| (POD, pod.meta()));
        let claims = objects.claims.iter().map(|claim| (CLAIM, claim.meta()));
        let is_current = pods
            .chain(claims)
            .all(|(kind, object)| ownership::change(cluster, kind, object).is_none());
        // Secrets have no cache. So they are read once for each generation of the spec.
        let spec = cluster.uid().zip(cluster.meta().generation);
        if is_current && cache.owners_match == spec {
            return Ok(());
        }
        // The watches may not have the newest objects.
        for kind in [CLAIM, SECRET, POD] {
            for object in self.applier.labelled(cluster, kind).await? {
                if let Some(change) = ownership::change(cluster, kind, &object) {
                    self.must_lead()?;
                    self.applier
                        .change_owner(cluster, kind, &object, change)
                        .await?;
                }
            }
        }
        cache.owners_match = spec;
        Ok(())
    }
}

/// Removes the steps that stop a member or delete something. After a name conflict or without a CA,
/// the operator may be unable to create their replacement.
pub(super) fn skip_disruptions(planned: &mut Plan, has_ended: impl Fn(&MemberName) -> bool) {
    planned.steps.retain(|step| match step {
        // A Pod that has ended serves no clients, so its deletion loses nothing.
        Step::DeletePod { member, .. } => has_ended(member),
        // An expansion and a hibernation need no replacement.
        Step::GrowVolume { .. } | Step::StopPods { .. } => true,
        // These only need fresh reads, and stop nothing.
        Step::CreatePod { .. } | Step::MarkRevision { .. } => true,
        step => !step.disrupts(),
    });
}
