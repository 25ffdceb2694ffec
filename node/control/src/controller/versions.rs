//! Finalizes the upgrade to the next cluster version when all nodes have supported it for long
//! enough. Owns no state.
//!
//! The **cluster version** selects the commands and formats that all nodes use. After it rises, no
//! node can return to a release that lacks it. The wait leaves operators time for such a rollback.
//!
//! Invariant: the upgrade is proposed only while every node that is not lost is reachable and
//! supports the version.

use super::Planner;
use crate::map::{FinalizeUpgrade, MetaCommand, upgrade_blockers};

impl Planner<'_> {
    pub(super) fn plan_version(&mut self) {
        let to = self.state.cluster_version.next();
        let after_ms = u64::from(self.state.settings.finalize_upgrade_after_s) * 1_000;
        let supported_ms = self.observed.next_version_ms;
        // A setting of 0 means "only on request". A time of 0 means that a node lacks the version.
        if after_ms == 0 || supported_ms == 0 {
            return;
        }
        let left_ms = after_ms.saturating_sub(supported_ms) as i64;
        self.plan.finalize_upgrade_at = Some(self.observed.now.later(left_ms));
        if left_ms > 0 {
            return;
        }

        let blockers = upgrade_blockers(self.state, |node| self.observed.supported(node));
        match blockers.into_iter().next() {
            None => {
                let at = self.observed.now;
                self.propose_change(MetaCommand::FinalizeUpgrade(FinalizeUpgrade { to, at }));
            }
            Some(why) => self.add_blocker(
                None,
                None,
                format!("the upgrade to cluster version {to} waits: {why}"),
            ),
        }
    }
}
