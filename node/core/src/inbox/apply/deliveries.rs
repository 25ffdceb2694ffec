//! Deliveries of timeline entries to inboxes.
//!
//! A leader repeats a delivery until it is confirmed, so the row also detects repetitions. A
//! `countable` entry is a message; all others are system messages. A *run* is consecutive plain
//! messages for the same users, which [`DeliverRun`] applies with fewer writes. A *large* group
//! delivers only some system messages. The inbox's *head* has its last position.
//!
//! Invariants for each user and conversation: an entry is delivered once, in the order of `seq`
//! (`row.last_delivered` grows, unless the conversation has lost entries: see [`super::rewind`]). A
//! user's own messages are in their inbox for their other devices. They neither count as unread nor
//! move the read position.
//!
//! These commands run in the shard of the recipients, which may not have the conversation. So they
//! carry all that they need of the entry. A user's *row* is their summary of one conversation
//! ([`ConversationRow`]). It is also this shard's only knowledge of whether the user is a member.

use super::entries::{append_encoded, append_entry};
use super::rewind::rewind;
use super::unread::{add, clear_read_timeline_only, discount, leave, read_through};
use crate::apply::{Apply, ApplyContext, Delivery, SideEffect};
use crate::command::{Deliver, DeliverRun};
use crate::contacts::apply as contacts;
use crate::contacts::consent::InvitationChange;
use crate::error::CommandError;
use crate::feeds::FeedDelivery;
use crate::feeds::apply::following;
use crate::groups::apply::group_count::count_group;
use crate::groups::settings::GroupSize;
use crate::ids::{ConversationId, InboxSeq, Seq, TimestampMs, UserId};
use crate::inbox::pages::{self, PAGE_ENTRIES};
use crate::keys::{BlockKind, Key, UserKeys};
use crate::names::apply as names;
use crate::notifications::apply::pending::{self as notifications, Delivered};
use crate::read::{self, is_blocked};
use crate::records::{ALL_TIMELINE_ONLY, ConversationRow, InboxRecord, SKIP_STRIDES, Skips};
use crate::threads::apply::rows::plan_row;
use crate::timeline::delivery::DeliveryInfo;
use crate::users::Account;
use crate::users::settings::NotificationLevel;
use crate::view::View;
use crate::webhooks::apply::positions as webhooks;

/// The part of a notification's delay that may have passed before its run is applied, in
/// milliseconds. A leader collects a run for up to this time, which must not add to the delay.
const RUN_AGE_MS_MAX: i64 = 1_000;

impl Apply for Deliver {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        // Only the posts of a user have an author. They have rules of their own.
        if let Some(author) = self.conversation.author() {
            following::deliver(view, cx, &author, self);
            return Ok(());
        }

        let mut entry = IncomingEntry {
            is_thread: self.conversation.is_thread(),
            record: unlinked(self.conversation, self.seq, self.countable),
            at: self.at,
            sender: self.sender,
            info: self.delivery_info,
            leaving: self.leaving,
        };
        let mut deliveries = Vec::new();
        // `deliveries` only reports the new inbox entries to the caller. It changes no state.
        if cx.with_deliveries {
            deliveries.reserve_exact(self.users.len());
        }
        let mut changes_feeds = false;

        for user in self.users {
            let Some(mut recipient) = entry.recipient(view, cx, &user) else {
                continue;
            };
            let inbox_seq = entry.deliver(view, cx, &mut recipient);

            changes_feeds |= entry.changes_feed_of(&recipient);
            let (unread, mentions) = (recipient.row.unread, recipient.row.all_mentions());
            if cx.with_deliveries {
                deliveries.push(Delivery {
                    user,
                    inbox_seq,
                    unread,
                    mentions,
                });
            }
        }

        cx.side_effect = (!deliveries.is_empty()).then_some(SideEffect::Delivered {
            conversation: entry.record.conversation,
            seq: self.seq,
            size: entry.info.size,
            changes_invitations: entry.info.invitation.is_some(),
            changes_feeds,
            deliveries,
        });
        Ok(())
    }
}

/// The timeline entry of a [`Deliver`], while it goes to one recipient after the other.
struct IncomingEntry {
    /// The inbox entry. Each recipient's links overwrite those of the previous one.
    record: InboxRecord,
    at: TimestampMs,
    sender: UserId,
    info: DeliveryInfo,
    /// The recipients who are no members after the entry.
    leaving: Vec<UserId>,
    is_thread: bool,
}

/// What an entry means for the membership of one recipient.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Membership {
    /// The user is a member before and after the entry. This is the usual case.
    Continues,
    /// The entry is the user's first one as a member.
    Begins,
    /// The entry is the system message with which the user leaves.
    Ends,
    /// The row shows no member before or after the entry, as for an invitation.
    Absent,
}

impl Membership {
    fn was_outside(self) -> bool {
        matches!(self, Membership::Begins | Membership::Absent)
    }

    fn is_outside(self) -> bool {
        matches!(self, Membership::Ends | Membership::Absent)
    }

    fn changes(self) -> bool {
        matches!(self, Membership::Begins | Membership::Ends)
    }
}

/// A user whom an [`IncomingEntry`] may concern.
struct Recipient<'a> {
    user: &'a UserId,
    keys: UserKeys<'a>,
    row_key: Key<ConversationRow>,
    row: ConversationRow,
    membership: Membership,
    /// What the entry does to the user's invitation.
    invitation: Option<InvitationChange>,
    /// The entry is a system message that makes the user a member or a guest of a thread.
    joins_thread: bool,
}

impl IncomingEntry {
    /// Reads a user's row. Returns none if the user already has the entry, or must not get it.
    #[inline]
    fn recipient<'a>(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        user: &'a UserId,
    ) -> Option<Recipient<'a>> {
        let (conversation, seq) = (&self.record.conversation, self.record.seq);
        let keys = UserKeys::new(user);
        let row_key = keys.rows().key(conversation);
        let mut row = row_key.get(view).unwrap_or_default();

        if seq <= row.last_delivered {
            // A repetition has the time of an entry that the row has seen. After a recovery with
            // data loss, new entries reuse old positions, but have later times.
            let is_repetition = self.at <= row.newest_at;
            if is_repetition {
                return None;
            }
            // A new entry has a known position, so the conversation has lost the old entries there.
            rewind(view, cx, user, conversation, &mut row, seq.previous());
            cx.save(view, &row_key, &row);
        }

        let is_leaving = self.leaving.contains(user);
        let membership = match (row.is_member(), is_leaving) {
            (true, false) => Membership::Continues,
            (false, false) => Membership::Begins,
            (true, true) => Membership::Ends,
            (false, true) => Membership::Absent,
        };
        let recipient = Recipient {
            user,
            keys,
            row_key,
            row,
            membership,
            // Invited users are listed as leaving, because they are no members afterwards. For the
            // members, the same entry is an ordinary system message.
            invitation: self.info.invitation.filter(|_| is_leaving),
            // The system message of a join names the new members as its mentions.
            joins_thread: self.is_thread
                && !self.record.countable
                && self.info.mentions.include(user),
        };
        self.concerns(view, &recipient).then_some(recipient)
    }

    /// Whether an entry that is new for the user belongs in their inbox.
    #[inline]
    fn concerns(&self, view: &impl View, recipient: &Recipient<'_>) -> bool {
        if self.is_thread {
            // The row of a quiet thread expires, so a member may have none, and then looks like one
            // who begins. Only a reply or a join creates the row. A departure leaves one, which
            // rejects late deliveries.
            if recipient.membership != Membership::Begins {
                return true;
            }
            let thread = &self.record.conversation;
            return (self.record.countable || recipient.joins_thread)
                && accepts_row(view, recipient.user, thread, &self.sender);
        }
        match recipient.invitation {
            Some(InvitationChange::Begin) => true,
            Some(InvitationChange::End) => recipient.row.is_invited,
            // Any user can create a room and ban all others from it. That must not reach their inboxes.
            None => recipient.membership != Membership::Absent,
        }
    }

    /// Appends the entry to the recipient's inbox, and saves their row. Returns its inbox position.
    #[inline]
    fn deliver(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        recipient: &mut Recipient<'_>,
    ) -> InboxSeq {
        let user = recipient.user;
        let head = pages::head(view, &recipient.keys);
        let inbox_seq = head.last.next();
        self.record.sender_is_self = *user == self.sender;
        link(&mut self.record, &mut recipient.row, inbox_seq, self.at);

        self.show_in_list(recipient);
        self.update_membership(view, cx, recipient);
        if self.record.counts() && !recipient.membership.is_outside() {
            self.count_as_unread(view, cx, recipient);
        }

        append_entry(view, cx, &recipient.keys, head, &self.record);
        self.update_contact(view, cx, recipient);
        self.discount_earlier_messages(view, cx, recipient);

        // The row of a thread expires when it is quiet, so it needs a timer.
        plan_row(
            view,
            cx,
            user,
            &self.record.conversation,
            &mut recipient.row,
        );
        cx.save(view, &recipient.row_key, &recipient.row);

        // The delay is none if the cluster sends no notifications.
        if cx.batch.push_delay_ms.is_some() && head.has_push_targets {
            self.notify(view, cx, recipient);
        }
        // The webhook for missed messages must examine the inbox after its former end.
        if self.record.counts() && cx.batch.webhooks.missed {
            webhooks::mark_pending(view, cx, &recipient.keys.webhook(), head.last.0);
        }
        inbox_seq
    }

    /// Sets how and where the user's conversation list shows the row.
    #[inline]
    fn show_in_list(&self, recipient: &mut Recipient<'_>) {
        let (row, seq) = (&mut recipient.row, self.record.seq);
        let was_outside = recipient.membership.was_outside();
        row.is_invited = recipient.invitation == Some(InvitationChange::Begin);

        // The replies before a user's first entry of a thread count as read.
        if self.is_thread && was_outside {
            row.read_seq = row.read_seq.max(seq.previous());
        }
        // Such an entry of another user tells of a mention in a post.
        if recipient.joins_thread && !self.record.sender_is_self {
            row.preferences.marked_unread = true;
            row.preferences.is_root_mentioned = true;
        }

        // Most system messages do not move the row up.
        let begins = was_outside || recipient.joins_thread || self.info.contact_link.is_some();
        if self.record.countable || begins {
            row.activate(seq, self.at);
        } else if let Some(last) = self.info.last_message {
            // The group becomes small. While it was large, its messages did not move the row.
            row.activate(last.seq, last.at);
        }
    }

    /// Stores the membership and the group's size in the row, and updates the indexes that depend
    /// on them.
    #[inline]
    fn update_membership(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        recipient: &mut Recipient<'_>,
    ) {
        let changes_feed = self.changes_feed_of(recipient);
        let (user, membership) = (recipient.user, recipient.membership);
        let (keys, row) = (&recipient.keys, &mut recipient.row);
        let conversation = &self.record.conversation;
        let was_in_large = row.is_large() && !row.left;

        if let Some(size) = self.info.size {
            // Messages through this position may be in no inbox. The `large` key makes conversation
            // lists ask the group for them, until the user has read them all.
            row.timeline_only_through = match size {
                GroupSize::Large => ALL_TIMELINE_ONLY,
                GroupSize::Small => self.record.seq,
            };
            view.put(&keys.large().key(conversation), b"");
            clear_read_timeline_only(view, keys, conversation, row);
        }

        if changes_feed {
            let key = keys.channels().key(conversation);
            if membership.is_outside() {
                view.delete(&key);
            } else {
                view.put(&key, b"");
            }
        }

        row.left = membership.is_outside();
        if membership.changes() {
            count_group(view, cx, keys, conversation, row);
        }

        // Only large groups have an index of their members' names.
        match (was_in_large, row.is_large() && !row.left) {
            (false, true) => names::add_member(view, cx, conversation, user),
            (true, false) => names::remove_member(view, cx, conversation, user),
            _ => {}
        }

        if row.left {
            leave(view, keys, conversation, row);
        }
    }

    /// Whether the entry adds a channel to the user's feed, or removes one.
    #[inline]
    fn changes_feed_of(&self, recipient: &Recipient<'_>) -> bool {
        self.info.feed == Some(FeedDelivery::Channel) && recipient.membership.changes()
    }

    /// Counts a message of another user in the row of a member.
    #[inline]
    fn count_as_unread(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        recipient: &mut Recipient<'_>,
    ) {
        let (keys, row) = (&recipient.keys, &mut recipient.row);
        let (conversation, seq) = (&self.record.conversation, self.record.seq);

        // An imported message is not new.
        let is_imported = self.info.reads.is_some();
        if !is_imported {
            unarchive(row, self.at);
        }

        // The user may have read the message in the timeline before it arrives here.
        if seq > row.read_seq {
            row.unread += 1;
            if self.info.mentions.include(recipient.user) {
                add(view, cx, keys, BlockKind::Mentioned, conversation, &[seq]);
                row.mentions += 1;
            }
        }
    }

    /// Updates the user's contact record, if the entry is a contact request or its acceptance.
    #[inline]
    fn update_contact(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        recipient: &Recipient<'_>,
    ) {
        if let Some(contact_link) = self.info.contact_link {
            contacts::on_system_message(
                view,
                cx,
                &recipient.keys,
                &self.record.conversation,
                (recipient.user, &self.sender),
                (contact_link, self.at),
            );
        }
    }

    /// Stops counting the messages as unread that the entry deletes, or declares to be read.
    #[inline]
    fn discount_earlier_messages(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        recipient: &mut Recipient<'_>,
    ) {
        let (keys, row) = (&recipient.keys, &mut recipient.row);
        let conversation = &self.record.conversation;
        if let Some(deleted) = self.info.deletes {
            discount(view, cx, keys, conversation, row, deleted);
        }
        if let Some(through) = self.info.reads.filter(|through| *through > row.read_seq) {
            read_through(view, keys, conversation, row, through);
            clear_read_timeline_only(view, keys, conversation, row);
        }
    }

    /// Updates the user's push notifications for the entry.
    /// It needs the row as it is after the entry.
    fn notify(&self, view: &mut impl View, cx: &mut ApplyContext<'_>, recipient: &Recipient<'_>) {
        let delivered = Delivered {
            entry: &self.record,
            sender: &self.sender,
            delivery_info: &self.info,
            row: &recipient.row,
            was_outside: recipient.membership.was_outside(),
            waits_since: cx.at,
        };
        notifications::delivered(view, cx, recipient.user, &delivered);
    }
}

impl Apply for DeliverRun {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        // A run has only messages that pass `Deliver::is_ordinary`: no mentions, departures or
        // posts. The loop must leave the same state as a `Deliver` for each of them.
        let mut deliveries = vec![Vec::new(); self.messages.len()];
        let mut record = unlinked(self.conversation.clone(), self.first, true);
        // The users for whom the run is a repetition, or the start of a membership.
        let mut others = Vec::new();

        for user in &self.users {
            let keys = UserKeys::new(user);
            let row_key = keys.rows().key(&self.conversation);
            let mut row = row_key.get(view).unwrap_or_default();
            // The fast path needs a member (`last_delivered` is not 0) who has none of the run yet.
            if row.left || !(Seq(1)..self.first).contains(&row.last_delivered) {
                others.push(user.clone());
                continue;
            }

            // The entries collect in `cx.scratch`, and each inbox page is written once.
            let mut head = pages::head(view, &keys);
            let (mut inbox_seq, mut first_received) = (head.last, None);
            cx.scratch.clear();
            for ((seq, at, sender), deliveries) in self.entries().zip(&mut deliveries) {
                inbox_seq = inbox_seq.next();
                (record.seq, record.sender_is_self) = (seq, user == sender);
                link(&mut record, &mut row, inbox_seq, at);
                row.activate(seq, at);
                if !record.sender_is_self {
                    unarchive(&mut row, at);
                    row.unread += u32::from(seq > row.read_seq);
                    first_received.get_or_insert(inbox_seq);
                }
                pages::encode(&mut cx.scratch, inbox_seq, &record);
                if inbox_seq.0.is_multiple_of(PAGE_ENTRIES) || seq.next() == self.end() {
                    append_encoded(view, cx, &keys, &mut head, inbox_seq);
                    cx.scratch.clear();
                }
                if cx.with_deliveries {
                    deliveries.push(Delivery {
                        user: user.clone(),
                        inbox_seq,
                        unread: row.unread,
                        mentions: row.all_mentions(),
                    });
                }
            }

            plan_row(view, cx, user, &self.conversation, &mut row);
            cx.save(view, &row_key, &row);

            if cx.batch.push_delay_ms.is_some() && head.has_push_targets {
                self.notify(view, cx, user, &row);
            }
            if let Some(first) = first_received.filter(|_| cx.batch.webhooks.missed) {
                // The marker has the last entry that needs no event.
                webhooks::mark_pending(view, cx, &keys.webhook(), first.0 - 1);
            }
        }

        if !others.is_empty() {
            self.deliver_each(view, cx, &others, &mut deliveries)?;
        }
        cx.side_effect = cx.with_deliveries.then_some(SideEffect::RunDelivered {
            first: self.first,
            deliveries,
        });
        Ok(())
    }
}

impl DeliverRun {
    fn entries(&self) -> impl Iterator<Item = (Seq, TimestampMs, &UserId)> {
        let entries = (self.first.0..).zip(&self.messages);
        entries.map(|(seq, (at, sender))| (Seq(seq), *at, sender))
    }

    /// Updates a user's push notifications for each message of another sender.
    fn notify(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        user: &UserId,
        row: &ConversationRow,
    ) {
        for (seq, at, sender) in self.entries().filter(|(.., sender)| *sender != user) {
            let delivered = Delivered {
                entry: &unlinked(self.conversation.clone(), seq, true),
                sender,
                delivery_info: DeliveryInfo::NONE,
                row,
                was_outside: false,
                waits_since: at.clamp(cx.at.later(-RUN_AGE_MS_MAX), cx.at),
            };
            notifications::delivered(view, cx, user, &delivered);
        }
    }

    /// Applies a [`Deliver`] for each message, which handles all special cases. Adds the new inbox
    /// entries to `all`, which has a list for each message.
    fn deliver_each(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        users: &[UserId],
        all: &mut [Vec<Delivery>],
    ) -> Result<(), CommandError> {
        for ((seq, at, sender), all) in self.entries().zip(all) {
            let deliver = Deliver {
                conversation: self.conversation.clone(),
                seq,
                at,
                sender: sender.clone(),
                countable: true,
                delivery_info: DeliveryInfo::default(),
                users: users.to_vec(),
                leaving: Vec::new(),
            };
            deliver.apply(view, cx)?;
            if let Some(SideEffect::Delivered { deliveries, .. }) = cx.side_effect.take() {
                all.extend(deliveries);
            }
        }
        Ok(())
    }
}

/// Whether an entry of this sender may give a user a row of a thread. The thread's shard does not
/// know of a deleted account, nor of a block between two readers of posts or of a channel.
fn accepts_row(view: &impl View, user: &UserId, thread: &ConversationId, sender: &UserId) -> bool {
    let parent = thread.parent_or_self();
    let is_among_strangers = || match parent.author() {
        Some(author) => author != *user,
        None => view
            .get(&UserKeys::new(user).channels().key(&parent))
            .is_some(),
    };
    let is_unwanted = is_blocked(view, user, sender) && is_among_strangers();
    !is_unwanted && !matches!(read::user(view, user).account, Account::Deleted { .. })
}

/// An inbox entry before [`link`].
fn unlinked(conversation: ConversationId, seq: Seq, countable: bool) -> InboxRecord {
    InboxRecord {
        conversation,
        seq,
        sender_is_self: false,
        countable,
        previous: InboxSeq(0),
        counted: 0,
        skips: Skips::default(),
    }
}

/// Links an inbox entry to the earlier ones of its conversation, and makes it the last of the row.
/// The links let a read find an entry without a scan. Every n-th entry, for each n of
/// [`SKIP_STRIDES`], also links to the previous such entry.
#[inline]
fn link(record: &mut InboxRecord, row: &mut ConversationRow, inbox_seq: InboxSeq, at: TimestampMs) {
    record.previous = row.last_inbox_seq;
    row.delivered += 1;
    row.counted += u64::from(record.countable && !record.sender_is_self);
    record.counted = row.counted;
    for (level, stride) in SKIP_STRIDES.into_iter().enumerate() {
        let on_level = row.delivered.is_multiple_of(stride);
        record.skips[level] = if on_level {
            std::mem::replace(&mut row.skips[level], inbox_seq)
        } else {
            InboxSeq(0)
        };
    }
    row.last_delivered = record.seq;
    row.newest_at = row.newest_at.max(at);
    row.last_inbox_seq = inbox_seq;
}

/// Takes a conversation out of the archive for a new message, unless the user has muted it.
#[inline]
fn unarchive(row: &mut ConversationRow, at: TimestampMs) {
    let level = row.preferences.level(at);
    if level.is_none_or(|level| level == NotificationLevel::All) {
        row.preferences.archived = false;
    }
}
