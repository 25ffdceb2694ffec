//! Lets nodes resume their subscriptions at a new leader, at a cost that follows what has changed.
//!
//! A *topic* is something that a node's streams follow, such as a user's inbox or presence. A new
//! leader is *settled* once all nodes have resumed or timed out. Until then it takes the users of
//! the missing nodes for online.
//!
//! A leader tells its subscribers the log index through which it has pushed all changes. A node
//! passes that position to the next leader, which names the topics that have changed since
//! ([`crate::recent_changes`]). The node reads only those again.
//!
//! Has no state: [`crate::subscribers`] has the nodes.

use std::time::Duration;

use carillon_clock::grid;
use carillon_routing::pushes::Push;
use carillon_routing::query::{DeviceLocation, Resume, ResumeAnswer};

use crate::Replica;

/// Minimum time between two positions, and the age of each. A change is pushed after it is applied,
/// partly by the fan-out's task. So a position must not be that of an entry which was just applied.
const POSITION_DELAY: Duration = Duration::from_secs(1);

impl Replica {
    /// Completes the answer to a `Resume`. The node is subscribed, and this replica has applied all
    /// earlier commits.
    pub(crate) fn add_changed_topics(&self, resume: &Resume, answer: &mut ResumeAnswer) {
        // This comes first, because the leader may settle during the checks below. The answer must
        // not call results final that were found before that.
        let subscribers = &self.subscribers;
        answer.is_settled = subscribers.is_settled();
        // A device goes online or offline with its node's subscription, without a write. So the log
        // does not show it, and the node names the devices as it knows them. A device whose node is
        // still awaited keeps its state.
        let is_outdated = |user: &[u8], device: &DeviceLocation| {
            if device.is_online {
                !subscribers.may_be_connected(user, device.node)
            } else {
                subscribers.is_connected(user, device.node)
            }
        };

        let changes = self.shared.recent_changes.lock();
        answer.position = changes.applied();
        for (index, (request, devices)) in (0..).zip(&resume.topics) {
            let id = request.topic.id();
            // Without a position, the node must read all of its topics.
            let has_changed = |since| changes.may_have_changed(id, since);
            if resume.since.is_none_or(has_changed)
                || devices.iter().any(|device| is_outdated(id, device))
            {
                answer.changed.push(index);
            }
        }
    }

    /// Tells the nodes that have resumed how far this leader has pushed. Sleeps while the shard is
    /// idle, and never returns.
    pub(crate) async fn push_positions(&self) {
        loop {
            self.shared.applied_while_leading.notified().await;
            let position = self.shared.recent_changes.lock().applied();
            grid::sleep(POSITION_DELAY).await;
            // A deposed leader applies the entries of its successor, and pushes none of them.
            let epoch = self.leader_epoch();
            if epoch.is_some_and(|epoch| epoch.term() == position.term) {
                for node in self.subscribers.resumed_nodes() {
                    self.push(node, Push::Position(self.shard, position));
                }
            }
        }
    }
}
