//! Executes commands on a user's row of a conversation: the entry in the user's conversation list.
//!
//! Deliveries to the inbox create and advance the row, so it may be behind the conversation. For
//! example, Bob sees a live message and marks it as read before it has reached his inbox. The
//! command then waits for the delivery.
//!
//! Has no state.

use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_core::command::RoutedCommand;
use carillon_core::{CommandError, ConversationId, UserId};
use carillon_proto::v1::ConversationKind;
use carillon_routing::operation::CommandResult;
use carillon_routing::query;
use tokio::time::Instant;

use crate::live::Live;
use crate::live::registry::{InboxWaiter, Listener};

/// Maximum time that a command waits for a delivery to its row. A longer wait saves retries, but
/// occupies one of the user's limited listeners for longer.
const DELIVERY_WAIT_MAX: Duration = Duration::from_secs(1);

/// Listens to an inbox until it is dropped.
struct Listening<'a> {
    live: &'a Live,
    user: &'a UserId,
    listener: Listener,
}

impl Drop for Listening<'_> {
    fn drop(&mut self) {
        self.live.unlisten(self.user, &self.listener);
    }
}

impl Live {
    /// Executes a command on the user's row of a conversation. If it needs a delivery that is still
    /// under way, repeats it whenever the inbox grows. The rejection is
    /// [`CommandError::NotDeliveredYet`] if the delivery takes too long.
    pub async fn execute_on_row<C: RoutedCommand>(
        &self,
        user: &UserId,
        conversation: &ConversationId,
        command: &C,
        deadline: Instant,
    ) -> Result<CommandResult<C>, Failure> {
        let router = &self.shards.router;

        // The user's shard has no row at all, or one that is behind. Any other result is final.
        let lacks_row = match router.command(command, deadline).await? {
            Err(CommandError::ConversationNotFound) => true,
            Err(CommandError::NotDeliveredYet) => false,
            result => return Ok(result),
        };

        // Without a row, the conversation's shard tells whether waiting can help.
        if lacks_row && !self.gets_row(user, conversation, deadline).await? {
            return Ok(Err(CommandError::ConversationNotFound));
        }
        if lacks_row && self.is_delivered(user, conversation, deadline).await? {
            // The row exists by now, or none will come: the messages were withheld from the user,
            // for example by a block. So one more attempt decides.
            return Ok(router.command(command, deadline).await?);
        }

        // A delivery is in flight. Listen to the inbox, and retry whenever it grows.
        let waiter = Arc::new(InboxWaiter::default());
        let listener = Listener::InboxWaiter(waiter.clone());

        // The user has too many listeners on this node, so the command cannot wait.
        if self.listen(user, listener.clone()).is_err() {
            return Ok(Err(CommandError::NotDeliveredYet));
        }
        let _listening = Listening {
            live: self,
            user,
            listener,
        };

        let until = deadline.min(Instant::now() + DELIVERY_WAIT_MAX);
        loop {
            // The inbox's end is read before the attempt, so that a delivery during it ends the
            // wait.
            let head = self.subscriptions.inbox_head(user, deadline).await?;
            match router.command(command, deadline).await? {
                Err(CommandError::ConversationNotFound | CommandError::NotDeliveredYet) => {}
                result => return Ok(result),
            }
            let grown = tokio::time::timeout_at(until, waiter.wait_beyond(head)).await;
            if grown.is_err() || Instant::now() >= until {
                return Ok(Err(CommandError::NotDeliveredYet));
            }
        }
    }

    /// Whether all entries of the conversation that are for the user are in the inbox. That also
    /// holds for a reader of a thread who has not joined it, and so gets none.
    async fn is_delivered(
        &self,
        user: &UserId,
        id: &ConversationId,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let query = query::ReadCheck::latest(user.clone(), id.clone());
        let check = self.shards.query(query, deadline).await?;
        Ok(check.has_no_row || check.delivered_through >= check.last_seq)
    }

    /// Whether deliveries give the user a row of the conversation. Followers, visitors of a room, and
    /// agents who only read a support conversation, get none.
    async fn gets_row(
        &self,
        user: &UserId,
        id: &ConversationId,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let conversation = match self.shards.conversation(user, id, deadline).await {
            Err(failure) if failure.reason == Reason::ConversationNotFound => return Ok(false),
            found => found?,
        };
        // The id of a support conversation names its team and its customer. Only the customer and
        // the assigned agent get a row.
        Ok(match id.support_pair() {
            Some((_, customer)) => {
                let status = conversation.support;
                customer == *user || status.is_some_and(|status| status.agent_id == user.as_str())
            }
            None => !matches!(
                conversation.kind(),
                ConversationKind::Room | ConversationKind::Posts
            ),
        })
    }
}
