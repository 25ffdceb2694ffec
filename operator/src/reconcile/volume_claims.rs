//! Gives existing claims the labels and annotations of `spec.storage`.
//!
//! The watch strips all keys but the operator's own, so only a request shows whether a claim is
//! current. `checked_claims` has a hash of each claim's version together with the wanted keys. So a
//! claim is read once after each change of either, and not in each reconciliation.
//!
//! A *claim* is a PersistentVolumeClaim, and a *member* is a Pod of the cluster with its volumes.

use std::collections::BTreeSet;

use carillon_crds::ImCluster;
use carillon_operator_plan::Uid;
use kube::ResourceExt;
use serde_json::json;

use super::{ReconcileError, Reconciler};
use crate::apply;
use crate::apply_cache::{ApplyCache, CHECKS_MAX};
use crate::build::kinds::CLAIM;
use crate::build::{SPEC_KEYS_ANNOTATION, claim_metadata, hash};
use crate::cluster::Connect;
use crate::observe::{self, Objects};

impl<C: Connect> Reconciler<C> {
    /// Reads each claim that has changed, or whose part of the spec has, and corrects it. The cache
    /// of the watch lacks these keys.
    pub(super) async fn update_claim_metadata(
        &self,
        cluster: &ImCluster,
        objects: &Objects,
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        if cluster.spec.paused {
            return Ok(());
        }
        let storage = &cluster.spec.storage;
        let has_keys = !storage.labels.is_empty() || !storage.annotations.is_empty();
        let namespace = cluster.namespace().unwrap_or_default();
        let (mut checked, mut reads) = (BTreeSet::new(), 0);
        for claim in &objects.claims {
            // The annotation lists keys of an earlier spec, which may have to be removed.
            // Claims that are being deleted, or that belong to no member of this cluster, are left
            // alone.
            let is_affected = has_keys || claim.annotations().contains_key(SPEC_KEYS_ANNOTATION);
            if !is_affected
                || claim.metadata.deletion_timestamp.is_some()
                || observe::member(cluster, CLAIM, &claim.metadata).is_none()
            {
                continue;
            }
            let (name, version) = (claim.name_any(), claim.resource_version());
            let state = json!([name, version, storage.labels, storage.annotations]);
            let state = hash(state.to_string().as_bytes());
            let is_due = !cache.checked_claims.contains(&state);
            reads += usize::from(is_due);
            if is_due && reads > CHECKS_MAX {
                // A later reconciliation continues.
                continue;
            }
            if is_due
                && let Some(found) = self.applier.check(cluster, CLAIM, &name).await?
                && let Some(change) = claim_metadata::patch(storage, &found)
            {
                // Only the leading replica of the operator may write, and this one may have lost
                // the leadership during the read.
                self.must_lead()?;
                let uid = Uid(found.uid.unwrap_or_default());
                match apply::merge(&self.client, &namespace, CLAIM, &name, &uid, change).await {
                    // The claim was deleted or replaced since the read. The watch reports that.
                    Err(error) if error.is_overtaken() => {}
                    result => result?,
                }
            }
            // After a patch this is the hash of the old version, so the claim is read once more.
            checked.insert(state);
        }
        // Replacing the set drops the hashes of old versions.
        cache.checked_claims = checked;
        Ok(())
    }
}
