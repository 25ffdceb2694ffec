//! Keeps an upgrade open while the spec may ask for its rollback.
//!
//! The cluster *finalizes* an upgrade automatically after a delay, and then the old release cannot start.
//! The plan sets that delay together with all other settings. But a pause, an error or a rejected
//! setting stops the plan, and does not stop the cluster's clock. So the cancellation is a call of
//! its own, and the plan only restores the delay.

use carillon_operator_plan::{ClusterSettings, DesiredState};

use super::{Inputs, Observation, Reconciler};
use crate::cluster::{Admin as _, Connect, MemberAddresses};

/// Whether a node has a newer cluster version than the cluster, or an unreachable one may have.
pub(super) fn may_be_pending<A>(observation: &Observation<A>) -> bool {
    let report = observation.report.as_ref();
    report.is_some_and(|report| report.has_newer_node != Some(false))
}

impl<C: Connect> Reconciler<C> {
    /// Turns the automatic finalization off if `desired` says so, and changes no other setting. A
    /// failure stops no repair: the next reconciliation tries again.
    pub(super) async fn cancel_finalization(
        &self,
        inputs: &Inputs<'_, C::Admin>,
        desired: &DesiredState,
    ) {
        let (context, observation) = (inputs.context, inputs.observation);
        let (Some(admin), Some(report)) = (&observation.admin, &observation.report) else {
            return;
        };
        let current = &report.cluster.settings;
        let is_due = desired.update_strategy.finalize_after_s == 0
            && current.finalize_upgrade_after_s != 0
            && may_be_pending(observation);
        if !is_due || !self.leadership.leads() {
            return;
        }

        let addresses = MemberAddresses {
            cluster: context.name,
            namespace: context.namespace,
        };
        let next = ClusterSettings {
            finalize_upgrade_after_s: 0,
            ..current.clone()
        };
        if let Err(error) = admin.update_cluster_settings(&addresses, &next).await {
            let note =
                format!("cannot cancel the finalization of the upgrade; will retry: {error}");
            self.events
                .warning(context.cluster, "StepFailed", &note)
                .await;
        }
    }
}
