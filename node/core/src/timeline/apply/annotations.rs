//! Reactions and pins. A reaction belongs to one member, a pin to the whole conversation.
//!
//! Each change gets a revision, but no timeline entry, so it costs the same in a group of any size.
//! A *revision* is the number of a change in its conversation, by which devices fetch what they have
//! missed. A change does not read the message, which may be in the cold tier.
//!
//! A user with a *shadow block* must not notice it. Their messages are *withheld*: only they see
//! them. Their other changes succeed without effect. The *head* has a conversation's last entry,
//! rules and revision.
//!
//! Invariants: the reaction counts of a message, and the own reactions of its members, equal its
//! reaction records; a deleted or trimmed message has no reactions and no pin, and a timer for the
//! reaction records that remain; a conversation has at most [`PINS_MAX`] pins.
//!
//! Old log entries must apply as they did, so newer rules depend on the cluster version.

use std::ops::ControlFlow;

use super::entries::{current_member, role_of, visible_message};
use super::revisions::{annotations_of, revise};
use super::writer::Writer;
use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::{AnnotateMessage, ImportAnnotation};
use crate::error::CommandError;
use crate::groups::permissions::{Action, allows};
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::read::Reader;
use crate::records::{AnnotationRecord, ConversationHead, MessageAnnotations};
use crate::reply::MessageChanged;
use crate::threads::read::inherited::{self as threads, check_ordinary};
use crate::timeline::annotations::{
    Annotation, OWN_REACTIONS_MAX, PINS_MAX, REACTIONS_MAX, Reaction, Revision,
};
use crate::version::ClusterVersion;
use crate::view::View;

/// The maximum number of reaction records that are deleted together with their message.
/// A message may have a record for each member. Both limits bound how long one command delays the
/// shard.
const PURGED_AT_ONCE_MAX: usize = 32;
/// The maximum number of reaction records that one timer deletes.
const PURGED_BY_TIMER_MAX: usize = 1_024;

impl Apply for AnnotateMessage {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<MessageChanged, CommandError> {
        let keys = ConversationKeys::new(&self.conversation);
        let head = threads::head(view, &self.conversation);
        let mut head = head.ok_or(CommandError::ConversationNotFound)?;
        // This comes before all checks, so that a user who has left or is muted can still remove a
        // reaction.
        if let Some(changed) = take_back(view, cx, &mut head, &self) {
            return Ok(changed);
        }

        let access = Reader::new(view, &self.conversation, &self.actor, cx.at).access()?;
        // From cluster version 2 on, each reader of posts may react, also one who does not follow.
        let member = if keys.is_posts() && cx.cluster_version() >= ClusterVersion::V2 {
            access.member
        } else {
            current_member(view, &keys, &head, &self.actor)?
        };
        if !kinds::allows_annotations(&head) {
            // Every user could annotate a broadcast, and no admin moderates it.
            return Err(CommandError::InsufficientRole);
        }

        let reader = (&self.actor, &member);
        // Only the message itself says whether it is withheld. So it is read, as an exception, if
        // the conversation has any withheld entry.
        let is_withheld = head.has_withheld
            && visible_message(view, &keys, reader, head.rules, self.seq)?.is_withheld;
        let first = member
            .sees_from(head.rules)
            .max(head.trimmed_through.next());
        if !(first..=head.last_seq).contains(&self.seq) {
            return Err(CommandError::MessageNotFound);
        }
        // This rejects system messages and deleted ones. It reads bitmaps, and not the message.
        check_ordinary(view, &keys, self.seq)?;

        let writer = Writer::speaking(view, cx.at, &self.conversation, &self.actor)?;

        // Removing another user's reaction needs the right to delete that user's messages.
        let reactor = reactor_of(&self);
        if *reactor != self.actor {
            let role = role_of(view, &keys, &head, reactor);
            if !allows(member.role, Action::DeleteMessage(role), head.rules) {
                return Err(CommandError::InsufficientRole);
            }
        }

        let (mut annotations, now) = (annotations_of(view, &keys, self.seq), cx.at);
        let is_changed = match &self.annotation {
            // Reply as if nothing had to change. The recipient never sees it.
            _ if writer.is_withheld() && !is_withheld => false,
            // The recipient could not remove the pin.
            Annotation::Pin if is_withheld => false,
            Annotation::Reaction(reaction) => {
                react(view, cx, &keys, &mut annotations, (&self, now), reaction)?
            }
            Annotation::Pin => {
                let all_may_pin = kinds::all_may_pin(&self.conversation.parent_or_self());
                if !all_may_pin && !allows(member.role, Action::Pin, head.rules) {
                    return Err(CommandError::InsufficientRole);
                }
                pin(view, cx, &keys, &mut annotations, (&self, now))?
            }
        };

        let mut revision = annotations.revision;
        if is_changed {
            // The head has a filter of all users who wrote or reacted here. Searches for a user's
            // traces skip a conversation whose filter lacks the user.
            head.add_writer(reactor);
            revision = revise(view, cx, &keys, &mut head, self.seq, annotations);
            cx.save(view, &keys.head(), &head);
            cx.side_effect = Some(SideEffect::Revised {
                reactor: (self.annotation != Annotation::Pin).then(|| reactor.clone()),
                conversation: self.conversation,
                revision,
            });
        }
        Ok(MessageChanged {
            revision,
            is_changed,
        })
    }
}

impl Apply for ImportAnnotation {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<MessageChanged, CommandError> {
        let change = AnnotateMessage {
            conversation: self.conversation,
            actor: self.user,
            seq: self.seq,
            annotation: self.annotation,
            is_set: true,
            reactor: None,
        };
        let (keys, seq) = (ConversationKeys::new(&change.conversation), change.seq);
        // A conversation without members counts as missing. An import checks no rights, so it may
        // annotate only imported messages.
        let head = keys.head().get(view).filter(|head| head.member_count > 0);
        let mut head = head.ok_or(CommandError::ConversationNotFound)?;
        if !(head.trimmed_through.next()..=head.imported_through).contains(&seq) {
            return Err(CommandError::MessageNotFound);
        }
        check_ordinary(view, &keys, seq)?;

        let (mut annotations, timed) = (annotations_of(view, &keys, seq), (&change, self.at));
        let is_changed = match &change.annotation {
            Annotation::Reaction(reaction) => {
                react(view, cx, &keys, &mut annotations, timed, reaction)?
            }
            Annotation::Pin => pin(view, cx, &keys, &mut annotations, timed)?,
        };

        let mut revision = annotations.revision;
        if is_changed {
            head.add_writer(&change.actor);
            revision = revise(view, cx, &keys, &mut head, seq, annotations);
            cx.save(view, &keys.head(), &head);
            cx.side_effect = Some(SideEffect::Revised {
                reactor: (change.annotation != Annotation::Pin).then(|| change.actor.clone()),
                conversation: change.conversation.clone(),
                revision,
            });
        }
        Ok(MessageChanged {
            revision,
            is_changed,
        })
    }
}

/// The user whose reaction a command changes.
fn reactor_of(change: &AnnotateMessage) -> &UserId {
    let other = change.reactor.as_ref().filter(|_| !change.is_set);
    other.unwrap_or(&change.actor)
}

/// Deletes a reaction for the user who has added it, whatever their rights are now. None for all
/// other changes, and if nothing was deleted: the caller then continues with the usual checks.
fn take_back(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    head: &mut ConversationHead,
    change: &AnnotateMessage,
) -> Option<MessageChanged> {
    let Annotation::Reaction(reaction) = &change.annotation else {
        return None;
    };
    let is_own = !change.is_set && *reactor_of(change) == change.actor;
    if !is_own || cx.cluster_version() < ClusterVersion::V2 || head.member_count == 0 {
        return None;
    }
    let keys = ConversationKeys::new(&change.conversation);
    let mut annotations = annotations_of(view, &keys, change.seq);
    // The reaction records of a deleted message may remain for a while, so the counts decide.
    let is_there = annotations.reactions.iter().any(|(one, _)| one == reaction);
    let timed = (change, cx.at);
    if !is_there || react(view, cx, &keys, &mut annotations, timed, reaction) != Ok(true) {
        return None;
    }

    let revision = revise(view, cx, &keys, head, change.seq, annotations);
    cx.save(view, &keys.head(), head);
    cx.side_effect = Some(SideEffect::Revised {
        conversation: change.conversation.clone(),
        revision,
        reactor: Some(change.actor.clone()),
    });
    Some(MessageChanged {
        revision,
        is_changed: true,
    })
}

/// Adds or deletes a reaction; false when nothing had to change.
fn react(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    annotations: &mut MessageAnnotations,
    (change, added_at): (&AnnotateMessage, TimestampMs),
    reaction: &Reaction,
) -> Result<bool, CommandError> {
    let reactor = reactor_of(change);
    let own_key = keys.own_reactions(change.seq).key(reactor);
    let mut own = own_key.get(view).unwrap_or_default();
    if own.reactions.contains(reaction) == change.is_set {
        return Ok(false);
    }

    // A removal always finds a count, because the user's own list has the reaction. So `None` below
    // is always an addition.
    // The message's count of this reaction. Only a reaction that is new to it meets the limits.
    let reactions = &mut annotations.reactions;
    let at = reactions.iter().position(|(other, _)| other == reaction);
    match (at, change.is_set) {
        (Some(at), true) => reactions[at].1 += 1,
        (Some(at), false) => {
            reactions[at].1 -= 1;
            reactions.retain(|(_, members)| *members > 0);
        }
        (None, _) if reactions.len() >= REACTIONS_MAX => {
            return Err(CommandError::ReactionsLimit {
                max: REACTIONS_MAX as u32,
            });
        }
        (None, _) if own.reactions.len() >= OWN_REACTIONS_MAX => {
            return Err(CommandError::OwnReactionsLimit {
                max: OWN_REACTIONS_MAX as u32,
            });
        }
        (None, _) => reactions.push((reaction.clone(), 1)),
    }

    // The record of this reaction, and the user's list of their reactions to the message.
    let key = keys.reactions(change.seq, reaction).key(reactor);
    if change.is_set {
        let record = AnnotationRecord {
            by: change.actor.clone(),
            at: added_at,
        };
        cx.save(view, &key, &record);
        own.reactions.push(reaction.clone());
    } else {
        view.delete(&key);
        own.reactions.retain(|other| other != reaction);
    }
    if own.reactions.is_empty() {
        view.delete(&own_key);
    } else {
        cx.save(view, &own_key, &own);
    }
    Ok(true)
}

/// Adds or deletes a pin; false when nothing had to change.
fn pin(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    annotations: &mut MessageAnnotations,
    (change, added_at): (&AnnotateMessage, TimestampMs),
) -> Result<bool, CommandError> {
    if std::mem::replace(&mut annotations.pinned, change.is_set) == change.is_set {
        return Ok(false);
    }
    let key = keys.pins().key(change.seq);
    if !change.is_set {
        view.delete(&key);
        return Ok(true);
    }
    if keys.pins().all().count(view) >= PINS_MAX {
        return Err(CommandError::PinsLimit {
            max: PINS_MAX as u32,
        });
    }
    let record = AnnotationRecord {
        by: change.actor.clone(),
        at: added_at,
    };
    cx.save(view, &key, &record);
    Ok(true)
}

/// Deletes all reactions of a user to a message, for an erasure or a moderator.
pub(crate) fn erase_reactions(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    seq: Seq,
    user: &UserId,
) {
    let keys = ConversationKeys::new(conversation);
    let mut annotations = annotations_of(view, &keys, seq);
    let mut is_changed = false;
    annotations.reactions.retain_mut(|(reaction, members)| {
        let key = keys.reactions(seq, reaction).key(user);
        if view.get(&key).is_some() {
            view.delete(&key);
            *members -= 1;
            is_changed = true;
        }
        *members > 0
    });
    if is_changed && let Some(mut head) = keys.head().get(view) {
        view.delete(&keys.own_reactions(seq).key(user));
        let revision = revise(view, cx, &keys, &mut head, seq, annotations);
        cx.save(view, &keys.head(), &head);
        cx.side_effect = Some(SideEffect::Revised {
            conversation: conversation.clone(),
            revision,
            reactor: None,
        });
    }
}

/// Deletes the annotations of a message that is deleted or trimmed. Returns their revision.
pub(crate) fn clear(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    seq: Seq,
) -> Revision {
    let annotations = annotations_of(view, keys, seq);
    if annotations.revision > Revision(0) {
        view.delete(&keys.annotations().key(seq));
    }
    if annotations.pinned {
        view.delete(&keys.pins().key(seq));
    }
    if !annotations.reactions.is_empty() {
        let from = keys.reactions_to(seq).from;
        purge(view, cx, keys, seq, &from, PURGED_AT_ONCE_MAX);
    }
    annotations.revision
}

/// Runs the timer of the time `at` that deletes the reaction records of a message.
pub(crate) fn continue_purge(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    seq: Seq,
    at: TimestampMs,
) {
    let keys = ConversationKeys::new(conversation);
    let timer = keys.purging(at, seq);
    if let Some(from) = view.get(&timer) {
        view.delete(&timer);
        purge(view, cx, &keys, seq, &from, PURGED_BY_TIMER_MAX);
    }
}

/// Deletes at most `limit` reaction records from the key `from` on, and sets a timer for the rest.
fn purge(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    seq: Seq,
    from: &[u8],
    limit: usize,
) {
    let (mut records, mut next) = (Vec::new(), None);
    // `false` scans in ascending order.
    view.scan(from, &keys.reactions_to(seq).to, false, &mut |key, _| {
        if records.len() == limit {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        records.push(key.to_vec());
        ControlFlow::Continue(())
    });
    records.iter().for_each(|key| view.delete(key));
    if let Some(next) = next {
        let timer = keys.purging(cx.at, seq);
        cx.set_job(view, &timer);
        // The timer continues at this key. A scan from the first one would pass all deleted keys.
        view.put(&timer, &next);
    }
}
