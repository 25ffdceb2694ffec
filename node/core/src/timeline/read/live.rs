//! The users who may get a new message before it is in their inboxes.
//!
//! A stream that watches a conversation gets such a *live message* early, which saves the time of
//! the delivery to the inbox. It must never reach a user whom that delivery would leave out.

use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::records::MessageRecord;
use crate::threads::read::recipients as thread_recipients;
use crate::timeline::annotations::Revision;
use crate::view::ReadView;

/// Decides who may get a live message: exactly the users among its [`crate::read::recipients`]. It reads
/// only the records that sends keep in the cache, and no list of members.
pub struct LiveAudience<'a> {
    /// The conversation's revision when the message was stored. Each change of the message has a
    /// later one.
    pub revision: Revision,
    conversation: &'a ConversationId,
    seq: Seq,
    message: &'a MessageRecord,
}

impl<'a> LiveAudience<'a> {
    /// The audience of an entry, from the state directly after its command. `None` for system
    /// messages, imported messages, and messages that are in no inbox.
    pub fn of(
        view: &impl ReadView,
        conversation: &'a ConversationId,
        seq: Seq,
        message: &'a MessageRecord,
    ) -> Option<Self> {
        let keys = ConversationKeys::new(conversation);
        let head = keys.head().get(view)?;
        // Only a user's message is countable. Those of a large group are for no inbox.
        let is_live =
            message.countable && seq > head.imported_through && head.is_for_all_inboxes(seq);
        let is_live = is_live && kinds::fills_inboxes_while_small(conversation);
        is_live.then_some(LiveAudience {
            revision: head.revision,
            conversation,
            seq,
            message,
        })
    }

    /// Whether the message goes to this user's inbox.
    pub fn includes(&self, view: &impl ReadView, user: &UserId) -> bool {
        if self.conversation.is_thread() {
            return thread_recipients::receives(
                view,
                self.conversation,
                user,
                (self.seq, self.message),
            );
        }
        let members = ConversationKeys::new(self.conversation).members();
        let member = members.get(view, user);
        // Under a shadow block, only the sender sees the message.
        self.message.is_seen_by(user) && member.is_some_and(|member| member.receives(self.seq))
    }
}
