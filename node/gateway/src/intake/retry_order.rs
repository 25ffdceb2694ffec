//! Keeps the order of a stream's sends when an overload rejects one of them.
//!
//! The client repeats the rejected send, and may have sent later ones before it knew. So the stream
//! rejects the other sends to that conversation, too, until it accepts the repeated one.
//!
//! For example, a client sends A and B, and an overloaded shard rejects A. If B were stored, the
//! retry of A would come after it. So A leaves a *hold*, which rejects B with the same error.
//!
//! Owner of the state: the stream's reader.

use std::time::Duration;

use carillon_core::{ClientMessageId, ConversationId};
use carillon_routing::operation::OperationError;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// Duration of a hold. By then the client knows of the rejection, and keeps the order itself. A
/// hold must end without a retry, too, because the client need not repeat the send.
const HOLD_TIME: Duration = Duration::from_secs(1);
/// Maximum number of holds for single conversations. The next hold covers all conversations, which
/// bounds the list.
const HOLDS_MAX: usize = 64;

/// A rejected send. Its ids are hashed, because they would keep their receive buffer in memory.
struct Hold {
    /// `None`: all conversations.
    conversation: Option<u64>,
    message: u64,
    ends_at: Instant,
    error: OperationError,
}

/// The conversations of one stream that wait for a repeated send.
#[derive(Default)]
pub(crate) struct RetryOrder {
    holds: Vec<Hold>,
}

impl RetryOrder {
    /// Rejects a send that would overtake a rejected one. For all others, `admit` decides.
    pub async fn admit(
        &mut self,
        conversation: &ConversationId,
        message: &ClientMessageId,
        now: Instant,
        admit: impl Future<Output = Result<(), OperationError>>,
    ) -> Result<(), OperationError> {
        let conversation = Some(xxh3_64(conversation.as_bytes()));
        let message = xxh3_64(message.as_bytes());

        // A hold ends after its time, or when the client repeats its send.
        self.holds.retain(|hold| {
            now < hold.ends_at && (hold.conversation, hold.message) != (conversation, message)
        });

        // An idle stream keeps no memory for holds.
        if self.holds.is_empty() {
            self.holds.shrink_to_fit();
        }

        let mut holds = self.holds.iter();
        if let Some(hold) = holds.find(|hold| [conversation, None].contains(&hold.conversation)) {
            return Err(hold.error.clone());
        }

        admit.await.inspect_err(|error| {
            self.holds.push(Hold {
                conversation: conversation.filter(|_| self.holds.len() < HOLDS_MAX),
                message,
                // The decision may have waited for a query.
                ends_at: now.max(Instant::now()) + HOLD_TIME,
                error: error.clone(),
            });
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt as _;

    use super::*;

    /// Whether a send is accepted, while its shard has room or not.
    fn send(order: &mut RetryOrder, group: usize, id: &str, now: Instant, has_room: bool) -> bool {
        let conversation =
            ConversationId::parse(Bytes::from(format!("group-{group}"))).expect("an id");
        let message = ClientMessageId::parse(Bytes::from(id.to_owned())).expect("an id");
        let full = OperationError::Overloaded { limit: "", max: 0 };
        let admit = async { has_room.then_some(()).ok_or(full) };
        order
            .admit(&conversation, &message, now, admit)
            .now_or_never()
            == Some(Ok(()))
    }

    #[test]
    fn later_send_does_not_overtake_a_rejected_one() {
        let (order, now) = (&mut RetryOrder::default(), Instant::now());
        assert!(!send(order, 1, "first", now, false));
        assert!(!send(order, 1, "second", now, true));
        assert!(send(order, 2, "elsewhere", now, true));
        assert!(!send(order, 1, "first", now + HOLD_TIME / 2, false));
        assert!(!send(order, 1, "second", now + HOLD_TIME, true));
        assert!(send(order, 1, "first", now + HOLD_TIME, true));
        assert!(send(order, 1, "second", now + HOLD_TIME, true));
    }

    #[tokio::test(start_paused = true)]
    async fn holds_are_bounded_and_end_without_a_retry() {
        let (order, now) = (&mut RetryOrder::default(), Instant::now());
        for group in 0..10 * HOLDS_MAX {
            assert!(!send(order, group, "first", now, false));
            assert!(!send(order, group, "second", now, true));
        }
        assert_eq!(order.holds.len(), HOLDS_MAX + 1);
        assert!(send(order, 1, "second", now + HOLD_TIME, true));
        assert_eq!(order.holds.capacity(), 0);
    }
}
