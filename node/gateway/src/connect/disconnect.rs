//! The tasks that end streams whose credentials or positions are no longer valid, or to which this
//! node cannot deliver.
//!
//! Each task waits for one event: a change of credentials, a network partition (the node is *cut
//! off*), a demotion, or a new history generation. A demoted cluster has stopped its writes, so
//! that a standby can take over. The generation changes when data is rewound, as by a restore.
//!
//! Clients get random delays for their reconnects, so that they do not all arrive at once.

use std::sync::Weak;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_core::UserId;
use rand::RngExt as _;

use crate::admission::CREDENTIALS_CHECK_INTERVAL;
use crate::connect::Streams;
use crate::history;
use crate::metrics::DisconnectReason;

/// Maximum time over which the clients of a node reconnect, in milliseconds. Up to this limit, the
/// time is one millisecond for each stream.
const RECONNECT_SPREAD_MS_MAX: usize = 30_000;
/// The shorter time for a node that is cut off from its cluster, because its clients get no
/// messages meanwhile.
const CUT_OFF_SPREAD_MS_MAX: usize = 4_000;
/// What such a node tells its clients.
const CUT_OFF: &str = "this node cannot reach its cluster; connect to another node";

impl Streams {
    /// Closes streams whose credentials have become invalid, until the node stops. Either the token
    /// expired, or its signing key or the API key was revoked.
    pub async fn disconnect_revoked(&self) {
        if !self.admission.security.checks_credentials() {
            return;
        }
        let mut changes = self.admission.security.watch_changes();

        // A change of keys is announced, but the expiry of a token is not. The ticks find those.
        let mut ticks = tokio::time::interval(CREDENTIALS_CHECK_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            for session in self.sessions.all().iter().filter_map(Weak::upgrade) {
                if let Err(failure) = self.admission.security.revalidate(session.caller()) {
                    session.disconnect_revoked(failure);
                }
                // There may be many sessions, and other tasks need this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Checks that this node can deliver to a user.
    ///
    /// # Errors
    /// UNAVAILABLE when the node is cut off from the user's shard.
    pub(super) fn check_reachable(&self, user: &UserId) -> Result<(), Failure> {
        // `cut_off` has the shards that this node cannot reach, while other nodes may.
        let shard = self.cluster.shard_of(user.slot());
        if !self.cut_off.borrow().contains(&shard) {
            return Ok(());
        }
        Err(Failure::new(Reason::NoLeader, CUT_OFF).with("shard", shard))
    }

    /// Waits until [`Self::check_reachable`] fails, and returns its error. Cancel-safe.
    pub async fn wait_until_cut_off(&self, user: &UserId) -> Failure {
        let mut changes = self.cut_off.subscribe();
        loop {
            if let Err(failure) = self.check_reachable(user) {
                return failure;
            }
            // This fails only without a sender, and `self` has it.
            let _ = changes.changed().await;
        }
    }

    /// Ends the streams of the users whose shards this node is cut off from, until the node stops.
    pub async fn disconnect_cut_off(&self) {
        let mut changes = self.cut_off.subscribe();
        while changes.changed().await.is_ok() {
            match changes.borrow().len() {
                0 => tracing::info!("this node is no longer cut off"),
                shards => tracing::warn!(
                    shards,
                    "this node is cut off; ending the streams of its clients"
                ),
            }
            let sessions = self.sessions.all();
            let spread_ms = sessions.len().min(CUT_OFF_SPREAD_MS_MAX) as u32;
            for session in sessions.iter().filter_map(Weak::upgrade) {
                if session
                    .user()
                    .is_some_and(|user| self.check_reachable(user).is_err())
                {
                    let after_ms = rand::rng().random_range(0..=spread_ms);

                    // The reason is that of a drain, because the client must do the same: connect
                    // to another node.
                    session.reconnect(DisconnectReason::Draining, CUT_OFF, after_ms);
                }
                // There may be many sessions, and other tasks need this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Asks all clients to reconnect whenever the cluster is demoted, until the node stops. Their
    /// address then leads to the promoted cluster.
    pub async fn disconnect_on_demotion(&self) {
        loop {
            self.cluster.until_read_only(true).await;
            let spread_ms = self.sessions.count().min(RECONNECT_SPREAD_MS_MAX);
            let spread = Duration::from_millis(spread_ms as u64);
            self.sessions.disconnect_all(spread).await;
            self.cluster.until_read_only(false).await;
        }
    }

    /// Ends all streams after each change of the generation, until the node stops. This includes
    /// the first generation, because an earlier `Welcome` had none.
    ///
    /// The streams end at once, since their positions are wrong. Only the reconnects are spread,
    /// because each device then reads its data again.
    pub async fn disconnect_on_history_change(&self) {
        // The generation is empty while this node knows no cluster.
        let mut known = String::new();
        loop {
            history::wait_for_change(&self.cluster, &known).await;
            known = self.history_generation();

            // The node's own log positions and ends of timelines may have moved back, too. They are
            // dropped before any client is asked to reconnect.
            self.live.subscriptions.history_changed();
            let sessions = self.sessions.all();
            let spread_ms = sessions.len().min(RECONNECT_SPREAD_MS_MAX) as u32;
            for session in sessions.iter().filter_map(Weak::upgrade) {
                let message = "the history generation has changed; connect again";
                let after_ms = rand::rng().random_range(0..=spread_ms);
                session.reconnect(DisconnectReason::HistoryChanged, message, after_ms);
                // There may be many sessions, and other tasks need this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
    }
}
