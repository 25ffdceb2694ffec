//! The large groups of users with streams on this node, and the rooms that these streams have
//! entered. Their messages are in no inbox. The leader of a group's shard sends this node one copy
//! of each message, and the node passes it to all its streams.
//!
//! [`crate::live::subscriptions`] keeps this state current:
//! - For a user, it asks the user's own shard for the user's large groups.
//! - For a group, it subscribes this node at the group's leader and asks which of the users are
//!   members.
//!
//! Only members get messages, and only those after the end that the leader reported, so no user
//! gets messages from before joining. Removed members get nothing from the removal on, because the
//! removal is an entry of the same timeline.
//!
//! A watched thread is a room for those who have not joined it. They lose their access by changes of
//! its parent. So each entry names the parent's epoch, and after a change the leader is asked again.
//!
//! An entry is a message or a system message, numbered by `seq`. A room has no members: streams
//! *enter* it, and their users are its participants. A broadcast is a room that all streams enter.
//! The frame `TimelineHead` tells a stream the last `seq`, so that its client reads what it lacks.
//! To *refresh* a group means to ask its leader again: [`Timelines::request`], then
//! [`Timelines::apply_answer`]. The *epoch* is a number that changes whenever users may have lost
//! access to a parent's threads.
//!
//! A group has one refresh at a time, because one task sends the queries of its shard. `request`
//! relies on that when it clears `removed`.
//!
//! Owner of the state: the mutex. It is held while entries are queued to streams, which keeps them
//! in order. Invariant: a stream that got a `TimelineHead` gets every later entry in order, or
//! another `TimelineHead`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use carillon_api::concealment::ConcealedEntry;
use carillon_core::{ConversationId, Seq, SlotRange, UserId};
use carillon_proto::v1;
use carillon_routing::pushes::{RemainingMembers, TimelineUpdate};
use carillon_routing::query::TopicState;
use parking_lot::Mutex;
use prost::Message as _;

use crate::live::push_rounds::PushRounds;
use crate::live::registry::Registry;
use crate::session::frames::put_timeline_message;

/// A user on this node who gets a group's entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Subscriber {
    /// The user gets the entries after this one. `None`: the leader must still be asked.
    from: Option<Seq>,
    /// The first entry that the user may see.
    visible_from: Seq,
    /// The user's own shard lists the user as a member. Otherwise, only streams that have entered
    /// the room get its entries.
    is_member: bool,
    /// The number of the user's streams that have entered the room.
    streams: u32,
    /// The user has joined the thread, and so gets its entries only in the inbox.
    has_joined: bool,
}

/// A group with subscribers on this node, as far as this node knows it.
#[derive(Default)]
struct Group {
    users: HashMap<UserId, Subscriber>,
    /// The users about whom the leader must be asked. The group may have many others.
    unknown: HashSet<UserId>,
    /// The leader knows that this node subscribes.
    is_subscribed: bool,
    /// How often the group was reset. An answer to a request from before a reset is ignored.
    resets: u32,
    /// The number of users here who have entered the room.
    participant_count: u32,
    /// The last received entry; at first, the end that the leader reported.
    last_seq: Seq,
    /// The users who were removed since the last request, with the `seq` of the removal.
    removed: HashMap<UserId, Seq>,
    /// For a thread: the epoch in which the leader has admitted the users.
    access_epoch: u32,
}

impl Group {
    /// Starts over after entries, and removals among them, may have been missed.
    fn reset(&mut self) {
        self.is_subscribed = false;
        self.resets = self.resets.wrapping_add(1);
        for (user, subscriber) in &mut self.users {
            subscriber.from = None;
            self.unknown.insert(user.clone());
        }
    }

    /// Marks a user who needs a `TimelineHead`. This includes known users, for their new streams.
    fn expect(&mut self, user: &UserId) -> &mut Subscriber {
        self.unknown.insert(user.clone());
        let subscriber = self.users.entry(user.clone()).or_default();
        subscriber.from = None;
        subscriber
    }

    /// Counts a stream of the user that enters the room.
    fn enter(&mut self, user: &UserId) {
        let subscriber = self.expect(user);
        subscriber.streams += 1;
        self.participant_count += u32::from(subscriber.streams == 1);
    }

    /// Counts a stream of the user that leaves the room.
    fn leave(&mut self, user: &UserId) {
        let Some(subscriber) = self.users.get_mut(user) else {
            return;
        };
        if subscriber.streams == 0 {
            return;
        }
        subscriber.streams -= 1;
        self.participant_count -= u32::from(subscriber.streams == 0);
        self.remove_if_idle(user);
    }

    /// Removes a user who is neither a member nor in the room.
    fn remove_if_idle(&mut self, user: &UserId) {
        let subscriber = self.users.get(user);
        if subscriber.is_some_and(|subscriber| !subscriber.is_member && subscriber.streams == 0) {
            self.remove(user);
        }
    }

    /// Removes a user, including all streams that entered the room.
    fn remove(&mut self, user: &UserId) {
        self.unknown.remove(user);
        if let Some(subscriber) = self.users.remove(user) {
            self.participant_count -= u32::from(subscriber.streams > 0);
        }
    }

    /// The users who get the entry `seq`, and whether they are members.
    fn receivers(&self, seq: Seq) -> Vec<(UserId, bool)> {
        let users = self.users.iter().filter(|(_, one)| !one.has_joined);
        let users = users.filter(|(_, subscriber)| subscriber.from.is_some_and(|from| from < seq));
        users
            .map(|(user, subscriber)| (user.clone(), subscriber.is_member))
            .collect()
    }

    /// Accepts an entry and returns its recipients. Returns `None` if entries before it are
    /// missing.
    fn accept(&mut self, seq: Seq, remaining: &RemainingMembers) -> Option<Vec<(UserId, bool)>> {
        if let RemainingMembers::AllBut(removed) = remaining {
            // Only a query in flight can return a member list from before the removal.
            let has_unknown = !self.unknown.is_empty();
            for user in removed {
                self.remove(user);
                if has_unknown {
                    self.removed.insert(user.clone(), seq);
                }
            }
        }

        // A gap: the missing entries may have removed users, so all must be admitted again.
        if self.is_subscribed && seq > self.last_seq.next() {
            self.reset();
            self.last_seq = seq;
            return None;
        }

        // The entry is a repetition, or precedes the end that the leader has reported.
        if seq <= self.last_seq {
            return Some(Vec::new());
        }
        self.last_seq = seq;
        Some(self.receivers(seq))
    }

    /// Like [`Self::accept`], for an entry of a thread. A user who leaves a thread may go on
    /// reading it, so the leader is asked about that user again.
    fn accept_in_thread(&mut self, update: &TimelineUpdate) -> Option<Vec<(UserId, bool)>> {
        if self.is_subscribed && update.access_epoch != self.access_epoch {
            self.reset();
        }
        if let RemainingMembers::AllBut(users) = &update.remaining {
            for user in users {
                if self.users.contains_key(user) {
                    self.expect(user);
                    // A query in flight may still find the user among the members.
                    self.removed.insert(user.clone(), update.seq);
                }
            }
        }
        // `All` keeps the users who have left as subscribers, until the leader has answered.
        self.accept(update.seq, &RemainingMembers::All)
    }

    /// Applies the leader's answer: `members` are those of the requested users who are members at
    /// the entry `end`. Returns for each where its entries start, and whether the user's own shard
    /// lists it as a member.
    fn admit(&mut self, end: Seq, members: Vec<UserId>) -> Vec<(UserId, Seq, bool)> {
        if !std::mem::replace(&mut self.is_subscribed, true) {
            self.last_seq = self.last_seq.max(end);
        }

        // Entries after `end` may have passed during the query, without going to these users.
        let from = end.max(self.last_seq);
        let mut admitted = Vec::new();
        for user in members {
            // A removal after `end` is newer than the answer.
            let was_removed = self.removed.get(&user).is_some_and(|at| *at > end);
            if let Some(subscriber) = self.users.get_mut(&user)
                && !was_removed
            {
                subscriber.from = Some(from);
                self.unknown.remove(&user);
                if !subscriber.has_joined {
                    admitted.push((user, from, subscriber.is_member));
                }
            }
        }
        admitted
    }
}

#[derive(Default)]
struct State {
    groups: HashMap<ConversationId, Group>,
    /// The large groups of each user, as reported by the user's shard.
    of_users: HashMap<UserId, Vec<ConversationId>>,
}

impl State {
    /// Accepts an entry. Returns its receivers, and whether each is a member; `None` if the group is
    /// unknown or entries are missing.
    fn accept(&mut self, update: &TimelineUpdate) -> Option<Vec<(UserId, bool)>> {
        if matches!(update.remaining, RemainingMembers::Nobody) {
            // The timeline ends. Members get the entry through their inboxes.
            let group = self.groups.remove(&update.group).unwrap_or_default();
            let mut receivers = group.receivers(update.seq);
            receivers.retain(|(_, is_member)| !is_member);
            return Some(receivers);
        }

        let group = self.groups.get_mut(&update.group)?;
        if update.group.is_thread() {
            group.accept_in_thread(update)
        } else {
            group.accept(update.seq, &update.remaining)
        }
    }
}

/// Encodes one entry for its different readers.
struct EntryFrames<'a> {
    update: &'a TimelineUpdate,
    /// Set if the group hides its members and the entry names some. Each named user then gets a
    /// frame of their own, and all others an anonymous one.
    concealed: Option<ConcealedEntry>,
}

impl<'a> EntryFrames<'a> {
    fn of(update: &'a TimelineUpdate) -> Self {
        // This node does not know the roles, so admins get the concealed entry, too.
        let concealed = update.conceals_members.then(|| {
            ConcealedEntry::of(v1::Message::decode(update.message.clone()).unwrap_or_default())
        });
        Self { update, concealed }
    }

    /// The frame for all users who have none of their own.
    fn common(&self) -> Bytes {
        match &self.concealed {
            Some(entry) => frame_of(&entry.anonymous().encode_to_vec().into()),
            None => frame_of(&self.update.message),
        }
    }

    /// The frame for a user whom a concealed entry names.
    fn own(&self, user: &UserId) -> Option<Bytes> {
        let own = self.concealed.as_ref()?.own(user)?;
        Some(frame_of(&own.encode_to_vec().into()))
    }
}

/// What the leader of a group is asked.
#[derive(Debug, Default)]
pub(crate) struct TimelineRequest {
    /// The users who may be members.
    pub users: Vec<UserId>,
    /// The number of users here who have entered the room.
    pub participant_count: u32,
    /// How often the group had been reset.
    resets: u32,
}

impl TimelineRequest {
    /// A request that names no users.
    pub fn of_count(participant_count: u32) -> Self {
        Self {
            participant_count,
            ..Self::default()
        }
    }
}

/// What must be refreshed after an entry.
#[derive(Debug, Default)]
pub(crate) struct StaleSubscriptions {
    /// The group of the entry.
    pub group: bool,
    /// Users without listeners on this node.
    pub users: Vec<UserId>,
}

/// The large groups and rooms that streams on this node receive.
pub(crate) struct Timelines {
    registry: Arc<Registry>,
    push_rounds: Arc<PushRounds>,
    state: Mutex<State>,
}

impl Timelines {
    pub fn new(registry: Arc<Registry>, push_rounds: Arc<PushRounds>) -> Self {
        Self {
            registry,
            push_rounds,
            state: Mutex::default(),
        }
    }

    /// Adds a user's stream that has entered a room. The room must be refreshed. Returns true if
    /// the stream already gets its entries, so that the leader only lacks the number of participants.
    pub fn enter(&self, user: &UserId, room: &ConversationId) -> bool {
        let mut state = self.state.lock();
        let group = state.groups.entry(room.clone()).or_default();
        let from = group.users.get(user).and_then(|known| known.from);
        group.enter(user);
        // The leader admits every user to a broadcast, and this node knows where it ends.
        if !room.is_broadcast() || !group.is_subscribed {
            return false;
        }
        let end = from.unwrap_or(group.last_seq);
        self.admit(room, group, end, vec![user.clone()]);
        true
    }

    /// Starts the entries of these members, and tells their streams where.
    fn admit(&self, id: &ConversationId, group: &mut Group, end: Seq, members: Vec<UserId>) {
        for (user, from, is_member) in group.admit(end, members) {
            // A broadcast without messages needs no `TimelineHead`.
            if from > Seq(0) {
                self.registry.timeline_head(&user, id, from, is_member);
            }
        }
    }

    /// Removes a user's stream that has left a room. The room must be refreshed.
    pub fn leave(&self, user: &UserId, room: &ConversationId) {
        if let Some(group) = self.state.lock().groups.get_mut(room) {
            group.leave(user);
        }
    }

    /// The groups in these slots.
    pub fn groups_in(&self, slots: SlotRange) -> Vec<ConversationId> {
        let state = self.state.lock();
        let ids = state.groups.keys();
        ids.filter(|id| slots.contains(id.slot()))
            .cloned()
            .collect()
    }

    /// The number of users here who have entered a room; `None` if the group has no subscribers.
    pub fn participant_count(&self, id: &ConversationId) -> Option<u32> {
        Some(self.state.lock().groups.get(id)?.participant_count)
    }

    /// Starts over with a group whose entries may have been lost. It must be refreshed.
    pub fn reset(&self, id: &ConversationId) {
        if let Some(group) = self.state.lock().groups.get_mut(id) {
            group.reset();
        }
    }

    /// Starts over with all groups after a restore or a recovery, which may reuse positions. It
    /// removes their ends, because a group would drop new entries with positions that it has seen.
    /// Returns the groups: they must be refreshed.
    pub fn rewind(&self) -> Vec<ConversationId> {
        let mut state = self.state.lock();
        for group in state.groups.values_mut() {
            group.reset();
            group.last_seq = Seq(0);
        }
        state.groups.keys().cloned().collect()
    }

    /// Passes the next entry of a group to the streams of its subscribers.
    pub fn on_update(&self, update: &TimelineUpdate) -> StaleSubscriptions {
        let frames = EntryFrames::of(update);
        let mut state = self.state.lock();
        let is_thread = update.group.is_thread();

        if let RemainingMembers::AllBut(removed) = &update.remaining
            && !is_thread
        {
            // Removed users must enter again if they return. Participants of a room get the entry
            // in no inbox, so their streams get it here, before `accept` removes the users.
            let (common, mut wakers) = (frames.common(), Vec::new());
            for user in removed {
                let frame = frames.own(user).unwrap_or_else(|| common.clone());
                self.registry
                    .leave_room(user, &update.group, &frame, &mut wakers);
            }
            self.push_rounds.add(wakers);
        }

        let accepted = state.accept(update);
        let group = state.groups.get(&update.group);
        let has_ended = matches!(update.remaining, RemainingMembers::Nobody);

        // `accept_in_thread` may have left users whose access the leader must confirm.
        let must_ask = is_thread && group.is_some_and(|group| !group.unknown.is_empty());
        let is_stale = has_ended || accepted.is_none() || must_ask;

        let receivers = accepted.unwrap_or_default();
        let mut wakers = Vec::with_capacity(receivers.len());
        let users = self.queue_entry(&frames, group, receivers, &mut wakers);
        drop(state);
        self.push_rounds.add(wakers);
        StaleSubscriptions {
            group: is_stale,
            users,
        }
    }

    /// Queues an entry to the streams of its receivers. Returns the users without listeners.
    fn queue_entry(
        &self,
        frames: &EntryFrames<'_>,
        group: Option<&Group>,
        receivers: Vec<(UserId, bool)>,
        wakers: &mut Vec<Waker>,
    ) -> Vec<UserId> {
        let (update, mut gone) = (frames.update, Vec::new());
        if receivers.is_empty() {
            return gone;
        }

        let plain = frames.common();
        // The entry about an edit or a deletion contains the changed message, but only for the users
        // who may see that message.
        let with_changed = update
            .with_changed
            .as_ref()
            .map(|(seq, entry)| (*seq, frame_of(entry)));

        for (user, is_member) in receivers {
            let may_see = |seq: Seq| {
                group
                    .and_then(|group| group.users.get(&user))
                    .is_some_and(|member| member.visible_from <= seq)
            };
            let own = frames.own(&user);
            let frame = match &with_changed {
                Some((seq, frame)) if may_see(*seq) => frame,
                _ => own.as_ref().unwrap_or(&plain),
            };
            let registry = &self.registry;
            if !registry.push_timeline(&user, &update.group, update.seq, frame, is_member, wakers) {
                gone.push(user);
            }
        }
        gone
    }

    /// Whether the user was in large groups when they were last read.
    pub fn has_large_groups(&self, user: &UserId) -> bool {
        self.state.lock().of_users.contains_key(user)
    }

    /// Stores the large groups of a user. Returns the groups that must be refreshed.
    pub fn set_large_groups(
        &self,
        user: &UserId,
        groups: Vec<ConversationId>,
    ) -> Vec<ConversationId> {
        let mut state = self.state.lock();
        let mut stale = Vec::new();
        for id in &groups {
            // This includes groups that already know the user: a new stream needs their
            // `TimelineHead`.
            let group = state.groups.entry(id.clone()).or_default();
            group.expect(user).is_member = true;
            stale.push(id.clone());
        }

        let before = if groups.is_empty() {
            state.of_users.remove(user)
        } else {
            state.of_users.insert(user.clone(), groups.clone())
        };
        for id in before.unwrap_or_default() {
            if groups.contains(&id) {
                continue;
            }
            if let Some(group) = state.groups.get_mut(&id) {
                if let Some(subscriber) = group.users.get_mut(user) {
                    subscriber.is_member = false;
                }
                group.remove_if_idle(user);
                if group.users.is_empty() {
                    stale.push(id);
                }
            }
        }
        stale
    }

    /// What to ask the leader of a group, for at most `users_max` users; `None` if the group has no
    /// subscribers left.
    pub fn request(&self, id: &ConversationId, users_max: usize) -> Option<TimelineRequest> {
        let mut state = self.state.lock();
        let group = state.groups.get_mut(id)?;
        if group.users.is_empty() {
            state.groups.remove(id);
            return None;
        }

        // The answer to this request includes all removals so far.
        group.removed.clear();
        Some(TimelineRequest {
            users: group.unknown.iter().take(users_max).cloned().collect(),
            participant_count: group.participant_count,
            resets: group.resets,
        })
    }

    /// Applies the leader's answer about which of the requested users are members. Returns whether
    /// the group must be refreshed again.
    pub fn apply_answer(
        &self,
        id: &ConversationId,
        request: &TimelineRequest,
        answer: &TopicState,
    ) -> bool {
        let mut state = self.state.lock();
        let Some(group) = state.groups.get_mut(id) else {
            // All users left meanwhile; the leader must be told.
            return true;
        };
        if group.resets != request.resets {
            // The answer may be that of an earlier leader.
            return true;
        }

        // In another epoch, the users who were admitted earlier may have lost their access.
        let earlier_epoch = std::mem::replace(&mut group.access_epoch, answer.access_epoch);
        if group.is_subscribed && earlier_epoch != answer.access_epoch {
            group.reset();
            return true;
        }

        // The answer names users by their index in the request.
        for (index, first) in answer.members.iter().zip(&answer.visible_from) {
            let user = request.users.get(*index as usize);
            if let Some(subscriber) = user.and_then(|user| group.users.get_mut(user)) {
                subscriber.visible_from = Seq(*first);
                subscriber.has_joined = answer.joined.contains(index);
            }
        }
        let members = answer.members.iter();
        let members = members.filter_map(|index| request.users.get(*index as usize).cloned());
        self.admit(id, group, Seq(answer.last_entry), members.collect());

        // Users who are not members get nothing. If they join again, their inbox reports it. Those
        // who were removed and joined again during the query are asked about again.
        for user in &request.users {
            let subscriber = group.users.get(user);
            if subscriber.is_some_and(|subscriber| subscriber.from.is_none())
                && !group.removed.contains_key(user)
            {
                group.remove(user);
            }
        }

        // The leader is asked again to end the subscription, to admit further users, or to correct
        // the count. The participants of a broadcast change with each stream, and are reported
        // after a delay.
        group.users.is_empty()
            || !group.unknown.is_empty()
            || (group.participant_count != request.participant_count && !id.is_broadcast())
    }
}

/// The frame `timeline_message` with an encoded message.
fn frame_of(message: &Bytes) -> Bytes {
    let mut frame = BytesMut::new();
    put_timeline_message(&mut frame, message);
    frame.freeze()
}

#[cfg(test)]
mod tests;
