//! Edits and deletions of messages, in the core and in the model.

use bytes::Bytes;
use carillon_core::command::{ChangeMessage, EraseMessage, ModerateMessage};
use carillon_core::records::EDITS_MAX;
use carillon_core::reply::MessageChanged;
use carillon_core::timeline::annotations::Revision;
use carillon_core::timeline::system_message::without_request_text;
use carillon_core::{CommandError, ConversationId, Effects, Reply, Seq, UserId};

use crate::model::driver::Driver;
use crate::model::oracle::Conversation;

/// The change window. Most steps of the clock are longer.
const WINDOW_MS: i64 = 60_000;

impl Driver {
    pub fn change_message(
        &mut self,
        actor: UserId,
        of: ConversationId,
        seq: Seq,
        content: Option<Bytes>,
    ) {
        let effects: Effects = self.apply(ChangeMessage {
            conversation: of.clone(),
            actor: actor.clone(),
            seq,
            content: content.clone(),
            window_ms: WINDOW_MS as u64,
        });
        let known = self.chat.conversations.get(&of).cloned();
        match self.outcome(&of, known.as_ref(), &actor, seq, content.as_ref()) {
            Err(error) => assert_eq!(effects.reply, Reply::Rejected(error)),
            Ok(false) => {
                assert_eq!(effects.reply, self.changed_reply(&of, seq, false));
                assert_eq!(effects.side_effect, None);
            }
            Ok(true) => {
                let effects = self.take_agent(&of, effects);
                let system_message = self.stored(&of, &effects);
                let timeline = self.chat.conversation_mut(&of);
                timeline.report_change(seq);
                let entry = timeline.entry_mut(seq);
                match content {
                    None => entry.delete(),
                    Some(content) => entry.former.extend(entry.content.replace(content)),
                }
                let is_told = entry.content.is_none() && !entry.is_timeline_only();
                let system_message = timeline.entry(system_message);
                assert_eq!(system_message.deletes, is_told.then_some(seq));
                assert_eq!(system_message.is_withheld, timeline.entry(seq).is_withheld);
                assert_eq!(effects.reply, self.changed_reply(&of, seq, true));
            }
        }
    }

    /// Returns the expected reply to a change of a message, once the model has the change.
    pub fn changed_reply(&self, of: &ConversationId, seq: Seq, is_changed: bool) -> Reply {
        Reply::MessageChanged(MessageChanged {
            revision: Revision(self.chat.conversations[of].entry(seq).revision),
            is_changed,
        })
    }

    pub fn erase_message(&mut self, sender: UserId, of: ConversationId, seq: Seq) {
        let mut effects = self.apply(EraseMessage {
            conversation: of.clone(),
            sender: sender.clone(),
            seq,
        });
        assert_eq!(effects.reply, Reply::Done);
        let timeline = self.chat.conversations.get_mut(&of);
        let Some(timeline) =
            timeline.filter(|timeline| timeline.trimmed < seq && seq <= timeline.end())
        else {
            assert_eq!(effects.side_effect, None);
            return;
        };
        let entry = timeline.entry_mut(seq);
        let is_theirs = entry.client_message_id.is_some() && entry.sender == sender;
        let mut has_reacted = false;
        for (reaction, _) in entry.reactions.clone() {
            has_reacted |= entry.react(&sender, &reaction, false);
        }
        if has_reacted {
            timeline.revise(seq);
        }
        if has_reacted && (!is_theirs || timeline.members().is_empty()) {
            assert_eq!(effects.side_effect.take(), Some(self.revised(&of, None)));
        }
        if is_theirs {
            self.expect_content_removed(&effects, &of, seq)
        } else {
            assert_eq!(effects.side_effect, None)
        }
    }

    /// A moderator deletes any message of a user, whatever its age, its tier and the members.
    pub fn moderate_message(&mut self, of: ConversationId, seq: Seq) {
        let effects = self.apply(ModerateMessage {
            conversation: of.clone(),
            seq,
            reactor: None,
        });
        let Some(timeline) = self.chat.conversations.get(&of) else {
            assert_eq!(
                effects.reply,
                Reply::Rejected(CommandError::ConversationNotFound)
            );
            return;
        };
        let is_stored = timeline.trimmed < seq && seq <= timeline.end();
        if is_stored && timeline.entry(seq).client_message_id.is_some() {
            assert_eq!(effects.reply, Reply::Done);
            self.expect_content_removed(&effects, &of, seq);
        } else if is_stored && timeline.entry(seq).contact_link == Some(false) {
            assert_eq!(effects.reply, Reply::Done);
            let entry = self.chat.conversation_mut(&of).entry_mut(seq);
            entry.content = entry.content.as_ref().and_then(without_request_text);
        } else {
            assert_eq!(
                effects.reply,
                Reply::Rejected(CommandError::MessageNotFound)
            );
        }
    }

    /// Returns whether the message changes, or the expected error.
    fn outcome(
        &self,
        of: &ConversationId,
        timeline: Option<&Conversation>,
        actor: &UserId,
        seq: Seq,
        content: Option<&Bytes>,
    ) -> Result<bool, CommandError> {
        let timeline = timeline.ok_or(CommandError::ConversationNotFound)?;
        if !timeline.is_member(actor) || !self.chat.reads(of, actor) {
            return Err(CommandError::NotAMember);
        }
        if !timeline.shows(actor, seq) || timeline.entry(seq).client_message_id.is_none() {
            return Err(CommandError::MessageNotFound);
        }
        let message = timeline.entry(seq);
        let is_own = message.sender == *actor;
        if message.is_withheld && !is_own {
            return Err(CommandError::MessageNotFound);
        }
        let in_time = self.now.0 - message.at.0 <= WINDOW_MS;
        let Some(content) = content else {
            if message.content.is_none() {
                return Ok(false);
            }
            let is_owner = timeline.owner.as_ref() == Some(actor);
            let outranks = timeline.is_admin(actor) && !timeline.is_admin(&message.sender);
            if is_owner || outranks || (is_own && (in_time || timeline.is_admin(actor))) {
                return Ok(true);
            }
            return Err(if is_own {
                CommandError::ChangeWindowExpired
            } else {
                CommandError::InsufficientRole
            });
        };
        if !is_own {
            return Err(CommandError::NotSender);
        }
        let Some(now) = &message.content else {
            return Err(CommandError::MessageDeleted);
        };
        let is_shadow_blocked = self.shadow_blocked(of, actor)?;
        if now == content || (is_shadow_blocked && !message.is_withheld) {
            return Ok(false);
        }
        if let Some(error) = self.expected_write_error(timeline, actor) {
            return Err(error);
        }
        if !in_time {
            return Err(CommandError::ChangeWindowExpired);
        }
        if message.former.len() == EDITS_MAX as usize {
            return Err(CommandError::EditsLimit { max: EDITS_MAX });
        }
        Ok(true)
    }
}
