//! Replies, the members of threads, and the summaries under their roots.
//!
//! A thread is a conversation of its own, under one message (its *root*) of another conversation (its
//! *parent*). Each user who can read the root can read the thread. Only its members get the replies in
//! their inboxes. A reply makes members of its sender and of the users whom it mentions, and the first
//! reply also of the root's sender.
//!
//! A *withheld* reply is from a sender with a shadow block: only that sender sees it, so it adds no
//! other user. A *visitor* may read the thread, but is no member. The *head* has a conversation's
//! last entry and its number of members. There, 0 members means that it has ended, so a thread
//! counts one more.
//!
//! Invariants: a thread with a head has a [`ThreadRecord`] until it ends; `head.member_count` is one
//! more than its members until then, and 0 afterwards; each member has a [`JoinedThread`]; the
//! summary of a root that is not trimmed counts exactly the stored replies that are neither deleted
//! nor withheld.

use std::ops::ControlFlow;

use crate::apply::{Apply, ApplyContext};
use crate::command::BeginThread;
use crate::error::CommandError;
use crate::groups::apply::open_group::Author;
use crate::groups::permissions::Action;
use crate::groups::settings::Role;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::read::{Access, Reader};
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, DepartureRecord, JoinedThread,
    MemberRecord, MessageRecord, ThreadRecord, ThreadSummary,
};
use crate::reply::GroupChanged;
use crate::threads::read::inherited;
use crate::threads::{REPLIERS_MAX, THREAD_MEMBERS_MAX};
use crate::tiers::apply as offloading;
use crate::timeline::apply::entries::{NewEntry, append, role_of};
use crate::timeline::apply::revisions::{annotations_of, revise};
use crate::timeline::delivery::Mentions;
use crate::timeline::system_message;
use crate::view::View;

/// The maximum number of entries among which a deletion looks for the last repliers. It bounds the
/// work of one command. Beyond it the summary may name too few repliers, but its count stays exact.
const SCANNED_MAX: usize = 128;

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
        let mut users = vec![entry.sender.clone()];
        if !entry.is_withheld {
            // With a departure record, the root's sender has declined in advance (see `leave`).
            let has_left = |user: &UserId| self.keys().departures().get(view, user).is_some();
            users.extend(record.root_sender.clone().filter(|user| !has_left(user)));
            if let Mentions::Users(mentioned) = Mentions::of(&entry.content) {
                users.extend(mentioned);
            }
        }
        if entry.sent_at.is_some() {
            // Only imported replies have `sent_at`. `admit` ends an outdated membership with a
            // system message, which would take the position that the importer has named. So skip
            // all users with a record.
            users.retain(|user| self.keys().members().get(view, user).is_none());
        }

        // The users join first, so that the reply itself reaches their inboxes.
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

    /// Makes users members from the next entry on, in their order, if they have access and the thread
    /// has room. Returns the new members. The caller appends that entry.
    pub fn admit(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        head: &mut ConversationHead,
        mut users: Vec<UserId>,
    ) -> Vec<UserId> {
        let (keys, parent_keys) = (self.keys(), self.parent_keys());
        users.retain(|user| {
            let access = self.access(view, user, cx.at);
            access.is_ok_and(|access| access.member.is_visitor())
        });

        // A user who has left the parent and returned may still have the old member record, because
        // the timer has not removed it yet. That membership ends first.
        let mut former = users.clone();
        former.sort_unstable();
        former.dedup();
        former.retain(|user| keys.members().get(view, user).is_some());
        self.remove(view, cx, head, None, &former);

        let mut admitted: Vec<UserId> = Vec::new();
        for user in users {
            // The count is one more than the number of members.
            if head.member_count > THREAD_MEMBERS_MAX || admitted.contains(&user) {
                continue;
            }
            let in_parent = parent_keys.members().get(view, &user);
            let joined = JoinedThread {
                parent_joined_seq: inherited::parent_joined_seq(&self.parent, in_parent.as_ref()),
            };
            let key = parent_keys.joined_threads(&user).key(self.root);
            cx.save(view, &key, &joined);
            let member = MemberRecord::joined(Role::Member, head.last_seq.next());
            cx.save(view, &keys.members().key(&user), &member);
            head.member_count += 1;
            admitted.push(user);
        }
        admitted
    }

    /// Ends the memberships that these users have, with an entry unless there are no users.
    /// Without an `actor`, the cluster is the author of that entry.
    pub fn remove(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        head: &mut ConversationHead,
        actor: Option<&UserId>,
        users: &[UserId],
    ) {
        let Some(first) = users.first() else {
            return;
        };
        for user in users {
            let key = self.keys().members().key(user);
            if view.get(&key).is_some() {
                view.delete(&key);
                view.delete(&self.parent_keys().joined_threads(user).key(self.root));
                head.member_count -= 1;
            }
        }
        let author = actor.map_or(Author::Cluster(first), Author::User);
        let entry = author.entry(|actor| system_message::members_removed(actor, users, None));
        self.announce(view, cx, head, entry);
    }

    /// Adds a user who asks to join. A member gets an entry, too, because their row may have expired.
    pub fn join(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        user: UserId,
    ) -> Result<GroupChanged, CommandError> {
        let mut head = self.access(view, &user, cx.at)?.head;
        let is_full = head.member_count > THREAD_MEMBERS_MAX;
        if is_full && self.keys().members().get(view, &user).is_none() {
            let (max, actual) = (THREAD_MEMBERS_MAX, head.member_count);
            return Err(CommandError::MembersLimit { max, actual });
        }
        let admitted = self.admit(view, cx, &mut head, vec![user.clone()]);
        let entry = NewEntry::system_message(user, |user| {
            system_message::members_added(user, std::slice::from_ref(user))
        });
        self.announce(view, cx, &mut head, entry);
        self.changed(view, &head, admitted)
    }

    /// Removes members, if the actor's role in the parent allows that.
    pub fn leave(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        actor: &UserId,
        mut users: Vec<UserId>,
    ) -> Result<GroupChanged, CommandError> {
        let (keys, access) = (self.keys(), self.access(view, actor, cx.at)?);
        let may_remove = |user: &UserId| {
            user == actor || access.allows(Action::Remove(role_of(view, &keys, &access.head, user)))
        };
        if !users.iter().all(may_remove) {
            return Err(CommandError::InsufficientRole);
        }

        let mut head = access.head;
        // The root's sender may leave before the first reply, which would add them.
        // An offloaded root has an unknown sender, who may be the actor.
        let may_be_added = match self.record(view) {
            Ok(record) => record.root_sender.as_ref() == Some(actor),
            Err(_) => true,
        };
        // The departure record keeps `reply` from adding the actor as the root's sender.
        let departure = keys.departures().key(actor);
        let declines = may_be_added && users.contains(actor) && view.get(&departure).is_none();
        users
            .retain(|user| (declines && user == actor) || keys.members().get(view, user).is_some());
        if declines {
            let record = DepartureRecord {
                has_left: true,
                ..DepartureRecord::default()
            };
            cx.save(view, &departure, &record);
        }

        self.remove(view, cx, &mut head, Some(actor), &users);
        self.changed(view, &head, users)
    }

    /// The reply to a join or a departure.
    fn changed(
        &self,
        view: &impl View,
        head: &ConversationHead,
        changed: Vec<UserId>,
    ) -> Result<GroupChanged, CommandError> {
        let summary = inherited::summary(view, &self.id, head);
        Ok(GroupChanged {
            changed,
            invited: Vec::new(),
            summary: summary.ok_or(CommandError::ConversationNotFound)?,
        })
    }

    /// Stops counting replies that are now deleted or trimmed in the state. They had these senders.
    pub fn discount(&self, view: &mut impl View, cx: &mut ApplyContext<'_>, senders: &[&UserId]) {
        if senders.is_empty() {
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
            summary.reply_count = summary
                .reply_count
                .saturating_sub(crate::apply::count(senders.len()));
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
