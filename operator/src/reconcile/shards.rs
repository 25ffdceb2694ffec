//! Keeps the `ImShard` objects of a cluster up to date.
//!
//! An `ImShard` only shows the state of one shard in `kubectl get imshards`. The reconciler calls
//! this before it writes the status. [`shards::changes`] decides what to write; `report` is `None`
//! if the cluster does not answer.

use kube::api::{Patch, PatchParams};

use super::{ReconcileError, Reconciler};
use crate::apply::{self, api_message};
use crate::build::kinds::SHARD;
use crate::build::{Context, FIELD_MANAGER};
use crate::cluster::{ClusterReport, Connect};
use crate::observe::Objects;
use crate::shards::{self, Change};

impl<C: Connect> Reconciler<C> {
    /// Makes a bounded number of requests. Their watch events start the next reconciliation. A
    /// failed one is only an event: the cluster does not depend on these objects.
    pub(super) async fn update_shards(
        &self,
        context: &Context<'_>,
        report: Option<&ClusterReport>,
        objects: &Objects,
    ) -> Result<(), ReconcileError> {
        // An object that cannot be decoded counts as missing.
        let stored = objects.shards.iter();
        let stored: Vec<_> = stored.filter_map(|shard| shard.0.as_ref().ok()).collect();
        let reported = report.map(|report| report.shard_list.as_slice());
        let (client, namespace) = (&self.client, context.namespace);
        let params = PatchParams::apply(FIELD_MANAGER).force();
        for change in shards::changes(context, reported, &stored) {
            // Only the elected instance of the operator may write. Losing that role is the only
            // error that this function returns.
            self.must_lead()?;
            let failure = match change {
                Change::Write(object) => {
                    let (api, patch) = (
                        apply::api(client, namespace, SHARD),
                        Patch::Apply(&object.body),
                    );
                    let error = api.patch(&object.name, &params, &patch).await.err();
                    error.map(|error| {
                        format!("apply ImShard {}: {}", object.name, api_message(&error))
                    })
                }
                Change::Delete { name, uid } => {
                    // `None` leaves the grace period as it is.
                    let deleted = apply::delete(client, namespace, SHARD, &name, &uid, None).await;
                    // The object was replaced since it was read. The next reconciliation sees the
                    // new one.
                    let error = deleted.err().filter(|error| !error.is_overtaken());
                    error.map(|error| error.to_string())
                }
            };
            if let Some(failure) = failure {
                let note = format!("'kubectl get imshards' is outdated: {failure}");
                self.events
                    .warning(context.cluster, "ShardsOutdated", &note)
                    .await;
                // The other requests would probably fail alike. The next reconciliation retries.
                break;
            }
        }
        Ok(())
    }
}
