//! Applies the objects that the members share: Services, certificates, configuration and policies.
//!
//! The reconciler calls this before it runs any step, because new Pods need these objects. It runs
//! every few seconds, so it writes only the objects that have changed. It checks the certificates
//! and prunes only if the set of objects has changed, or another party has changed one. Only a
//! success is recorded, so each failure is retried.
//!
//! Only the leading instance of the operator may write. It can lose the leadership during a
//! reconciliation, so `must_lead` precedes each group of writes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::json;

use super::{Observation, ReconcileError, Reconciler};
use crate::apply_cache::{ApplyCache, CheckedObject, CheckedObjects};
use crate::build::kinds::{Object, POD_MONITOR, SECRET};
use crate::build::objects::{self, ObjectInputs};
use crate::build::{Context, console, push};
use crate::cluster::{Admin as _, Connect};
use crate::secrets::{self, SecretsError};

/// Time for which a reconciliation waits for the object store of the log archive.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Hashes everything whose change requires a check of the certificates, or pruning.
/// `files_in_use` has the hashes of the configurations that Pods use. When the last Pod leaves one,
/// the result changes, so that `prune_unused` runs and deletes it.
fn inputs_hash(context: &Context<'_>, all: &[Object], files_in_use: &[String]) -> String {
    let names: Vec<_> = all.iter().map(|one| (one.kind.kind, &one.name)).collect();
    let metadata = context.metadata(context.name);
    // The certificates and the VAPID key are not in `all`. They depend on these.
    let spec = &context.cluster.spec;
    let (tls, per_member) = (&spec.tls, &spec.service.per_member);
    let keys = context.generated_secrets();
    let inputs = json!([names, metadata, files_in_use, tls, per_member, keys]);
    crate::build::hash(inputs.to_string().as_bytes())
}

impl<C: Connect> Reconciler<C> {
    /// Applies the objects outside of the members, unless they are up to date.
    pub(super) async fn apply_cluster_objects(
        &self,
        context: &Context<'_>,
        inputs: &ObjectInputs<'_>,
        all: &[Object],
        observation: &Observation<C::Admin>,
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        let hash = inputs_hash(context, all, &observation.kubernetes.files);
        let is_current = cache.is_current(&hash);
        cache.objects.begin();
        if !is_current {
            let known = &self.applier.known;
            cache
                .objects
                .expire(|kind, name| known.version(kind, context.namespace, name));
        }
        let now = Instant::now();
        // No watch reports a change of the join token or the log archive.
        let is_poll_due = !cache.checked_recently();

        let rotation = cache.rotation.as_ref();
        let is_rotation_due = rotation.is_some_and(|rotation| rotation.retry_at <= now);
        let mut certificates = Ok(());
        if !is_current || is_rotation_due || cache.is_ca_stale {
            self.must_lead()?;
            certificates = self
                .reconcile_certificates(context, inputs.members, cache)
                .await;
            cache.is_ca_stale &= certificates.is_err();
        }

        // New members read the join token from a Secret. Write it if it has changed, or if the
        // Secret may have. A failed call is ignored: the cluster may not exist yet.
        if (!is_current || is_poll_due || cache.join_token.is_none())
            && let Some(admin) = &observation.admin
            && let Ok(token) = admin.join_token().await
            && (!is_current || cache.join_token.as_ref() != Some(&token))
        {
            self.must_lead()?;
            let secret = secrets::join_token(context, &token);
            self.applier.apply(context.cluster, &secret).await?;
            cache.join_token = Some(token);
        }

        // A new archive has no range until its first backup is complete.
        if is_poll_due || cache.archived_since.is_none() {
            self.read_archive(context, observation, cache).await;
        }
        if is_poll_due {
            cache.checked_at = Some(now);
        }

        // Apply the objects even if the certificates have failed: a recreated Pod needs its configuration.
        let mut keys = Ok(());
        if !is_current {
            self.must_lead()?;
            keys = self.create_vapid_key(context).await;
            keys = keys.and(self.create_session_key(context).await);
        }
        let applied = self.apply_each(context, inputs, all, &mut cache.objects);
        certificates.and(keys).and(applied.await)?;

        // Only after a complete success, so that no object is deleted before its replacement exists.
        if !is_current && !cache.objects.is_unfinished {
            self.prune_unused(context, inputs, all).await?;
            cache.applied(hash);
        }
        Ok(())
    }

    /// Applies the objects that have changed. Continues after an error, and returns the first.
    async fn apply_each(
        &self,
        context: &Context<'_>,
        inputs: &ObjectInputs<'_>,
        all: &[Object],
        checked: &mut CheckedObjects,
    ) -> Result<(), ReconcileError> {
        let names: BTreeSet<_> = all.iter().map(|one| (one.kind, &*one.name)).collect();
        checked.retain(|kind, name| kind == SECRET || names.contains(&(kind, name)));

        let mut first_error = None;
        for object in all {
            let (kind, name) = (object.kind, &object.name);
            let version = || self.applier.known.version(kind, context.namespace, name);
            // `missing_kinds` has the optional kinds that the last discovery did not find.
            let wanted = json!([object.body, inputs.missing_kinds.contains(&kind)]);
            let wanted = crate::build::hash(wanted.to_string().as_bytes());
            if checked.get(kind, name, &wanted).is_some() || checked.defers(version().is_some()) {
                continue;
            }

            self.must_lead()?;
            let result = self.applier.apply(context.cluster, object).await;
            if result.is_ok() {
                let (version, until_s) = (version(), None);
                checked.insert(
                    kind,
                    name.clone(),
                    CheckedObject {
                        wanted,
                        version,
                        until_s,
                    },
                );
            }
            match result {
                // `is_overtaken` includes 404, which for an apply means that the kind's API is
                // missing. Monitoring may be skipped then, but the spec's routes may not.
                Err(error) if object.kind == POD_MONITOR && error.is_overtaken() => {
                    tracing::info!(%error, "PodMonitor API is gone; skipping PodMonitors");
                    self.discovery.invalidate().await;
                }
                Err(error)
                    if inputs.missing_kinds.contains(&object.kind) && error.is_overtaken() =>
                {
                    first_error.get_or_insert(ReconcileError::MissingApi(object.kind.kind));
                }
                Err(error) => {
                    first_error.get_or_insert(error.into());
                }
                // The API was just installed.
                Ok(()) if inputs.missing_kinds.contains(&object.kind) => {
                    self.discovery.invalidate().await;
                }
                Ok(()) => {}
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Deletes the ImCluster's shared objects that are not in `all`, unless a Pod still uses them.
    async fn prune_unused(
        &self,
        context: &Context<'_>,
        inputs: &ObjectInputs<'_>,
        all: &[Object],
    ) -> Result<(), ReconcileError> {
        for kind in objects::PRUNED {
            if inputs.missing_kinds.contains(&kind) {
                continue;
            }
            let kept = |name: &str| {
                let applied = all
                    .iter()
                    .any(|object| object.kind == kind && object.name == name);
                applied || objects::stays(context, inputs, kind, name)
            };
            self.applier.prune(context.cluster, kind, kept).await?;
        }
        Ok(())
    }

    /// Creates the VAPID key if the spec needs it and it does not exist. It is never replaced: all
    /// subscriptions of browsers depend on it.
    async fn create_vapid_key(&self, context: &Context<'_>) -> Result<(), ReconcileError> {
        let Some(name) = push::generated_secret(context) else {
            return Ok(());
        };
        let cluster = context.cluster;
        if self.applier.check(cluster, SECRET, &name).await?.is_some() {
            return Ok(());
        }
        let key = crate::tls::create_vapid_key().map_err(SecretsError::from)?;
        let secret = push::vapid_secret(context, &key);
        self.applier.create(cluster, &secret).await?;
        let note = format!("created a key for Web Push in the Secret {name}");
        self.events.normal(cluster, "VapidKeyCreated", &note).await;
        Ok(())
    }

    /// Creates the console's session key if the spec needs it and it does not exist. The Secret stays
    /// when the console is turned off: Pods of older revisions mount it.
    async fn create_session_key(&self, context: &Context<'_>) -> Result<(), ReconcileError> {
        let Some(name) = console::generated_secret(context) else {
            return Ok(());
        };
        let cluster = context.cluster;
        if self.applier.check(cluster, SECRET, &name).await?.is_some() {
            return Ok(());
        }
        let secret = console::session_keys_secret(context, &crate::tls::create_session_key());
        self.applier.create(cluster, &secret).await?;
        let note = format!("created a key for the console's sessions in the Secret {name}");
        self.events
            .normal(cluster, "SessionKeyCreated", &note)
            .await;
        Ok(())
    }

    /// Reads how far the log archive reaches back. After an error the last result stays.
    async fn read_archive(
        &self,
        context: &Context<'_>,
        observation: &Observation<C::Admin>,
        cache: &mut ApplyCache,
    ) {
        let backups = context.cluster.spec.backups.as_ref();
        let Some(archive) = backups.and_then(|backups| backups.log_archive.as_ref()) else {
            cache.archived_since = None;
            return;
        };
        if let (Some(admin), Some(report)) = (&observation.admin, &observation.report) {
            let since = admin.archived_since(&archive.store, &report.cluster.id);
            if let Ok(Ok(since)) = tokio::time::timeout(ARCHIVE_TIMEOUT, since).await {
                cache.archived_since = since;
            }
        }
    }
}
