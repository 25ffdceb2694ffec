//! Reactions, pins and receipts, in the core and in the model.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::command::{AnnotateMessage, UpdateReceipt};
use carillon_core::records::Expires;
use carillon_core::timeline::annotations::{Annotation, Reaction, Revision};
use carillon_core::{
    CommandError, ConversationId, Reply, Seq, SideEffect, TimestampMs, UserId, read,
};

use crate::model::driver::{Driver, user};
use crate::model::oracle::Conversation;

fn reactions() -> [Reaction; 3] {
    ["👍", "<3", "🎉"].map(|text| Reaction::parse(text).expect("a valid reaction"))
}

impl Driver {
    /// Sets or removes the reaction with this number, or a pin without a number. Before that, the
    /// actor reads the message, sometimes in private.
    pub fn annotate(
        &mut self,
        actor: UserId,
        of: ConversationId,
        seq: Seq,
        reaction: Option<u8>,
        is_set: bool,
    ) {
        self.update_receipt(&actor, &of, seq, reaction == Some(1));
        let reaction = reaction.map(|number| reactions()[usize::from(number)].clone());
        let effects = self.apply(AnnotateMessage {
            conversation: of.clone(),
            actor: actor.clone(),
            seq,
            annotation: reaction
                .clone()
                .map_or(Annotation::Pin, Annotation::Reaction),
            is_set,
            reactor: None,
        });
        let timeline = self.chat.conversations.get(&of);
        // Users can take back their own reactions while the conversation exists.
        let takes_back = timeline.is_some_and(|timeline| {
            let exists = (Seq(1)..=timeline.end()).contains(&seq) && !timeline.members().is_empty();
            let is_own = |(one, users): &(Reaction, BTreeSet<UserId>)| {
                Some(one) == reaction.as_ref() && users.contains(&actor)
            };
            !is_set && exists && timeline.entry(seq).reactions.iter().any(is_own)
        });
        let error = match timeline {
            _ if takes_back => None,
            None => Some(CommandError::ConversationNotFound),
            Some(timeline) => {
                self.expected_annotation_error(timeline, &of, &actor, seq, reaction.is_none())
            }
        };
        if let Some(error) = error {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let is_shadow_blocked = !takes_back && self.shadow_blocked(&of, &actor) == Ok(true);
        let timeline = self.chat.conversation_mut(&of);
        let entry = timeline.entry_mut(seq);
        let is_changed = match &reaction {
            _ if is_shadow_blocked && !entry.is_withheld => false,
            None if entry.is_withheld => false,
            Some(reaction) => entry.react(&actor, reaction, is_set),
            None => std::mem::replace(&mut entry.is_pinned, is_set) != is_set,
        };
        if is_changed {
            timeline.revise(seq);
        }
        assert_eq!(effects.reply, self.changed_reply(&of, seq, is_changed));
        let revised = is_changed.then(|| self.revised(&of, reaction.map(|_| actor)));
        assert_eq!(effects.side_effect, revised);
    }

    /// Returns the expected side effect of the last change, which has no timeline entry.
    pub fn revised(&self, of: &ConversationId, reactor: Option<UserId>) -> SideEffect {
        SideEffect::Revised {
            conversation: of.clone(),
            revision: Revision(self.chat.conversations[of].revision),
            reactor,
        }
    }

    fn expected_annotation_error(
        &self,
        timeline: &Conversation,
        of: &ConversationId,
        actor: &UserId,
        seq: Seq,
        is_pin: bool,
    ) -> Option<CommandError> {
        if !timeline.is_member(actor) || !self.chat.reads(of, actor) {
            return Some(CommandError::NotAMember);
        }
        if !timeline.shows(actor, seq) || timeline.entry(seq).client_message_id.is_none() {
            return Some(CommandError::MessageNotFound);
        }
        let entry = timeline.entry(seq);
        if entry.is_withheld && entry.sender != *actor {
            return Some(CommandError::MessageNotFound);
        }
        if timeline.entry(seq).content.is_none() {
            return Some(CommandError::MessageDeleted);
        }
        if let Some(error) = timeline.mute_error(actor, self.now) {
            return Some(error);
        }
        if let Err(error) = self.shadow_blocked(of, actor) {
            return Some(error);
        }
        let may = !is_pin || timeline.direct || timeline.is_admin(actor);
        (!may).then_some(CommandError::InsufficientRole)
    }

    fn update_receipt(&mut self, of: &UserId, to: &ConversationId, seq: Seq, is_private: bool) {
        let effects = self.apply(UpdateReceipt {
            conversation: to.clone(),
            user: of.clone(),
            seq,
            is_private,
        });
        let timeline = self.chat.conversations.get_mut(to);
        let Some(timeline) = timeline.filter(|timeline| timeline.is_member(of)) else {
            assert_eq!(effects.reply, Reply::Rejected(CommandError::NotAMember));
            return;
        };
        let end = timeline.end();
        if seq > end {
            let error = CommandError::SeqBeyondEnd { end };
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        assert_eq!(effects.reply, Reply::Done);
        if !is_private {
            let read = timeline.receipts.entry(of.clone()).or_default();
            *read = seq.max(*read);
        }
        let before = timeline.revision;
        let read = timeline.reads.get(of).copied().unwrap_or_default();
        if !is_private || timeline.shows(of, seq) {
            timeline.reads.insert(of.clone(), read.max(seq));
        }
        for seq in (timeline.trimmed.max(read).0 + 1..=seq.0).map(Seq) {
            let is_visible = timeline.shows(of, seq);
            let entry = timeline.entry_mut(seq);
            if is_visible
                && entry.sender != *of
                && entry.content.is_some()
                && let Some(Expires::AfterRead(after_s)) = entry.expires
            {
                let at = self.now.0 + i64::from(after_s) * 1_000;
                entry.expires = Some(Expires::At(TimestampMs(at)));
                timeline.revise(seq);
            }
        }
        let is_revised = timeline.revision > before;
        assert_eq!(
            effects.side_effect,
            is_revised.then(|| self.revised(to, None))
        );
    }

    /// Checks that reaction counts equal their records, and that both and the pins equal the
    /// model's. Deleted and trimmed messages have none.
    pub fn check_annotations(&self, id: &ConversationId, timeline: &Conversation) {
        self.check_hidden(id, timeline);
        assert_eq!(read::revision(&self.view, id).0, timeline.revision);
        let seqs = (1..=timeline.end().0).map(Seq);
        for seq in seqs.clone() {
            let counts = read::annotations(&self.view, id, seq).unwrap_or_default();
            assert_eq!(counts.reactions, timeline.shown(seq).reactions);
            let mut records = BTreeMap::new();
            for reaction in reactions() {
                let page = read::reactions_page(&self.view, id, seq, &reaction, None, 99).items;
                let users: BTreeSet<_> = page.into_iter().map(|record| record.by).collect();
                records.extend((!users.is_empty()).then_some((reaction, users)));
            }
            let expected = BTreeMap::from_iter(timeline.entry(seq).reactions.clone());
            assert_eq!(records, expected, "reactions to {seq} in {id}");
            for reader in (0..crate::model::USERS).map(user) {
                let own = read::own_reactions(&self.view, id, seq, &reader);
                let has = expected.iter().filter(|(_, users)| users.contains(&reader));
                let has: BTreeSet<_> = has.map(|(reaction, _)| reaction).collect();
                assert_eq!(BTreeSet::from_iter(&own), has, "{reader} at {seq} in {id}");
            }
        }
        let pins = read::pins(&self.view, id).into_iter();
        let pins: Vec<_> = pins.map(|(seq, _)| seq).collect();
        let expected = seqs.rev().filter(|seq| timeline.entry(*seq).is_pinned);
        assert_eq!(pins, expected.collect::<Vec<_>>());
    }
}
