//! The rule for who may reach whom: [`Writer`] (`docs/internals/decisions/0157-one-writer.md`).
//!
//! Inbox entries, rows and notifications all follow from timeline entries, and each new entry needs a
//! `Writer`. Only the constructors below make one. So a command must say what its user does, and
//! cannot skip the rules for that.
//!
//! | the user | constructor | stopped by |
//! |---|---|---|
//! | sends a message | [`Writer::sending`] | role, mute, blocks, the recipient's `can_message` |
//! | mentions users in it | [`Writer::mention`] | the same for each of them, in posts and channels |
//! | edits, reacts, pins, asks for a contact | [`Writer::speaking`] | mute, blocks |
//! | changes a group, adds or invites users | [`Writer::managing`] | mute |
//! | follows an author | [`Writer::following`] | blocks |
//! | takes something back, or leaves | [`Writer::harmless`] | nothing |
//!
//! Settings and budgets are in the shards of their users. If a command lacks their answers, the writer
//! rejects it with [`CommandError::NeedsLookup`] or [`CommandError::MentionsUnchecked`]. The router then
//! asks these shards, and sends the command again.
//!
//! Under a *shadow block* a write succeeds, but is *withheld*: only its user sees it. The *relation* of a
//! direct conversation has the consent and the blocks of its two users. It is read only while the
//! conversation's head is *guarded*.

use crate::apply::ApplyContext;
use crate::contacts::BlockMode;
use crate::contacts::consent::Who;
use crate::error::CommandError;
use crate::groups::permissions::{Action, allows};
use crate::groups::settings::{GroupPermission, GroupRules, Role};
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::read::{self, Access, Reader};
use crate::records::{ConversationHead, MemberRecord, MessageRecord, Reached, Relation, Side};
use crate::support::access as support;
use crate::threads::read::inherited::reopens_after;
use crate::timeline::delivery::Mentions;
use crate::version::ClusterVersion;
use crate::view::ReadView;

/// The right to append an entry in the name of a user.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    user: UserId,
    /// False if no user made the change. Clients then do not see `user`.
    is_actor: bool,
    is_withheld: bool,
    /// See [`MessageRecord::reached`].
    reached: Option<Reached>,
}

/// A message that the rules allow.
pub(crate) struct AllowedSend {
    pub writer: Writer,
    /// The head of its conversation; before the first entry, a new one.
    pub head: ConversationHead,
    /// The relation after the message, if the message changes it.
    pub relation: Option<Relation>,
}

impl Writer {
    /// For a change that bothers no other user: it takes something back, or concerns only its user.
    pub fn harmless(user: &UserId) -> Writer {
        Writer {
            user: user.clone(),
            is_actor: true,
            is_withheld: false,
            reached: None,
        }
    }

    /// For a change by a timer or by the application's moderators. Each entry needs a sender, so
    /// `affected` is a user whom it is about.
    pub fn cluster(affected: &UserId) -> Writer {
        Writer {
            is_actor: false,
            ..Writer::harmless(affected)
        }
    }

    /// For a message that another system has accepted. It counts as read, and notifies no user.
    pub fn importing(sender: &UserId, is_withheld: bool) -> Writer {
        Writer {
            is_withheld,
            ..Writer::harmless(sender)
        }
    }

    /// For what a user adds to a conversation besides a message. The caller checks the role.
    ///
    /// # Errors
    /// [`CommandError::Muted`], and those of an open block.
    pub fn speaking(
        view: &impl ReadView,
        now: TimestampMs,
        conversation: &ConversationId,
        user: &UserId,
    ) -> Result<Writer, CommandError> {
        // A thread has the mutes and the blocks of its parent.
        let conversation = conversation.parent_or_self();
        if conversation.is_group() {
            let member = ConversationKeys::new(&conversation)
                .members()
                .get(view, user);
            member.map_or(Ok(()), |member| check_not_muted(&member, now))?;
        }
        Ok(Writer {
            is_withheld: is_withheld_in(view, &conversation, user)?,
            ..Writer::harmless(user)
        })
    }

    /// [`Self::speaking`] for a change of a group. Cluster version 1 allows it to muted members.
    pub fn managing(
        view: &impl ReadView,
        cx: &ApplyContext<'_>,
        group: &ConversationId,
        user: &UserId,
    ) -> Result<Writer, CommandError> {
        if cx.cluster_version() < ClusterVersion::V2 {
            return Ok(Writer::harmless(user));
        }
        Writer::speaking(view, cx.at, group, user)
    }

    /// For a user who follows an author, or asks to. Reads the author's slot.
    ///
    /// # Errors
    /// Those of an open block.
    pub fn following(
        view: &impl ReadView,
        cx: &ApplyContext<'_>,
        author: &UserId,
        user: &UserId,
    ) -> Result<Writer, CommandError> {
        let blocks_author = read::is_blocked_by(view, author, user);
        let is_withheld =
            judge_blocks(blocks_author, read::contact(view, author, user).block_mode)?;
        Ok(Writer {
            // Cluster version 1 writes an entry for a follower with a shadow block, too.
            is_withheld: is_withheld && cx.cluster_version() >= ClusterVersion::V2,
            ..Writer::harmless(user)
        })
    }

    /// For a message. `can_message` is the recipient's setting, which decides on the first message
    /// of a direct conversation. `keys` are those of `conversation`.
    ///
    /// # Errors
    /// [`CommandError::NeedsLookup`] for a first message without `can_message`.
    #[inline]
    pub fn sending(
        view: &impl ReadView,
        now: TimestampMs,
        (conversation, keys): (&ConversationId, &ConversationKeys<'_>),
        sender: &UserId,
        can_message: Option<Who>,
    ) -> Result<AllowedSend, CommandError> {
        let allowed = |head| AllowedSend {
            writer: Writer::harmless(sender),
            head,
            relation: None,
        };
        if conversation.is_thread() {
            let Access { head, member } =
                Reader::new(view, conversation, sender, now).access_to_root()?;
            may_write(&member, head.rules, now)?;
            let mut send = allowed(head);
            send.writer.is_withheld = is_withheld_in(view, &conversation.parent_or_self(), sender)?;
            return Ok(send);
        }

        let head = match keys.head().get(view) {
            // The gateway has checked that the application backend sends it.
            Some(head) if head.is_broadcast => return Ok(allowed(head)),
            Some(head) => {
                let member = head.find_member(keys.members().get(view, sender));
                may_write(&member.ok_or(CommandError::NotAMember)?, head.rules, now)?;
                if conversation.is_support() {
                    support::may_write(view, conversation, sender)?;
                }
                if !head.is_guarded {
                    return Ok(allowed(head));
                }
                head
            }
            None if conversation.is_direct() => ConversationHead::direct(conversation),
            None if conversation.is_broadcast() => {
                return Ok(allowed(ConversationHead::broadcast()));
            }
            // `posts:<user>` begins with the first post of that user.
            None if conversation.author().as_ref() == Some(sender) => {
                return Ok(allowed(ConversationHead::posts()));
            }
            None if conversation.is_support() => {
                return support::begin(view, conversation, sender).map(allowed);
            }
            None => return Err(CommandError::ConversationNotFound),
        };

        // Only a direct conversation gets here: a new one, or one whose relation may stop the message.
        let side = Side::of(conversation, sender).ok_or(CommandError::NotAMember)?;
        let can_message = match can_message {
            _ if conversation.is_notes() => Some(Who::Everyone),
            // A withheld message counts as the first, too, so that its sender notices no difference.
            None if head.last_message.seq > Seq(0) => Some(Who::Everyone),
            can_message => can_message,
        };
        allowed(head).with_consent(keys.relation().get(view), side, can_message)
    }

    /// Decides whom the mentions of a new message reach. `consenting` are the users who have passed
    /// the router's checks.
    ///
    /// # Errors
    /// [`CommandError::MentionsUnchecked`] if the mentions need those checks, and `consenting` is none.
    #[inline]
    pub fn mention(
        &mut self,
        view: &impl ReadView,
        now: TimestampMs,
        (conversation, head): (&ConversationId, &ConversationHead),
        content: &[u8],
        consenting: Option<Consenting>,
    ) -> Result<(), CommandError> {
        // Elsewhere a mention only marks a message that its members get anyway.
        if !conversation.is_thread() && !kinds::mentions_need_consent(conversation, head) {
            return Ok(());
        }
        let mut named = Mentions::named(content);
        named.retain(|user| *user != self.user);
        let mut has_all = Mentions::of(content) == Mentions::Everyone;
        if named.is_empty() && !has_all {
            return Ok(());
        }

        let needs_consent = mentions_need_consent(view, conversation);
        if needs_consent && has_all && conversation.is_thread() {
            // The commenters have chosen the author or the channel, but not each other.
            let access = Reader::new(view, conversation, &self.user, now).access();
            has_all = access.is_ok_and(|access| access.member.role != Role::Member);
        }
        if needs_consent && !named.is_empty() {
            match consenting.ok_or(CommandError::MentionsUnchecked)? {
                Consenting::All => {}
                Consenting::Only(users) => named.retain(|user| users.contains(user)),
            }
        }
        if conversation.is_thread() {
            // A user who gets access only later was not mentioned.
            named.retain(|user| {
                Reader::new(view, conversation, user, now).access().is_ok()
                    || reopens_after(view, conversation, user).is_some()
            });
        }
        self.reached = Some(Reached {
            users: named,
            has_all,
        });
        Ok(())
    }

    /// The writer of an entry about a stored message, which goes to no user who lacks that message.
    #[must_use]
    pub fn about(self, message: &MessageRecord) -> Writer {
        Writer {
            is_withheld: message.is_withheld,
            reached: message.reached.clone(),
            ..self
        }
    }

    /// The sender of its entries.
    pub fn user(&self) -> &UserId {
        &self.user
    }

    /// Whether only the user may see what they write, because of a shadow block.
    pub fn is_withheld(&self) -> bool {
        self.is_withheld
    }

    /// The users whom the mentions of its message reach, if [`Self::mention`] has listed them.
    pub fn reached(&self) -> &[UserId] {
        self.reached.as_ref().map_or(&[], |reached| &reached.users)
    }

    /// False if no user made the change.
    pub(super) fn is_actor(&self) -> bool {
        self.is_actor
    }

    /// What the record of an entry keeps: `sender`, `is_withheld` and `reached`.
    #[inline]
    pub(super) fn into_parts(self) -> (UserId, bool, Option<Reached>) {
        (self.user, self.is_withheld, self.reached)
    }
}

/// The mentioned users who accept a message of its sender.
pub(crate) enum Consenting {
    /// The application backend sends it, which needs no consent.
    All,
    /// These users.
    Only(Vec<UserId>),
}

impl AllowedSend {
    /// Applies the relation of a new or guarded direct conversation. `side` is the sender's.
    fn with_consent(
        mut self,
        relation: Option<Relation>,
        side: Side,
        can_message: Option<Who>,
    ) -> Result<AllowedSend, CommandError> {
        let check_first = |is_contact| match can_message {
            None => Err(CommandError::NeedsLookup),
            Some(who) if who.includes(is_contact) => Ok(()),
            Some(_) => Err(CommandError::NotAContact),
        };
        // Without a relation the conversation is new, and the users are strangers. The message stores
        // none: a conversation without a relation counts as open.
        let Some(mut relation) = relation else {
            return check_first(false).map(|()| self);
        };
        self.writer.is_withheld = judge_relation(&relation, side)?;
        if !relation.is_open {
            // A recipient who has asked for the contact counts as a contact of the sender.
            check_first(relation.requested[side.other() as usize])?;
            // The recipient never sees a withheld message, so the next one is a first message again.
            relation.is_open = !self.writer.is_withheld;
            self.relation = relation.is_open.then_some(relation);
        }
        Ok(self)
    }
}

/// Whether a direct message of `sender` would reach its recipient, who has this setting.
pub fn may_message(
    view: &impl ReadView,
    now: TimestampMs,
    direct: &ConversationId,
    sender: &UserId,
    can_message: Who,
) -> bool {
    let keys = ConversationKeys::new(direct);
    let send = Writer::sending(view, now, (direct, &keys), sender, Some(can_message));
    send.is_ok_and(|send| !send.writer.is_withheld)
}

/// Whether these are posts, a channel, or comments in them, where strangers meet.
pub(crate) fn mentions_need_consent(view: &impl ReadView, conversation: &ConversationId) -> bool {
    let conversation = conversation.parent_or_self();
    let head = ConversationKeys::new(&conversation).head().get(view);
    kinds::mentions_need_consent(&conversation, &head.unwrap_or_default())
}

/// Returns an error unless the member may write a message now.
#[inline]
pub(crate) fn may_write(
    member: &MemberRecord,
    rules: GroupRules,
    now: TimestampMs,
) -> Result<(), CommandError> {
    check_not_muted(member, now)?;
    match rules.send_permission {
        // Only a thread has this value.
        GroupPermission::Nobody => Err(CommandError::NoThreads),
        _ if allows(member.role, Action::Send, rules) => Ok(()),
        _ => Err(CommandError::InsufficientRole),
    }
}

#[inline]
fn check_not_muted(member: &MemberRecord, now: TimestampMs) -> Result<(), CommandError> {
    let until = member.muted_at(now);
    until.map_or(Ok(()), |until| Err(CommandError::Muted { until }))
}

/// [`judge_blocks`] for a conversation that is no thread. Only a direct one has blocks.
fn is_withheld_in(
    view: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> Result<bool, CommandError> {
    let keys = ConversationKeys::new(conversation);
    // A block may come before the conversation has a head.
    if !conversation.is_direct() || keys.head().get(view).is_some_and(|head| !head.is_guarded) {
        return Ok(false);
    }
    let side = Side::of(conversation, user).ok_or(CommandError::NotAMember)?;
    judge_relation(&keys.relation().get(view).unwrap_or_default(), side)
}

fn judge_relation(relation: &Relation, side: Side) -> Result<bool, CommandError> {
    let blocks = |side: Side| relation.blocks[side as usize];
    judge_blocks(blocks(side).is_some(), blocks(side.other()))
}

/// Whether a user's write is withheld. An error if they block its recipient, or are blocked openly.
fn judge_blocks(blocks_recipient: bool, blocked: Option<BlockMode>) -> Result<bool, CommandError> {
    match blocked {
        _ if blocks_recipient => Err(CommandError::RecipientBlocked),
        Some(BlockMode::Reject) => Err(CommandError::BlockedByRecipient),
        Some(BlockMode::Shadow) => Ok(true),
        None => Ok(false),
    }
}
