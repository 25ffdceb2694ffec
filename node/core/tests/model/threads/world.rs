//! The core with its fan-out and its timers, and the checks against the oracle.

use std::collections::BTreeMap;

use carillon_core::command::{AdvanceOutbox, Deliver, DeliverRun, MarkRead, RunTimer};
use carillon_core::inbox::conversation_state::ReadMarker;
use carillon_core::jobs::timers::Timer;
use carillon_core::memory::MemoryView;
use carillon_core::read::{self, Reader};
use carillon_core::records::ShardClock;
use carillon_core::threads::GUEST_KEPT_MS;
use carillon_core::{
    ApplyContext, Command, ConversationId, MESSAGE_ID_EPOCH_MS, Reply, Seq, ShardId, SideEffect,
    SlotRange, TimestampMs, UserId, apply, keys,
};

use super::oracle::{OWNER, Oracle, Parent};
use crate::baseline;
use crate::due::all_due_timers;
use crate::model::USERS;
use crate::model::driver::user;

const DAY_MS: i64 = 24 * 3_600_000;

#[derive(Default)]
pub struct World {
    pub view: MemoryView,
    clock: ShardClock,
    pub elapsed_ms: i64,
    pub commands: u64,
    pub oracle: Oracle,
    /// The last entry of each conversation that the fan-out has delivered since its crash.
    pub dispatched: BTreeMap<ConversationId, Seq>,
    /// The deliveries and timers that may arrive again.
    pub repeatable: Vec<Command>,
}

impl World {
    fn now(&self) -> TimestampMs {
        TimestampMs(MESSAGE_ID_EPOCH_MS + 1_000 + self.elapsed_ms)
    }

    /// Returns the reply; none if the command is rejected.
    pub fn apply(&mut self, command: impl Into<Command>) -> Option<Reply> {
        self.commands += 1;
        let (command, now, batch) = (command.into(), self.now(), crate::newest_batch());
        let shard = baseline::Shard::whole(ShardId(1), self.clock);
        baseline::record(&self.view, shard, (batch, now), &command);
        let ends = |world: &World| -> u64 {
            let threads = world.oracle.threads.iter();
            let all = threads.map(|thread| read::timeline_end(&world.view, &thread.id).0);
            all.sum()
        };
        let (before, ends_before) = (self.view.clone(), ends(self));
        let cx = ApplyContext::new(ShardId(1), SlotRange::ALL, now, &mut self.clock);
        let effects = apply(&mut self.view, &mut cx.with_batch_context(batch), command);
        let reported = match &effects.side_effect {
            Some(SideEffect::Stored { conversation, .. }) if conversation.is_thread() => 1,
            Some(SideEffect::StoredAfterSystemMessage { conversation, .. }) => {
                2 * u64::from(conversation.is_thread())
            }
            _ => 0,
        };
        let stored = ends(self) - ends_before;
        assert_eq!(reported, stored, "the fan-out learns of each entry");
        if matches!(effects.reply, Reply::Rejected(_)) {
            assert!(self.view == before, "a rejected command changes nothing");
            return None;
        }
        Some(effects.reply)
    }

    #[track_caller]
    pub fn accept(&mut self, command: impl Into<Command>) {
        assert!(self.apply(command).is_some(), "the command is rejected");
    }

    /// The conversations with undelivered entries.
    pub fn undelivered(&self) -> Vec<ConversationId> {
        let markers = read::outbox_markers(&self.view, SlotRange::ALL, None, usize::MAX);
        markers.into_iter().map(|(of, _)| of).collect()
    }

    /// Delivers the next entries of a conversation, and may then record that in its marker.
    pub fn deliver(&mut self, of: &ConversationId, count: u64, advances: bool) {
        let marker = read::outbox_marker(&self.view, of).expect("undelivered entries");
        let from = self.dispatched.get(of).copied().unwrap_or(marker);
        let through = Seq(from.0.saturating_add(count)).min(read::timeline_end(&self.view, of));
        for seq in (from.0 + 1..=through.0).map(Seq) {
            self.deliver_entry(of, seq);
        }
        self.dispatched.insert(of.clone(), through);
        if advances {
            let items = vec![(of.clone(), through)];
            self.accept(AdvanceOutbox { items });
        }
    }

    fn deliver_entry(&mut self, of: &ConversationId, seq: Seq) {
        let entry = read::unrestricted::message(&self.view, of, seq).expect("the entry is stored");
        let recipients = read::recipients(&self.view, of, seq);
        let leaving = recipients.iter().filter(|(_, leaves)| *leaves);
        let deliver = Deliver {
            conversation: of.clone(),
            seq,
            at: entry.at,
            sender: entry.sender.clone(),
            countable: entry.countable,
            delivery_info: read::delivery_info(&self.view, of, &entry),
            leaving: leaving.map(|(user, _)| user.clone()).collect(),
            users: recipients.iter().map(|(user, _)| user.clone()).collect(),
        };
        let thread = self.oracle.threads.iter().find(|thread| thread.id == *of);
        if let Some(thread) = thread.filter(|_| entry.countable) {
            let gets = |who: &u8| thread.replies_for(*who).any(|reply| reply.seq == seq);
            let expected = Vec::from_iter((0..USERS).filter(gets).map(user));
            // A user who has left and returned may still get a mention, which the departure takes back.
            let reply = thread
                .replies
                .iter()
                .find(|reply| reply.seq == seq)
                .expect("a reply");
            let may_get = |who: &u8| gets(who) || (reply.mentions(*who) && thread.has(*who));
            let allowed = Vec::from_iter((0..USERS).filter(may_get).map(user));
            let is_within =
                |some: &[UserId], all: &[UserId]| some.iter().all(|one| all.contains(one));
            assert!(
                is_within(&expected, &deliver.users),
                "the recipients of {seq} in {of}: {:?} lack some of {expected:?}",
                deliver.users
            );
            // The record of a user who has returned to the parent stays until its timer.
            let has_lagging_timer = !all_due_timers(&self.view, self.now(), 1).timers.is_empty();
            assert!(
                is_within(&deliver.users, &allowed) || has_lagging_timer && entry.reached.is_some(),
                "the recipients of {seq} in {of}: {:?} exceed {allowed:?}",
                deliver.users
            );
            let audience = read::LiveAudience::of(&self.view, of, seq, &entry).expect("a reply");
            let mut live = Vec::from_iter((0..USERS).map(user));
            live.retain(|who| audience.includes(&self.view, who));
            assert_eq!(live, deliver.users, "the live audience of {seq} in {of}");
        }
        let command = if deliver.is_ordinary() && self.commands.is_multiple_of(2) {
            Command::from(DeliverRun {
                conversation: deliver.conversation,
                first: seq,
                messages: vec![(deliver.at, deliver.sender)],
                users: deliver.users,
            })
        } else {
            Command::from(deliver)
        };
        self.accept(command.clone());
        self.repeatable.push(command);
    }

    /// Runs the due timer with this index, modulo their number; false if none is due.
    pub fn run_timer(&mut self, index: usize) -> bool {
        let mut due = all_due_timers(&self.view, self.now(), 100).timers;
        if due.is_empty() {
            return false;
        }
        let (at, timer) = due.swap_remove(index % due.len());
        if let Timer::AddMentioned(id) = &timer {
            let threads = &self.oracle.threads;
            let index = threads.iter().position(|thread| thread.id == *id);
            let index = index.expect("the thread of a post");
            let post = &threads[index].root;
            let mut mentioned = post.mentioned.clone();
            mentioned.retain(|who| *who != OWNER && !post.is_deleted);
            for who in mentioned {
                self.oracle.admit_guest(index, who, self.now());
            }
        }
        let command = Command::from(RunTimer { at, timer });
        self.accept(command.clone());
        self.repeatable.push(command);
        true
    }

    pub fn run_timers(&mut self) {
        while self.run_timer(0) {}
    }

    /// Runs the timers of the guests whose time has ended, on the day after it.
    pub fn expire_guests(&mut self) {
        for (at, timer) in all_due_timers(&self.view, self.now(), usize::MAX).timers {
            if matches!(timer, Timer::CheckGuests(..)) {
                self.accept(RunTimer { at, timer });
            }
        }
        let today = self.now().0 / DAY_MS * DAY_MS;
        self.oracle
            .remove_guests(TimestampMs(today - GUEST_KEPT_MS));
    }

    /// Moves a user's read position, if they have a row.
    pub fn mark_read(&mut self, index: usize, who: u8, seq: Seq) {
        let conversation = self.oracle.threads[index].id.clone();
        let verified_end = Some(read::timeline_end(&self.view, &conversation));
        let command = MarkRead {
            user: user(who),
            conversation,
            marker: ReadMarker { seq, verified_end },
        };
        if self.apply(command).is_some() {
            let read = self.oracle.threads[index].read.entry(who).or_default();
            *read = seq.max(*read);
        }
    }

    /// Checks what holds after each command: access, memberships and summaries.
    pub fn check(&self) {
        for (index, thread) in self.oracle.threads.iter().enumerate() {
            let id = &thread.id;
            for who in 0..USERS {
                let access = Reader::new(&self.view, id, &user(who), self.now()).access();
                let is_member = access.ok().map(|access| !access.member.is_visitor());
                let expected = self.oracle.may_read(index, who);
                let expected = expected.then(|| thread.members.contains_key(&who));
                assert_eq!(is_member, expected, "user{who} in {id}");
            }
            let annotations = read::annotations(&self.view, &thread.parent.id(), thread.root.seq);
            let summary = annotations.and_then(|annotations| annotations.thread);
            assert_eq!(summary, thread.summary(), "{id}");
        }
    }

    /// Runs all timers and deliveries, and checks the rows and the stored members.
    pub fn settle(&mut self) {
        self.run_timers();
        for of in self.undelivered() {
            self.deliver(&of, u64::MAX, true);
        }
        self.check();
        for thread in &self.oracle.threads {
            let id = &thread.id;
            let stored = read::members_all(&self.view, id).into_iter();
            let expected = Vec::from_iter(thread.members.keys().copied().map(user));
            assert_eq!(Vec::from_iter(stored.map(|(who, _)| who)), expected, "{id}");
            if thread.parent != Parent::Posts {
                let count = read::conversation(&self.view, id).map_or(0, |one| one.member_count);
                assert_eq!(count as usize, expected.len(), "{id}");
            }
            for who in 0..USERS {
                let row = read::row(&self.view, &user(who), id).unwrap_or_default();
                let counts = (row.unread, row.mentions);
                assert_eq!(counts, thread.unread(who), "user{who} in {id}");
                let is_shown = row.is_member() && row.is_listed();
                assert!(is_shown || counts == (0, 0), "user{who} cannot open {id}");
                assert!(thread.has(who) || !row.is_member(), "user{who} keeps {id}");
            }
        }
        let threads = self.oracle.threads.iter();
        let memberships: usize = threads
            .map(|thread| (0..USERS).filter(|who| thread.has(*who)).count())
            .sum();
        assert_eq!(self.keys_of(keys::JOINED_THREAD), memberships);
    }

    fn keys_of(&self, kind: u8) -> usize {
        let all = self.view.iter();
        all.filter(|(key, _)| keys::kind_of(key) == Some(kind))
            .count()
    }

    /// Lets each user read all threads that they can open. No thread adds to a badge then.
    pub fn read_all(&mut self) {
        for who in 0..USERS {
            for index in 0..self.oracle.threads.len() {
                if self.oracle.may_read(index, who) {
                    let end = read::timeline_end(&self.view, &self.oracle.threads[index].id);
                    self.mark_read(index, who, end);
                }
            }
            let mut rows = read::badge_rows(&self.view, &user(who), &BTreeMap::new(), self.now());
            rows.retain(|row| row.conversation.is_thread());
            assert_eq!(rows, [], "the badge of user{who}");
        }
    }

    /// Checks that no row of a thread is left.
    pub fn check_no_rows(&self) {
        for who in (0..USERS).map(user) {
            let rows = read::row_ids(&self.view, &who, 100);
            assert!(!rows.iter().any(ConversationId::is_thread), "{rows:?}");
        }
        let timers = crate::due::all_due_timers(&self.view, TimestampMs(i64::MAX), usize::MAX);
        assert_eq!(timers.timers, [], "no timer is left");
    }
}
