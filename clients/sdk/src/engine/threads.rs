//! The roots of threads: the messages to which they reply. Apart from its root, the engine treats a
//! thread like a small group, or like a room if the user only watches it.
//!
//! A root is a message of another conversation, the parent. The device may have three copies: in
//! the thread's row of the conversation list, in the open thread, and among the parent's stored
//! messages. The copy with the highest revision, the number of its last change, is the newest.

use carillon_client::ConversationId;
use carillon_proto::v1;

use super::render::{self, Expiry};
use super::timelines::{OpenConversation, Users};
use super::{Engine, feed_item_id};
use crate::error::Result;
use crate::model::{Delivery, TimelineItem};
use crate::store::Stored;

impl Engine {
    /// Copies a changed message into the row and the timelines of its thread. No entry of the
    /// thread reports that its root is edited or deleted.
    pub(super) fn update_root(&mut self, message: &v1::Message) -> Result<()> {
        let id = String::from(ConversationId::thread(
            &message.conversation_id,
            message.seq,
        ));
        let is_older = |root: &v1::Message| root.revision() < message.revision();
        if let Some(open) = self.conversations.get_mut(&id)
            && open.root.as_deref().is_none_or(is_older)
        {
            (open.root, open.is_dirty) = (Some(Box::new(message.clone())), true);
        }
        if let Some(mut row) = self.store.row(&id)?
            && row.summary.root.as_deref().is_some_and(is_older)
        {
            row.summary.root = Some(Box::new(message.clone()));
            self.save_row(row)?;
        }
        Ok(())
    }

    /// Returns the newest known copy of a thread's root. Returns `None` for other conversations.
    pub(super) fn root_item(
        &self,
        id: &str,
        open: &OpenConversation,
        expiry: &mut Expiry<'_>,
        users: &mut Users,
    ) -> Result<Option<TimelineItem>> {
        let thread = ConversationId::from(id);
        let Some((parent, seq)) = thread.thread_root() else {
            return Ok(None);
        };
        let stored = match self.store.message(parent, seq)? {
            Stored::Message(message) => Some(message),
            Stored::Absent | Stored::Hidden => None,
        };
        let listed = self.store.row(id)?.and_then(|row| row.summary.root);
        // Of equal copies the last one counts: the parent's has the user's own reactions. A trimmed
        // root, which retention has removed, has no revision. So a deletion counts before the
        // revision.
        let copies = [listed, open.root.clone(), stored].into_iter().flatten();
        let newest = copies.max_by_key(|copy| (is_gone(copy), copy.revision()));
        let Some(mut root) = newest else {
            return Ok(None);
        };
        expiry.apply(&mut root);
        let sender = self.user_of(&root.sender_id, users)?;
        let item_id = feed_item_id(parent, seq);
        let item = render::item(item_id, *root, sender, &self.user, Delivery::Sent);
        Ok(Some(item))
    }
}

/// Whether a message is deleted. An unavailable one only looks so.
/// The cluster sends that placeholder while its store of old messages cannot return the message. It
/// must not win over a real copy.
fn is_gone(message: &v1::Message) -> bool {
    let reason = message.deletion().map(v1::Deletion::reason);
    reason.is_some_and(|reason| reason != v1::deletion::Reason::Unavailable)
}
