//! The users who may see a message while its sender still writes it.
//!
//! A bot streams such a *partial message* in *pieces*, which the cluster passes on and does not
//! store. Each piece must pass the checks of a send. Under a shadow block the message would be
//! *withheld*, so only its sender gets the pieces.

use crate::apply::check_send;
use crate::contacts::consent::Who;
use crate::error::CommandError;
use crate::ids::{ClientMessageId, ConversationId, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::read::Reader;
use crate::view::ReadView;

/// Decides who gets a piece of a partial message: the users who could read the message if it were
/// sent now.
pub struct PartialAudience<'a> {
    conversation: &'a ConversationId,
    sender: &'a UserId,
    is_withheld: bool,
    now: TimestampMs,
}

impl<'a> PartialAudience<'a> {
    /// The audience of a piece. `None` if its message is finished, and in broadcasts and posts,
    /// which have no ephemeral events.
    ///
    /// # Errors
    /// Those of a send with this `can_message`.
    pub fn of(
        view: &impl ReadView,
        conversation: &'a ConversationId,
        (sender, id): (&'a UserId, &ClientMessageId),
        can_message: Option<Who>,
        now: TimestampMs,
    ) -> Result<Option<Self>, CommandError> {
        let keys = ConversationKeys::new(conversation);
        // The finished message has stored this record under the same id, so the piece is late.
        if keys.dedups(sender).key(id).get(view).is_some() {
            return Ok(None);
        }
        let is_withheld = check_send(view, now, conversation, sender, can_message)?;
        let has_events = kinds::shows_partials(conversation);
        Ok(has_events.then_some(Self {
            conversation,
            sender,
            is_withheld,
            now,
        }))
    }

    /// Whether a user may see the piece.
    pub fn includes(&self, view: &impl ReadView, user: &UserId) -> bool {
        let reader = Reader::new(view, self.conversation, user, self.now);
        (!self.is_withheld || user == self.sender) && reader.access().is_ok()
    }
}
