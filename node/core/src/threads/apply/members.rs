//! The members and the guests of threads.
//!
//! A *member* gets all replies in their inbox. A *guest* gets only those that mention them, and takes no
//! place of a member. A *visitor* is any reader who is no member. The *head* has a thread's last entry
//! and its number of members. There, 0 members means that it has ended, so a thread counts one more.
//!
//! Invariants: no member is a guest; exactly the members and the guests have a [`JoinedThread`]; each
//! guest has a timer at their end.

use super::replies::{Arrival, Thread};
use crate::apply::{ApplyContext, DAY_MS};
use crate::error::CommandError;
use crate::groups::permissions::Action;
use crate::groups::settings::Role;
use crate::ids::{TimestampMs, UserId};
use crate::jobs::timers::Timer;
use crate::records::{
    ConversationHead, DepartureRecord, GuestRecord, JoinedThread, MemberRecord, ReaderRecord,
};
use crate::reply::GroupChanged;
use crate::threads::read::inherited;
use crate::threads::{GUEST_KEPT_MS, THREAD_MEMBERS_MAX};
use crate::timeline::apply::entries::{NewEntry, role_of};
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::view::View;

impl Thread {
    /// Lets the visitors among these users in from the next entry on, in their order. Returns the new
    /// members and guests. The caller appends that entry.
    pub fn admit(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        head: &mut ConversationHead,
        mut users: Vec<(UserId, Arrival)>,
    ) -> Vec<UserId> {
        let (keys, parent_keys) = (self.keys(), self.parent_keys());
        users.retain(|(user, _)| {
            let access = self.access(view, user, cx.at);
            access.is_ok_and(|access| access.member.is_visitor())
        });

        // A user who has left the parent and returned may still have the old member record, because
        // the timer has not removed it yet. That membership ends first.
        let mut former = Vec::from_iter(users.iter().map(|(user, _)| user.clone()));
        former.sort_unstable();
        former.dedup();
        former.retain(|user| keys.members().get(view, user).is_some());
        self.remove(view, cx, head, None, &former);

        let mut admitted: Vec<UserId> = Vec::new();
        for (user, arrival) in users {
            // The count is one more than the number of members.
            let is_full = head.member_count > THREAD_MEMBERS_MAX;
            match arrival {
                _ if admitted.contains(&user) => continue,
                Arrival::Joining if is_full => continue,
                Arrival::Mentioned if is_full => self.save_guest(view, cx, &user),
                Arrival::Guest => self.save_guest(view, cx, &user),
                Arrival::Addressed | Arrival::Joining | Arrival::Mentioned => {
                    self.delete_guest(view, &user);
                    let member = MemberRecord::joined(Role::Member, head.last_seq.next());
                    cx.save(view, &keys.members().key(&user), &member);
                    head.member_count += 1;
                }
            }
            let in_parent = parent_keys.members().get(view, &user);
            let joined = JoinedThread {
                parent_joined_seq: inherited::parent_joined_seq(&self.parent, in_parent.as_ref()),
            };
            let key = parent_keys.joined_threads(&user).key(self.root);
            cx.save(view, &key, &joined);
            admitted.push(user);
        }
        admitted
    }

    /// Gives the other user of a direct conversation the thread from this reply on, if they have lost it
    /// by hiding the history. A new message ends such a deletion of the chat, too. Returns that user.
    pub(super) fn reopen(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        head: &mut ConversationHead,
        reply: &NewEntry,
    ) -> Option<UserId> {
        let (first, second) = self.parent.direct_pair()?;
        // Only imported replies have `sent_at`.
        if reply.writer.is_withheld() || reply.sent_at.is_some() {
            return None;
        }
        let other = if first == *reply.writer.user() {
            second
        } else {
            first
        };
        let hidden_through = inherited::reopens_after(view, &self.id, &other)?;
        if self.access(view, &other, cx.at).is_ok() {
            return None;
        }

        // The timer may not have removed the user yet, and their row counts the earlier replies.
        if self.has(view, &other) {
            self.remove(view, cx, head, None, std::slice::from_ref(&other));
        }
        let key = self.keys().readers().key(&other);
        let reader = ReaderRecord {
            hidden_through: head.last_seq,
            reopened_after: Some(hidden_through),
            ..key.get(view).unwrap_or_default()
        };
        cx.save(view, &key, &reader);
        Some(other)
    }

    fn save_guest(&self, view: &mut impl View, cx: &mut ApplyContext<'_>, user: &UserId) {
        // All guests of one day share a timer.
        let ends_at = TimestampMs((cx.at.later(GUEST_KEPT_MS).0 / DAY_MS + 1) * DAY_MS);
        cx.save(
            view,
            &self.keys().guests().key(user),
            &GuestRecord { ends_at },
        );
        cx.set_job(
            view,
            &Timer::CheckGuests(self.id.clone(), None).key(ends_at),
        );
    }

    /// Returns whether the user was a guest.
    fn delete_guest(&self, view: &mut impl View, user: &UserId) -> bool {
        let key = self.keys().guests().key(user);
        let is_guest = view.get(&key).is_some();
        if is_guest {
            view.delete(&key);
        }
        is_guest
    }

    /// Whether the thread has a record of the user as a member or as a guest.
    pub fn has(&self, view: &impl View, user: &UserId) -> bool {
        let joined = self.parent_keys().joined_threads(user);
        joined.get(view, self.root).is_some()
    }

    /// Removes these members and guests, with an entry unless there are no users.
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
                head.member_count -= 1;
            } else if !self.delete_guest(view, user) {
                continue;
            }
            view.delete(&self.parent_keys().joined_threads(user).key(self.root));
        }
        let writer = actor.map_or_else(|| Writer::cluster(first), Writer::harmless);
        let entry = writer.entry(|actor| system_message::members_removed(actor, users, None));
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
        let admitted = self.admit(view, cx, &mut head, vec![(user.clone(), Arrival::Joining)]);
        // Only the user gets this entry.
        let entry = Writer::harmless(&user)
            .entry(|user| system_message::members_added(user, std::slice::from_ref(user)));
        self.announce(view, cx, &mut head, entry);
        self.changed(view, &head, admitted)
    }

    /// Removes members and guests, if the actor's role in the parent allows that.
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
        // A user may leave before the first reply, which would add them.
        // An offloaded root has an unknown sender, who may be the actor.
        let may_be_added = match self.record(view) {
            Ok(record) => self.addressed(&record).contains(actor),
            Err(_) => true,
        };
        // The departure record keeps that reply from adding the actor.
        let departure = keys.departures().key(actor);
        let declines = may_be_added && users.contains(actor) && view.get(&departure).is_none();
        users.retain(|user| (declines && user == actor) || self.has(view, user));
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
}
