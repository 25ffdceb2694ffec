//! Waits until recovered shards have a leader. The survivor's node does the actual work. Owns no
//! state.
//!
//! An operator starts a **recovery** when most replicas of a shard are lost. One remaining replica,
//! the **survivor**, gets a new id (`recovery.to`), and forms a new Raft group alone.
//!
//! Invariant: a recovery finishes only when the new replica leads a committed group that consists
//! of itself alone. Other replicas of the shard are added only after that.

use super::Planner;
use crate::map::{FinishRecovery, MetaCommand};

impl Planner<'_> {
    pub(super) fn plan_recoveries(&mut self) {
        let state = self.state;
        for (shard_id, recovery) in &state.recoveries {
            let (shard_id, to) = (*shard_id, recovery.to);
            // Only a leader reports a shard. `changing` means that its voters are not committed
            // yet.
            let observed = self.observed.shards.get(&shard_id);
            if observed.is_some_and(|observed| !observed.changing && observed.voters == [to]) {
                self.propose_change(MetaCommand::FinishRecovery(FinishRecovery {
                    shard_id,
                    replica_id: to.replica_id,
                    at: self.observed.now,
                }));
                continue;
            }
            let node = to.node_id;
            let text = if self.observed.is_up(node) {
                format!("node {node} recovers shard {shard_id} from its replica")
            } else {
                format!(
                    "shard {shard_id} is being recovered on node {node}, which is unreachable; \
                     restart the node, or mark it lost and recover the shard from another replica"
                )
            };
            self.add_shard_blocker(shard_id, text);
        }
    }
}
