//! The operations of a test, and their execution.

use carillon_core::groups::settings::{GroupPermission, Role};
use carillon_core::{ConversationId, InboxSeq, Seq, UserId};

use super::{Driver, conversation, user, users, words};
use crate::model::contacts::Relate;
use crate::model::conversation_state::{Choice, PreferenceChange};
use crate::model::oracle::WEEK_MS;

/// From this number on, the seq of an operation counts back from the end of the timeline.
const FROM_END: u8 = 8;
/// As the actor of a change or an erasure: the sender of the message.
pub const SENDER: u8 = u8::MAX;

#[derive(Clone, Debug)]
pub enum Op {
    Send {
        sender: u8,
        conversation: u8,
        message: u8,
    },
    Create {
        creator: u8,
        group: u8,
        members: u8,
        request: u8,
    },
    Add {
        actor: u8,
        conversation: u8,
        members: u8,
    },
    Remove {
        actor: u8,
        conversation: u8,
        members: u8,
    },
    Leave {
        actor: u8,
        conversation: u8,
    },
    FanOut {
        conversation: u8,
        entries: u8,
        crash: bool,
    },
    Redeliver {
        which: u16,
    },
    Advance {
        conversation: u8,
    },
    AdvanceLate {
        conversation: u8,
        through: u8,
    },
    MarkRead {
        user: u8,
        conversation: u8,
        seq: u8,
        verified: bool,
    },
    Ack {
        user: u8,
        device: u8,
        inbox_seq: u8,
    },
    Tick {
        ms: i64,
    },
    /// Changes the contact or the block between the two users of a direct conversation.
    Relate {
        actor: u8,
        conversation: u8,
        what: Relate,
        /// The node crashes before it updates the contact list of the actor.
        crash: bool,
    },
    /// Repeats an earlier update of a contact list.
    UpdateContactAgain {
        which: u16,
    },
    /// Runs all due timers.
    RunTimers,
    /// Sets the retention of a group.
    Retain {
        actor: u8,
        conversation: u8,
        days: u8,
        entries: u8,
    },
    /// Expires the entries of an inbox before this one.
    ExpireInbox {
        user: u8,
        before: u8,
    },
    /// Offloads messages that are older than this to the cold tier, maybe after a week without
    /// changes.
    Offload {
        conversation: u8,
        age_ms: i64,
        after_a_week: bool,
    },
    Role {
        actor: u8,
        conversation: u8,
        member: u8,
        role: u8,
    },
    Mute {
        actor: u8,
        conversation: u8,
        member: u8,
        for_ms: u64,
    },
    /// Sets the number of members above which the group is large.
    Resize {
        actor: u8,
        conversation: u8,
        large_group_threshold: u8,
    },
    /// Sets whether only admins may send messages, and whether only admins may add members.
    Rules {
        actor: u8,
        conversation: u8,
        send_permission: bool,
        add_members_permission: bool,
    },
    /// Sets whether members see the entries from before they joined.
    History {
        actor: u8,
        conversation: u8,
        from_start: bool,
    },
    /// Limits the notifications of all conversations of a user.
    LimitNotifications {
        user: u8,
        choice: Choice,
    },
    DeleteGroup {
        actor: u8,
        conversation: u8,
    },
    /// Edits a message, or deletes it if `content` is none.
    Change {
        actor: u8,
        conversation: u8,
        seq: u8,
        content: Option<u8>,
    },
    /// Deletes a message of a user who is erased, or the user's reactions to it.
    Erase {
        sender: u8,
        conversation: u8,
        seq: u8,
    },
    /// A moderator deletes a message of any age.
    Moderate {
        conversation: u8,
        seq: u8,
    },
    /// Sets or removes the reaction with this number, or a pin without a number.
    Annotation {
        actor: u8,
        conversation: u8,
        seq: u8,
        reaction: Option<u8>,
        is_set: bool,
    },
    PreferenceChange {
        user: u8,
        conversation: u8,
        what: PreferenceChange,
    },
    /// Hides messages from one user.
    Hide {
        user: u8,
        conversation: u8,
        seqs: Vec<u8>,
        /// The node crashes before it updates the user's inbox.
        crash: bool,
    },
    /// Hides all messages through one from a user; without one, all messages and the conversation.
    HideThrough {
        user: u8,
        conversation: u8,
        through: Option<u8>,
        /// The node crashes before it updates the user's inbox.
        crash: bool,
    },
}

impl Driver {
    /// Converts the number in an operation to a seq. Small numbers count from the start of the
    /// timeline, larger ones back from its end, where most changes happen.
    fn place(&self, of: &ConversationId, number: u8) -> Seq {
        let end = self.chat.end(of);
        match number.checked_sub(FROM_END) {
            None => Seq(number.into()),
            Some(back) => Seq(end.0.saturating_sub(back.into())),
        }
    }

    /// Converts the number in an operation to the user who changes a message.
    fn actor(&self, number: u8, of: &ConversationId, seq: Seq) -> UserId {
        match number {
            SENDER if (Seq(1)..=self.chat.end(of)).contains(&seq) => {
                self.chat.conversations[of].entry(seq).sender.clone()
            }
            number => user(number),
        }
    }

    pub fn step(&mut self, op: &Op) {
        match *op {
            Op::Send {
                sender,
                conversation: to,
                message,
            } => {
                self.send(user(sender), conversation(to), message);
            }
            Op::Create {
                creator,
                group,
                members,
                request,
            } => {
                self.create(user(creator), conversation(group), users(members), request);
            }
            Op::Add {
                actor,
                conversation: to,
                members,
            } => {
                self.add(user(actor), conversation(to), users(members));
            }
            Op::Remove {
                actor,
                conversation: to,
                members,
            } => {
                self.remove(user(actor), conversation(to), users(members));
            }
            Op::Leave {
                actor,
                conversation: to,
            } => {
                self.remove(user(actor), conversation(to), vec![user(actor)]);
            }
            Op::FanOut {
                conversation: of,
                entries,
                crash,
            } => {
                self.fan_out(&conversation(of), entries.into(), crash);
            }
            Op::Redeliver { which } => self.redeliver(which.into()),
            Op::Advance { conversation: of } => {
                let of = conversation(of);
                let through = self.position(&of);
                self.advance(of, through);
            }
            Op::AdvanceLate {
                conversation: of,
                through,
            } => {
                let of = conversation(of);
                let through = self.position(&of).min(Seq(through.into()));
                self.advance(of, through);
            }
            Op::MarkRead {
                user: of,
                conversation: to,
                seq,
                verified,
            } => {
                self.mark_read(user(of), conversation(to), Seq(seq.into()), verified);
            }
            Op::Ack {
                user: of,
                device,
                inbox_seq,
            } => {
                self.ack(user(of), device, InboxSeq(inbox_seq.into()));
            }
            Op::Tick { ms } => self.now.0 += ms,
            Op::RunTimers => self.run_timers(),
            Op::Retain {
                actor,
                conversation: to,
                days,
                entries,
            } => self.retain(user(actor), conversation(to), days.into(), entries.into()),
            Op::ExpireInbox { user: of, before } => {
                self.expire_inbox(user(of), InboxSeq(before.into()));
            }
            Op::Offload {
                conversation: of,
                age_ms,
                after_a_week,
            } => {
                if after_a_week {
                    self.drain();
                    self.now.0 += WEEK_MS + 1;
                }
                self.offload(&conversation(of), age_ms);
            }
            Op::Relate {
                actor,
                conversation: of,
                ref what,
                crash,
            } => self.relate(user(actor), conversation(of), what, crash),
            Op::UpdateContactAgain { which } => self.update_contact_again(which.into()),
            Op::Role {
                actor,
                conversation: to,
                member,
                role,
            } => {
                let role = [Role::Member, Role::Admin, Role::Owner][usize::from(role)];
                self.change_role(user(actor), conversation(to), user(member), role);
            }
            Op::Mute {
                actor,
                conversation: to,
                member,
                for_ms,
            } => self.mute(user(actor), conversation(to), user(member), for_ms),
            Op::Resize {
                actor,
                conversation: to,
                large_group_threshold,
            } => self.change_size(user(actor), conversation(to), large_group_threshold.into()),
            Op::Rules {
                actor,
                conversation: to,
                send_permission,
                add_members_permission,
            } => {
                let group_permission = |admins| {
                    if admins {
                        GroupPermission::Admins
                    } else {
                        GroupPermission::Everyone
                    }
                };
                let (send_permission, add_members_permission) = (
                    group_permission(send_permission),
                    group_permission(add_members_permission),
                );
                self.change_rules(
                    user(actor),
                    conversation(to),
                    send_permission,
                    add_members_permission,
                );
            }
            Op::History {
                actor,
                conversation: to,
                from_start,
            } => self.change_history(user(actor), conversation(to), from_start),
            Op::LimitNotifications { user: of, choice } => {
                self.limit_notifications(user(of), choice);
            }
            Op::DeleteGroup {
                actor,
                conversation: to,
            } => self.delete_group(user(actor), conversation(to)),
            Op::Change {
                actor,
                conversation: of,
                seq,
                content,
            } => {
                let content = content.map(|number| words(&format!("another {number}")));
                let of = conversation(of);
                let seq = self.place(&of, seq);
                self.change_message(self.actor(actor, &of, seq), of, seq, content);
            }
            Op::Moderate {
                conversation: of,
                seq,
            } => {
                let of = conversation(of);
                let seq = self.place(&of, seq);
                self.moderate_message(of, seq);
            }
            Op::Erase {
                sender,
                conversation: of,
                seq,
            } => {
                let of = conversation(of);
                let seq = self.place(&of, seq);
                self.erase_message(self.actor(sender, &of, seq), of, seq);
            }
            Op::Annotation {
                actor,
                conversation: of,
                seq,
                reaction,
                is_set,
            } => {
                let of = conversation(of);
                let seq = self.place(&of, seq);
                self.annotate(user(actor), of, seq, reaction, is_set);
            }
            Op::PreferenceChange {
                user: of,
                conversation: to,
                ref what,
            } => self.set_preference(user(of), conversation(to), what),
            Op::Hide {
                user: of,
                conversation: to,
                ref seqs,
                crash,
            } => {
                let to = conversation(to);
                let seqs = seqs.iter().map(|seq| self.place(&to, *seq)).collect();
                self.hide(user(of), to, seqs, crash);
            }
            Op::HideThrough {
                user: of,
                conversation: to,
                through,
                crash,
            } => {
                let to = conversation(to);
                let through = through.map(|through| self.place(&to, through));
                self.hide_through(user(of), to, through, crash);
            }
        }
    }
}
