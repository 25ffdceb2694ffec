//! Replies, and the summaries under their roots.
//!
//! A thread is a conversation of its own, under one message (its *root*) of another conversation (its
//! *parent*). Each user who can read the root can read the thread. A reply makes its sender a
//! [member](super::members), and the users whom it mentions members or guests. The first reply also adds
//! the root's sender, and both users of a direct conversation.
//!
//! A *withheld* reply is from a sender with a shadow block: only that sender sees it, so it adds no
//! other user. The *head* has a conversation's last entry and its number of members. There, 0 members
//! means that it has ended, so a thread counts one more.
//!
//! Invariants: a thread with a head has a [`ThreadRecord`] until it ends; `head.member_count` is one
//! more than its members until then, and 0 afterwards; the summary of a root that is not trimmed counts
//! exactly the stored replies that are neither deleted nor withheld.

use std::ops::ControlFlow;

use crate::apply::{Apply, ApplyContext, count};
use crate::command::BeginThread;
use crate::error::CommandError;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::read::{Access, Reader};
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, MessageRecord, ThreadRecord,
    ThreadSummary,
};
use crate::threads::REPLIERS_MAX;
use crate::threads::read::inherited;
use crate::tiers::apply as offloading;
use crate::timeline::apply::entries::{NewEntry, append};
use crate::timeline::apply::revisions::{annotations_of, revise};
use crate::timeline::apply::writer::mentions_need_consent;
use crate::timeline::delivery::Mentions;
use crate::view::View;

/// The maximum number of entries among which a deletion looks for the last repliers. It bounds the
/// work of one command. Beyond it the summary may name too few repliers, but its count stays exact.
const SCANNED_MAX: usize = 128;

/// How a user comes into a thread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// As a member, also if the thread is full.
    Addressed,
    /// As a member, unless the thread is full.
    Joining,
    /// As a member, or as a guest if the thread is full.
    Mentioned,
    /// As a guest.
    Guest,
}

/// A thread, which may have no entry yet.
pub(crate) struct Thread {
    pub id: ConversationId,
    pub parent: ConversationId,
    pub root: Seq,
}

impl Thread {
    /// None if the conversation is no thread.
    #[inline]
    pub fn of(id: &ConversationId) -> Option<Thread> {
        let (parent, root) = id.root()?;
        let id = id.clone();
        Some(Thread { id, parent, root })
    }

    pub fn keys(&self) -> ConversationKeys<'_> {
        ConversationKeys::new(&self.id)
    }

    pub fn parent_keys(&self) -> ConversationKeys<'_> {
        ConversationKeys::new(&self.parent)
    }

    pub fn access(
        &self,
        view: &impl View,
        user: &UserId,
        now: TimestampMs,
    ) -> Result<Access, CommandError> {
        Reader::new(view, &self.id, user, now).access_to_root()
    }

    /// The head for a command of no user, also before the first entry.
    pub fn head(&self, view: &impl View) -> Result<ConversationHead, CommandError> {
        let of_parent = self.parent_keys().head().get(view);
        let of_parent = of_parent.filter(|head| head.member_count > 0);
        let of_parent = of_parent.ok_or(CommandError::ConversationNotFound)?;
        inherited::thread_head(view, &self.id, (&self.parent, &of_parent), self.root)
    }

    /// The record that a reply needs: before the first one, it names the root's sender.
    ///
    /// # Errors
    /// [`CommandError::Offloaded`] if only the cold tier knows that user.
    pub fn record(&self, view: &impl View) -> Result<ThreadRecord, CommandError> {
        let keys = self.parent_keys();
        let mut record = keys.threads().get(view, self.root).unwrap_or_default();
        if !record.has_replies && record.root_sender.is_none() {
            offloading::check_not_offloaded(view, &keys, self.root)?;
            let root = keys.messages().get(view, self.root);
            record.root_sender = root.map(|root| root.sender);
        }
        Ok(record)
    }

    /// Stores the thread's record, and marks the parent, so that its changes look for threads.
    fn save_record(&self, view: &mut impl View, cx: &mut ApplyContext<'_>, record: &ThreadRecord) {
        let keys = self.parent_keys();
        cx.save(view, &keys.threads().key(self.root), record);
        if let Some(mut head) = keys.head().get(view).filter(|head| !head.has_threads) {
            head.has_threads = true;
            cx.save(view, &keys.head(), &head);
        }
    }

    /// Appends an entry, and creates the thread with its first one. The caller saves `head`.
    fn append(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        head: &mut ConversationHead,
        entry: NewEntry,
    ) -> MessageRecord {
        let (keys, is_new) = (self.keys(), head.last_seq == Seq(0));
        let message = append(view, cx, &keys, head, entry);
        if is_new {
            let info = ConversationInfo::new(ConversationKind::Thread, message.at);
            cx.save(view, &keys.info(), &info);
            let record = self.parent_keys().threads().get(view, self.root);
            self.save_record(view, cx, &record.unwrap_or_default());
        }
        message
    }

    /// Appends a system message, and saves the head.
    pub fn announce(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        head: &mut ConversationHead,
        entry: NewEntry,
    ) {
        let message = self.append(view, cx, head, entry);
        cx.save(view, &self.keys().head(), head);
        cx.report_stored(self.id.clone(), head.last_seq, message);
    }

    /// Appends a reply, whose users join with it, and counts it under the root. `record` is from
    /// [`Self::record`]. The caller saves `head`, and reports the reply.
    pub fn reply(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        (head, record): (&mut ConversationHead, ThreadRecord),
        entry: NewEntry,
    ) -> MessageRecord {
        // The users join first, so that the reply itself reaches their inboxes.
        let mut users = self.arrivals(view, &record, &entry);
        let reopened = self.reopen(view, cx, head, &entry);
        users.extend(reopened.map(|user| (user, Arrival::Addressed)));
        self.admit(view, cx, head, users);
        let message = self.append(view, cx, head, entry);

        // The root's sender joins with the first reply that is not withheld.
        if !record.has_replies {
            let record = ThreadRecord {
                root_sender: record.root_sender.filter(|_| message.is_withheld),
                has_replies: !message.is_withheld,
            };
            self.save_record(view, cx, &record);
        }

        if !message.is_withheld {
            self.revise_root(view, cx, |summary| {
                summary.reply_count = summary.reply_count.saturating_add(1);
                summary.last_reply_at = message.at;
                summary.repliers.retain(|user| *user != message.sender);
                summary.repliers.insert(0, message.sender.clone());
                summary.repliers.truncate(REPLIERS_MAX);
            });
        }
        message
    }

    /// The users whom the first reply addresses without a mention. `record` is from [`Self::record`].
    pub(super) fn addressed(&self, record: &ThreadRecord) -> Vec<UserId> {
        match self.parent.direct_pair() {
            Some((first, second)) if !record.has_replies => vec![first, second],
            _ => Vec::from_iter(record.root_sender.clone()),
        }
    }

    /// The users whom a reply brings into the thread.
    fn arrivals(
        &self,
        view: &impl View,
        record: &ThreadRecord,
        entry: &NewEntry,
    ) -> Vec<(UserId, Arrival)> {
        let (keys, writer) = (self.keys(), &entry.writer);
        let sender = (writer.user().clone(), Arrival::Joining);
        if writer.is_withheld() {
            return vec![sender];
        }

        // With a departure record, a user has declined in advance: see `leave`.
        let mut addressed = self.addressed(record);
        addressed.retain(|user| keys.departures().get(view, user).is_none());
        let addressed = addressed.into_iter().map(|user| (user, Arrival::Addressed));
        let mut users = Vec::from_iter(addressed.chain([sender]));

        // Only imported replies have `sent_at`.
        let is_imported = entry.sent_at.is_some();
        let mentioned = if is_imported {
            Mentions::named(&entry.content)
        } else {
            writer.reached().to_vec()
        };
        if !mentioned.is_empty() {
            // An imported reply goes to no inbox, so it needs no guests.
            let arrival = match (mentions_need_consent(view, &self.parent), is_imported) {
                (false, false) => Some(Arrival::Mentioned),
                (false, true) => Some(Arrival::Joining),
                (true, false) => Some(Arrival::Guest),
                (true, true) => None,
            };
            users.extend(
                mentioned
                    .into_iter()
                    .filter_map(|user| Some((user, arrival?))),
            );
        }
        if is_imported {
            // `admit` ends an outdated membership with a system message, which would take the
            // position that the importer has named. So skip all users with a record.
            users.retain(|(user, _)| keys.members().get(view, user).is_none());
        }
        users
    }

    /// Stops counting this number of replies, which are now deleted or trimmed in the state. `senders`
    /// are theirs, as far as they are known.
    pub fn discount(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        replies: usize,
        senders: &[&UserId],
    ) {
        if replies == 0 {
            return;
        }

        // Find the newest repliers among the replies that remain.
        let (mut repliers, mut last_at, mut scanned) = (Vec::new(), None, 0);
        let newest_first = self.keys().messages().all().reversed(true);
        newest_first.scan(view, |entry| {
            let message = entry.record_without_contents();
            if is_counted(&message) && !repliers.contains(&message.sender) {
                last_at.get_or_insert(message.at);
                repliers.push(message.sender);
            }
            scanned += 1;
            if repliers.len() < REPLIERS_MAX && scanned < SCANNED_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });

        self.revise_root(view, cx, |summary| {
            summary.reply_count = summary.reply_count.saturating_sub(count(replies));
            if summary.reply_count == 0 {
                *summary = ThreadSummary::default();
                return;
            }
            // The scan may have ended before the replies of the others.
            for user in std::mem::take(&mut summary.repliers) {
                if !repliers.contains(&user) && !senders.contains(&&user) {
                    repliers.push(user);
                }
            }
            repliers.truncate(REPLIERS_MAX);
            summary.repliers = repliers;
            summary.last_reply_at = last_at.unwrap_or(summary.last_reply_at);
        });
    }

    /// Changes the summary with a new revision of the parent. Does not read the root.
    fn revise_root(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        change: impl FnOnce(&mut ThreadSummary),
    ) {
        let keys = self.parent_keys();
        // An ended parent, or a root that the retention has trimmed, has no summary to change.
        let has_root =
            |head: &ConversationHead| head.member_count > 0 && self.root > head.trimmed_through;
        if let Some(mut head) = keys.head().get(view).filter(has_root) {
            let mut annotations = annotations_of(view, &keys, self.root);
            change(annotations.thread.get_or_insert_default());
            revise(view, cx, &keys, &mut head, self.root, annotations);
            cx.save(view, &keys.head(), &head);
        }
    }
}

/// Whether an entry of a thread counts in its summary.
pub(crate) fn is_counted(entry: &MessageRecord) -> bool {
    entry.countable && !entry.is_withheld && entry.changes().deleted.is_none()
}

impl Apply for BeginThread {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let thread = Thread::of(&self.conversation).ok_or(CommandError::NoThreads)?;
        // Only a check: it fails, for example, if the parent has ended.
        thread.head(view)?;
        // The record fails only while the root is offloaded and its sender is unknown. The router
        // has read that sender from the cold tier. Otherwise the command is a repetition, or not
        // needed.
        if thread.record(view).is_err() {
            let record = ThreadRecord {
                root_sender: Some(self.root_sender),
                has_replies: false,
            };
            thread.save_record(view, cx, &record);
        }
        Ok(())
    }
}
