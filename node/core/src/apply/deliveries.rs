//! Deliveries of timeline entries to inboxes.
//!
//! Invariants for each user and conversation: an entry is delivered once, in the order of `seq`
//! (`row.last_delivered` grows, unless the conversation has lost entries: see [`super::rewind`]). A
//! user's own messages are in their inbox for their other devices. They neither count as unread nor
//! move the read position.

use super::group_count::count_group;
use super::inbox::{append_encoded, append_entry};
use super::notifications::{self, Delivered};
use super::rewind::rewind;
use super::thread_rows::plan_row;
use super::unread::{add, clear_read_timeline_only, discount, leave, read_through};
use super::{Apply, ApplyContext, Delivery, SideEffect, contacts, following, names, webhooks};
use crate::command::{Deliver, DeliverRun};
use crate::consent::InvitationChange;
use crate::delivery::DeliveryInfo;
use crate::error::CommandError;
use crate::feeds::FeedDelivery;
use crate::ids::{ConversationId, InboxSeq, Seq, TimestampMs, UserId};
use crate::inbox::{self, PAGE_ENTRIES};
use crate::keys::{BlockKind, UserKeys};
use crate::read::{self, is_blocked};
use crate::records::{ALL_TIMELINE_ONLY, ConversationRow, InboxRecord, SKIP_STRIDES, Skips};
use crate::settings::GroupSize;
use crate::user_settings::NotificationLevel;
use crate::users::Account;
use crate::view::View;

/// The part of a notification's delay that may have passed before its run is applied, in milliseconds.
const RUN_AGE_MS_MAX: i64 = 1_000;

impl Apply for Deliver {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        if let Some(author) = self.conversation.author() {
            following::deliver(view, cx, &author, self);
            return Ok(());
        }
        let is_channel = self.delivery_info.feed == Some(FeedDelivery::Channel);
        let is_thread = self.conversation.is_thread();
        let mut changes_feeds = false;
        let capacity = if cx.with_deliveries {
            self.users.len()
        } else {
            0
        };
        let mut deliveries = Vec::with_capacity(capacity);
        let mut record = unlinked(self.conversation, self.seq, self.countable);
        for user in self.users {
            let keys = UserKeys::new(&user);
            let row_key = keys.rows().key(&record.conversation);
            let mut row = row_key.get(view).unwrap_or_default();
            if self.seq <= row.last_delivered {
                if self.at <= row.newest_at {
                    continue;
                }
                let (conversation, end) = (&record.conversation, self.seq.previous());
                rewind(view, cx, &user, conversation, &mut row, end);
                cx.save(view, &row_key, &row);
            }
            let is_outside = self.leaving.contains(&user);
            let invitation = self.delivery_info.invitation.filter(|_| is_outside);
            let was_outside = !row.is_member();
            let joins = is_thread && !self.countable && self.delivery_info.mentions.include(&user);
            let is_unrelated = match invitation {
                // A member may have no row. A departure leaves one, which rejects late deliveries.
                _ if is_thread => {
                    let begins = (self.countable || joins)
                        && was_outside
                        && accepts_row(view, &user, &record.conversation, &self.sender);
                    was_outside && !begins && !is_outside
                }
                Some(InvitationChange::Begin) => false,
                Some(InvitationChange::End) => !row.is_invited,
                // Any user can create a room and ban all others from it.
                None => is_outside && was_outside,
            };
            if is_unrelated {
                continue;
            }
            row.is_invited = invitation == Some(InvitationChange::Begin);
            let head = inbox::head(view, &keys);
            let inbox_seq = head.last.next();
            record.sender_is_self = user == self.sender;
            let counts = self.countable && !record.sender_is_self;
            link(&mut record, &mut row, inbox_seq, self.at);
            if is_thread && was_outside {
                row.read_seq = row.read_seq.max(self.seq.previous());
            }
            // Only a post that mentions the user makes them join by another's entry.
            row.preferences.marked_unread |= joins && !record.sender_is_self;
            let begins = was_outside || joins || self.delivery_info.contact_link.is_some();
            if self.countable || begins {
                row.activate(self.seq, self.at);
            } else if let Some(last) = self.delivery_info.last_message {
                row.activate(last.seq, last.at);
            }
            let was_in_large = row.is_large() && !row.left;
            if let Some(size) = self.delivery_info.size {
                row.timeline_only_through = match size {
                    GroupSize::Large => ALL_TIMELINE_ONLY,
                    GroupSize::Small => self.seq,
                };
                view.put(&keys.large().key(&record.conversation), b"");
                clear_read_timeline_only(view, &keys, &record.conversation, &mut row);
            }
            if is_channel && was_outside != is_outside {
                changes_feeds = true;
                let key = keys.channels().key(&record.conversation);
                if is_outside {
                    view.delete(&key);
                } else {
                    view.put(&key, b"");
                }
            }
            row.left = is_outside;
            if was_outside != is_outside {
                count_group(view, cx, &keys, &record.conversation, &row);
            }
            match (was_in_large, row.is_large() && !row.left) {
                (false, true) => names::add_member(view, cx, &record.conversation, &user),
                (true, false) => names::remove_member(view, cx, &record.conversation, &user),
                _ => {}
            }
            if row.left {
                leave(view, &keys, &record.conversation, &mut row);
            } else if counts {
                // An imported message is not new.
                if self.delivery_info.reads.is_none() {
                    unarchive(&mut row, self.at);
                }
                if self.seq > row.read_seq {
                    row.unread += 1;
                    if self.delivery_info.mentions.include(&user) {
                        let (kind, conversation) = (BlockKind::Mentioned, &record.conversation);
                        add(view, cx, &keys, kind, conversation, &[self.seq]);
                        row.mentions += 1;
                    }
                }
            }
            append_entry(view, cx, &keys, head, &record);
            if let Some(contact_link) = self.delivery_info.contact_link {
                let both = (&user, &self.sender);
                contacts::on_system_message(
                    view,
                    cx,
                    &keys,
                    &record.conversation,
                    both,
                    (contact_link, self.at),
                );
            }
            if let Some(deleted) = self.delivery_info.deletes {
                discount(view, cx, &keys, &record.conversation, &mut row, deleted);
            }
            let reads = self.delivery_info.reads;
            if let Some(through) = reads.filter(|through| *through > row.read_seq) {
                read_through(view, &keys, &record.conversation, &mut row, through);
                clear_read_timeline_only(view, &keys, &record.conversation, &mut row);
            }
            plan_row(view, cx, &user, &record.conversation, &mut row);
            cx.save(view, &row_key, &row);
            if cx.batch.push_delay_ms.is_some() && head.has_push_targets {
                let delivered = Delivered {
                    entry: &record,
                    sender: &self.sender,
                    delivery_info: &self.delivery_info,
                    row: &row,
                    was_outside,
                    waits_since: cx.at,
                };
                notifications::delivered(view, cx, &user, &delivered);
            }
            if counts && cx.batch.webhooks.missed {
                webhooks::mark_pending(view, cx, &keys.webhook(), inbox_seq.0 - 1);
            }
            if cx.with_deliveries {
                deliveries.push(Delivery {
                    inbox_seq,
                    unread: row.unread,
                    mentions: row.mentions,
                    user,
                });
            }
        }
        cx.side_effect = (!deliveries.is_empty()).then_some(SideEffect::Delivered {
            conversation: record.conversation,
            seq: self.seq,
            size: self.delivery_info.size,
            changes_invitations: self.delivery_info.invitation.is_some(),
            changes_feeds,
            deliveries,
        });
        Ok(())
    }
}

impl Apply for DeliverRun {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let mut deliveries = vec![Vec::new(); self.messages.len()];
        let mut record = unlinked(self.conversation.clone(), self.first, true);
        // The users for whom the run is a repetition, or the start of a membership.
        let mut others = Vec::new();
        for user in &self.users {
            let keys = UserKeys::new(user);
            let row_key = keys.rows().key(&self.conversation);
            let mut row = row_key.get(view).unwrap_or_default();
            if row.left || !(Seq(1)..self.first).contains(&row.last_delivered) {
                others.push(user.clone());
                continue;
            }
            let mut head = inbox::head(view, &keys);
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
                inbox::encode(&mut cx.scratch, inbox_seq, &record);
                if inbox_seq.0.is_multiple_of(PAGE_ENTRIES) || seq.next() == self.end() {
                    append_encoded(view, cx, &keys, &mut head, inbox_seq);
                    cx.scratch.clear();
                }
                if cx.with_deliveries {
                    deliveries.push(Delivery {
                        user: user.clone(),
                        inbox_seq,
                        unread: row.unread,
                        mentions: row.mentions,
                    });
                }
            }
            plan_row(view, cx, user, &self.conversation, &mut row);
            cx.save(view, &row_key, &row);
            if cx.batch.push_delay_ms.is_some() && head.has_push_targets {
                self.notify(view, cx, user, &row);
            }
            if let Some(first) = first_received.filter(|_| cx.batch.webhooks.missed) {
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
/// know of a deleted account, and any reader of public posts can mention a user who blocks them.
fn accepts_row(view: &impl View, user: &UserId, thread: &ConversationId, sender: &UserId) -> bool {
    let author = thread.parent_or_self().author();
    let is_unwanted =
        author.is_some_and(|author| author != *user) && is_blocked(view, user, sender);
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
