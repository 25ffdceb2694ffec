//! Reports edits, deletions, reactions, pins and read receipts in the line-based chat.

use carillon_client::ConversationId;
use carillon_client::proto as v1;

use super::rooms::Room;
use super::{PlainChat, show};
use crate::commands::chat::watching;
use crate::format;

impl PlainChat {
    /// Shows the changes of a frame, and those that are missing before it.
    pub(super) async fn updated(&mut self, updated: v1::MessagesUpdated) -> anyhow::Result<()> {
        if self.rooms.current() != Some(&updated.conversation_id) {
            return Ok(());
        }
        self.apply(updated)?;
        self.load_changes().await
    }

    /// Reads and shows the changes of the open conversation that the stream has not delivered.
    pub(super) async fn load_changes(&mut self) -> anyhow::Result<()> {
        let id = self.here()?;
        while let Some(room) = self.rooms.get_mut(&id)
            && let Some(after) = room.revisions.missing_after()
        {
            match watching::changes(&self.client, &id, after).await {
                Ok(Some(updated)) => self.apply(updated)?,
                Ok(None) => {
                    room.revisions.skip_missing();
                    show(&self.view.notice("… earlier messages may have changed"))?;
                }
                // Retried with the next frame.
                Err(error) => {
                    tracing::debug!(%error, "cannot read the changed messages");
                    break;
                }
            }
        }
        Ok(())
    }

    fn apply(&mut self, updated: v1::MessagesUpdated) -> anyhow::Result<()> {
        let id = &updated.conversation_id;
        if let Some(room) = self.rooms.get_mut(id) {
            room.revisions
                .apply(updated.after_revision, updated.revision);
        }
        for message in updated.messages {
            self.show_change(id, |room| room.change(message))?;
        }
        Ok(())
    }

    /// Shows the changed message that `change` returns, if any.
    pub(super) fn show_change(
        &mut self,
        id: &str,
        change: impl FnOnce(&mut Room) -> Option<v1::Message>,
    ) -> anyhow::Result<()> {
        match self.rooms.get_mut(id).and_then(change) {
            Some(message) => show(&self.view.changed(&message)),
            None => Ok(()),
        }
    }

    /// Reports that the other user of the open direct conversation has read this user's messages.
    pub(super) fn peer_has_read(&mut self, id: &str, seq: u64) -> anyhow::Result<()> {
        let (direct, user) = (ConversationId::from(id), self.client.user());
        let (Some(peer), Some(room)) = (direct.direct_peer(user), self.rooms.get(id)) else {
            return Ok(());
        };
        // The receipt can arrive before the copy of a message that was typed here.
        let is_early = seq > room.shown_seq.max(self.told_read_seq) && !self.said_here.is_empty();
        if !is_early && !room.has_message_of(user, self.told_read_seq, seq) {
            return Ok(());
        }
        self.told_read_seq = seq;
        let text = format!("✓✓ read by {}", format::printable(peer));
        show(&self.view.notice(&text))
    }
}
