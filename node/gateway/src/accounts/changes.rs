//! Applies what the application backend changes about accounts, such as bans, on all nodes before
//! the backend gets its answer.
//!
//! The node that serves the backend tells all reachable nodes. The others learn of a ban from the
//! user's shard: it pushes the ban to the nodes with streams of the user, and its answers to
//! subscriptions say who is banned. Calls find it when their node reads the account again.
//!
//! Has no state.
//!
//! A *restriction*, such as a ban or a deletion, makes a node reject streams and calls of the user.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_core::command::ChangeFollowers;
use carillon_core::feeds::FollowersChange;
use carillon_core::{NodeId, UserId};
use carillon_proto::internal::UpdateAccountRequest;
use carillon_proto::v1;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::accounts::Accounts;

/// How long to wait for another node's answer before checking whether it is still reachable.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a call to another node is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Accounts {
    /// Applies the changed account of a user on this node. If it has a restriction, returns when
    /// the streams and calls that it rejects have ended and none of the user's commands is in flight
    /// to a shard.
    ///
    /// # Errors
    /// INVALID_ARGUMENT when the account has no valid user id.
    pub async fn update_account(&self, account: &v1::User) -> Result<(), Failure> {
        let profile = account.profile.as_ref();
        let user = UserId::copied(profile.map_or("", |profile| &profile.user_id))?;
        if let Some(mut ended) = self.cache.update(&user, account) {
            // The channel closes when the last stream or call has ended.
            ended.recv().await;
            // An ended call may have a command in flight. It must not take effect after the answer.
            self.shards.router.settled(&user).await;
        }
        Ok(())
    }

    /// Applies a changed account on all reachable nodes. Returns whether these were all nodes.
    ///
    /// # Errors
    /// DEADLINE_EXCEEDED when a node does not confirm in time. The caller may repeat the change.
    pub(crate) async fn announce_account(
        &self,
        account: &v1::User,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let meta = self.cluster.meta();
        let nodes = meta.map.nodes.iter().map(|node| node.node_id);
        let others = nodes.filter(|node| *node != self.node);
        let told = join_all(others.map(|node| self.announce_to_node(node, account)));
        let applied = async {
            let (updated, told) = tokio::join!(self.update_account(account), told);
            updated.map(|()| told.iter().all(|is_applied| *is_applied))
        };
        timeout_at(deadline, applied).await.unwrap_or_else(|_| {
            let message = "the account is changed, but not all nodes have ended the user's streams \
                           and calls in time; repeat the call";
            Err(Failure::new(Reason::Timeout, message))
        })
    }

    /// Tells the streams that watch a feed with the user's posts that the account hides or shows them.
    pub(crate) async fn announce_to_followers(
        &self,
        user: &UserId,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let command = ChangeFollowers {
            author: user.clone(),
            change: FollowersChange::Account,
        };
        self.shards.execute(&command, deadline).await.map(drop)
    }

    /// Tells another node of a changed account. Returns true when the node has applied it, and
    /// false if it is unreachable.
    /// It has no time limit of its own; the deadline of `announce_account` ends it.
    async fn announce_to_node(&self, node: NodeId, account: &v1::User) -> bool {
        while self.cluster.is_up(node) {
            // Otherwise the node has left the cluster.
            let Ok(client) = self.calls.client(node) else {
                return false;
            };
            let request = UpdateAccountRequest {
                user: Some(account.clone()),
            };
            let mut call = std::pin::pin!(client.update_account(request));
            let answer = loop {
                match timeout(ANSWER_TIMEOUT, call.as_mut()).await {
                    Ok(answer) => break Some(answer),
                    // The node answers only after the user's commands in flight have ended.
                    Err(_) if self.cluster.is_up(node) => {}
                    Err(_) => break None,
                }
            };
            match answer {
                Some(Ok(_)) => return true,
                Some(Err(error)) => {
                    tracing::debug!(peer = node.0, %error, "cannot tell a node of a changed account; will retry");
                    sleep(RETRY_INTERVAL).await;
                }
                // The node has become unreachable, which ends the loop.
                None => {}
            }
        }
        tracing::warn!(
            peer = node.0,
            "node is unreachable; it learns of a changed account later"
        );
        false
    }
}
