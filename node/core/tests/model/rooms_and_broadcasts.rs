//! Rooms and broadcasts, in the core and in a separate model. All users may read them, and the core
//! stores no records of users who only read.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::command::{
    AddMembers, AdvanceOutbox, ChangeGroup, ChangeMessage, CreateGroup, Deliver, HideMessages,
    RemoveMembers, RunTimer, SendMessage, UpdateConversationState, UpdateReceipt,
};
use carillon_core::contacts::consent::Who;
use carillon_core::groups::settings::{
    GroupChange, GroupPermission, HistoryVisibility, SettingsChange,
};
use carillon_core::inbox::conversation_state::{ConversationStateChange, ReadMarker};
use carillon_core::read::{self, LargeGroupSummaries};
use carillon_core::records::ConversationKind;
use carillon_core::reply::{GroupChanged, MessageChanged, MessageSent};
use carillon_core::timeline::delivery::DeliveryInfo;
use carillon_core::{
    ClientMessageId, Command, CommandError, ConversationId, ConversationName, Reply, RequestId,
    Seq, TimestampMs, UserId,
};

use crate::due::due_timers;
use crate::model::driver::{Driver, user, words};

const DAY_MS: i64 = 24 * 3_600_000;
/// The retention of broadcasts.
const KEPT_MS: i64 = 30 * DAY_MS;
/// The owner of the room.
const OWNER: u8 = 0;

/// An operation. The first field is the user, the second one the number of the conversation.
#[derive(Clone, Debug)]
pub enum Op {
    Say(u8, u8, u8),
    /// The third field of this and the next two operations counts entries back from the last one.
    DeleteMessage(u8, u8, u8),
    Read(u8, u8, u8),
    Hide(u8, u8, u8),
    /// The room's owner adds the user.
    Add(u8),
    /// The room's owner removes the user.
    Remove(u8),
    /// The user leaves the room.
    Leave(u8),
    /// The room's owner mutes the user for this number of milliseconds, or unmutes the user if it
    /// is 0.
    Mute(u8, i64),
    Deliver,
    Tick(i64),
}

/// Returns the id of the room or of one of two broadcasts.
fn place(number: u8) -> ConversationId {
    let id = ["stream", "broadcast:everyone", "broadcast:beta"][usize::from(number)];
    ConversationId::copied(id).expect("a valid id")
}

/// The expected state of the room or of a broadcast.
#[derive(Debug, Default)]
struct OpenTimeline {
    messages: BTreeMap<Seq, (UserId, TimestampMs)>,
    deleted: BTreeSet<Seq>,
    read: BTreeMap<UserId, Seq>,
    hidden: BTreeSet<(UserId, Seq)>,
}

pub struct PublicDriver {
    pub driver: Driver,
    timeline: BTreeMap<ConversationId, OpenTimeline>,
    members: BTreeSet<UserId>,
    /// Users who are banned from the room.
    removed: BTreeSet<UserId>,
    muted: BTreeMap<UserId, TimestampMs>,
    /// Users who wrote in the room, or were added, removed or muted. Only they have records there.
    known: BTreeSet<UserId>,
}

impl PublicDriver {
    pub fn new() -> PublicDriver {
        let mut driver = Driver::new();
        let created = driver.apply(CreateGroup {
            consent: None,
            conversation: place(0),
            name: ConversationName::default(),
            creator: user(OWNER),
            members: Vec::new(),
            request_id: RequestId::copied("r").expect("a valid id"),
            kind: ConversationKind::Room,
            settings: Box::new(SettingsChange {
                add_members_permission: Some(GroupPermission::Admins),
                history_visibility: Some(HistoryVisibility::FromStart),
                ..SettingsChange::default()
            }),
        });
        assert!(matches!(created.reply, Reply::GroupCreated(_)));
        PublicDriver {
            driver,
            timeline: BTreeMap::new(),
            members: [user(OWNER)].into(),
            removed: BTreeSet::new(),
            muted: BTreeMap::new(),
            known: [user(OWNER)].into(),
        }
    }

    fn end(&self, of: &ConversationId) -> Seq {
        let summary = read::conversation(&self.driver.view, of);
        summary.map_or(Seq(0), |summary| summary.last_seq)
    }

    fn before_end(&self, of: u8, back: u8) -> (ConversationId, Seq) {
        let of = place(of);
        let seq = self.end(&of).0.saturating_sub(back.into());
        (of, Seq(seq))
    }

    pub fn step(&mut self, op: &Op) {
        match *op {
            Op::Say(who, to, message) => self.say(user(who), place(to), message),
            Op::DeleteMessage(who, of, back) => self.delete(user(who), self.before_end(of, back)),
            Op::Read(who, of, back) => self.read(user(who), self.before_end(of, back)),
            Op::Hide(who, of, back) => self.hide(user(who), self.before_end(of, back)),
            Op::Add(who) => self.add(user(who)),
            Op::Remove(who) => self.remove(user(who)),
            Op::Leave(who) => self.leave(user(who)),
            Op::Mute(who, for_ms) => self.mute(user(who), for_ms),
            Op::Deliver => self.deliver(),
            Op::Tick(ms) => {
                self.driver.now.0 += ms;
                self.run_timers();
            }
        }
    }

    /// Returns the end of the user's mute in the room, if the user is muted.
    fn muted_until(&self, who: &UserId) -> Option<TimestampMs> {
        let until = self.muted.get(who).copied();
        until.filter(|until| self.driver.now < *until)
    }

    fn say(&mut self, who: UserId, to: ConversationId, message: u8) {
        let id = format!("m{message}.{}", self.end(&to));
        let reply = self.driver.apply(SendMessage {
            conversation: to.clone(),
            sender: who.clone(),
            client_message_id: ClientMessageId::copied(&id).expect("a valid id"),
            content: words(&format!("message {message}")),
            can_message: Some(Who::Everyone),
            expiry: None,
            first_attempt: None,
            consenting: None,
        });
        let error = match (self.removed.contains(&who), self.muted_until(&who)) {
            // Nodes check the permission to write in a broadcast before they propose the command.
            _ if to.is_broadcast() => None,
            (true, _) => Some(CommandError::NotAMember),
            (_, Some(until)) => Some(CommandError::Muted { until }),
            _ => None,
        };
        match reply.reply {
            Reply::Sent(MessageSent { seq, at, .. }) => {
                assert_eq!(error, None);
                if !to.is_broadcast() {
                    self.known.insert(who.clone());
                }
                let timeline = self.timeline.entry(to).or_default();
                timeline.messages.insert(seq, (who, at));
            }
            other => assert_eq!(Some(other), error.map(Reply::Rejected)),
        }
    }

    /// Deletes a message. Users may delete their own messages within a day, the room's owner may
    /// delete all messages in the room.
    fn delete(&mut self, who: UserId, (of, seq): (ConversationId, Seq)) {
        let reply = self.driver.apply(ChangeMessage {
            conversation: of.clone(),
            actor: who.clone(),
            seq,
            content: None,
            window_ms: DAY_MS as u64,
        });
        let Some(timeline) = self.timeline.get_mut(&of) else {
            return;
        };
        let message = timeline.messages.get(&seq);
        if let Reply::MessageChanged(MessageChanged { is_changed, .. }) = reply.reply {
            let (sender, _) = message.expect("the deleted message exists");
            let may = *sender == who || (!of.is_broadcast() && who == user(OWNER));
            assert!(may || !is_changed);
            assert_eq!(timeline.deleted.insert(seq), is_changed);
        } else {
            let is_young = |at: TimestampMs| self.driver.now.0 - at.0 <= DAY_MS;
            let is_theirs = message.is_some_and(|(sender, at)| *sender == who && is_young(*at));
            assert!(!is_theirs || self.removed.contains(&who));
        }
    }

    fn read(&mut self, who: UserId, (of, seq): (ConversationId, Seq)) {
        self.driver.apply(UpdateReceipt {
            conversation: of.clone(),
            user: who.clone(),
            seq,
            is_private: false,
        });
        if !of.is_broadcast() || seq == Seq(0) {
            return;
        }
        let end = self.end(&of);
        let reply = self.driver.apply(UpdateConversationState {
            user: who.clone(),
            conversation: of.clone(),
            change: ConversationStateChange {
                read: Some(ReadMarker {
                    seq,
                    verified_end: Some(end),
                }),
                ..ConversationStateChange::default()
            },
        });
        assert!(matches!(reply.reply, Reply::ConversationState(_)));
        let timeline = self.timeline.entry(of).or_default();
        let read = timeline.read.entry(who).or_default();
        *read = seq.max(*read);
    }

    /// Hides a message for the user. Visitors of the room cannot hide messages.
    fn hide(&mut self, who: UserId, (of, seq): (ConversationId, Seq)) {
        let reply = self.driver.apply(HideMessages {
            conversation: of.clone(),
            user: who.clone(),
            seqs: vec![seq],
            through: Seq(0),
        });
        let is_hidden = matches!(reply.reply, Reply::MessagesHidden(_));
        let may = of.is_broadcast() || self.members.contains(&who);
        assert_eq!(is_hidden, may && seq > Seq(0));
        if is_hidden {
            let timeline = self.timeline.entry(of).or_default();
            timeline.hidden.insert((who, seq));
        }
    }

    fn change_members(&mut self, command: impl Into<Command>, is_changed: bool) {
        match self.driver.apply(command).reply {
            Reply::GroupChanged(GroupChanged { changed, .. }) => {
                assert_eq!(!changed.is_empty(), is_changed)
            }
            other => panic!("unexpected reply to a change of members: {other:?}"),
        }
    }

    fn add(&mut self, who: UserId) {
        let is_new = self.members.insert(who.clone());
        let command = AddMembers {
            conversation: place(0),
            actor: user(OWNER),
            members: vec![who.clone()],
            consent: None,
        };
        self.change_members(command, is_new);
        if is_new {
            self.removed.remove(&who);
            self.known.insert(who);
        }
    }

    fn remove(&mut self, who: UserId) {
        if who == user(OWNER) {
            return;
        }
        self.members.remove(&who);
        let is_new = self.removed.insert(who.clone());
        self.muted.remove(&who);
        self.known.insert(who.clone());
        let command = RemoveMembers {
            conversation: place(0),
            actor: user(OWNER),
            members: vec![who],
            banned_until: None,
        };
        self.change_members(command, is_new);
    }

    /// Lets the user leave the room. This changes nothing if the user is a visitor.
    fn leave(&mut self, who: UserId) {
        if who == user(OWNER) || self.removed.contains(&who) {
            return;
        }
        let is_changed = self.members.remove(&who);
        let command = RemoveMembers {
            conversation: place(0),
            actor: who.clone(),
            members: vec![who],
            banned_until: None,
        };
        self.change_members(command, is_changed);
    }

    fn mute(&mut self, who: UserId, for_ms: i64) {
        if who == user(OWNER) {
            return;
        }
        let until = TimestampMs(self.driver.now.0 + for_ms);
        let reply = self.driver.apply(ChangeGroup {
            conversation: place(0),
            actor: user(OWNER),
            change: GroupChange::Mute {
                member: who.clone(),
                until: Some(until),
            },
        });
        if for_ms > 0 && self.removed.contains(&who) {
            assert_eq!(reply.reply, Reply::Rejected(CommandError::UserNotAMember));
            return;
        }
        assert!(matches!(reply.reply, Reply::GroupChanged(_)));
        self.known.insert(who.clone());
        match for_ms {
            0 => {
                self.muted.remove(&who);
                self.removed.remove(&who);
            }
            _ => drop(self.muted.insert(who, until)),
        }
    }

    fn run_timers(&mut self) {
        loop {
            let due = due_timers(&self.driver.view, self.driver.now, 3);
            if due.timers.is_empty() {
                return;
            }
            for (at, timer) in due.timers {
                self.driver.apply(RunTimer { at, timer });
            }
        }
    }

    /// Delivers all entries. Messages go to no inbox. System messages of the room go to its members
    /// and to the users that they affect.
    pub fn deliver(&mut self) {
        for of in [0, 1, 2].map(place) {
            let Some(delivered) = read::outbox_marker(&self.driver.view, &of) else {
                continue;
            };
            let end = self.end(&of);
            for seq in (delivered.0 + 1..=end.0).map(Seq) {
                let users = read::recipients(&self.driver.view, &of, seq);
                if users.is_empty() {
                    continue;
                }
                let message = read::unrestricted::message(&self.driver.view, &of, seq)
                    .expect("the message is stored");
                assert!(
                    !of.is_broadcast() && !message.countable,
                    "unexpected delivery to {users:?}: {message:?}"
                );
                let leaving = users.iter().filter(|(_, leaves)| *leaves);
                let leaving = leaving.map(|(user, _)| user.clone()).collect();
                self.driver.apply(Deliver {
                    conversation: of.clone(),
                    seq,
                    at: message.at,
                    sender: message.sender.clone(),
                    countable: false,
                    delivery_info: DeliveryInfo::of(&message),
                    users: users.into_iter().map(|(user, _)| user).collect(),
                    leaving,
                });
            }
            let items = vec![(of, end)];
            self.driver.apply(AdvanceOutbox { items });
        }
    }

    /// Checks memberships and unread counts after a step.
    pub fn check(&self) {
        let view = &self.driver.view;
        for who in (0..crate::model::USERS).map(user) {
            for of in [0, 1, 2].map(place) {
                let membership = crate::reader(view, &of, &who).access();
                let is_there = membership.is_ok();
                let exists = read::conversation(view, &of).is_some();
                let may = of.is_broadcast() || !self.removed.contains(&who);
                assert_eq!(is_there, exists && may, "{who} in {of}");
                self.check_unread(&who, &of);
            }
        }
    }

    /// Checks that unread counts of broadcasts are exact, and that rooms have no unread messages.
    fn check_unread(&self, who: &UserId, of: &ConversationId) {
        let view = &self.driver.view;
        let Some(timeline) = self.timeline.get(of) else {
            return;
        };
        let read = timeline.read.get(who).copied().unwrap_or_default();
        let Some(large_group_summary) = read::large_group_summary(view, of, who, read) else {
            assert!(self.removed.contains(who));
            return;
        };
        if !of.is_broadcast() {
            assert_eq!(large_group_summary.unread, 0);
            return;
        }
        let mut unread = 0;
        for (seq, (sender, at)) in &timeline.messages {
            let is_kept = read::unrestricted::message(view, of, *seq).is_some();
            assert!(is_kept || self.driver.now.0 - at.0 >= KEPT_MS, "{of} {seq}");
            let counts = *seq > read && sender != who && !timeline.deleted.contains(seq);
            let is_hidden = timeline.hidden.contains(&(who.clone(), *seq));
            unread += u32::from(is_kept && counts && !is_hidden);
        }
        assert_eq!(large_group_summary.unread, unread, "{who} in {of}");
    }

    /// Checks that the room has no records of a user who has only read it.
    fn check_traces(&self, who: &UserId) {
        let (view, room) = (&self.driver.view, place(0));
        let is_about = |key: &[u8]| {
            let has = |id: &[u8]| key.windows(id.len()).any(|part| part == id);
            has(who.as_bytes()) && has(room.as_bytes())
        };
        let traces: Vec<_> = view.iter().filter(|(key, _)| is_about(key)).collect();
        assert_eq!(traces, [], "records of {who}");
    }

    /// Checks the state after all deliveries. Conversation lists have the room for its members, and
    /// broadcasts for users who have read them. Users who have only read the room have no records.
    pub fn check_end(&self) {
        for who in (0..crate::model::USERS).map(user) {
            if !self.known.contains(&who) {
                self.check_traces(&who);
            }
            let query = read::RowsQuery {
                filter: read::RowFilter::All,
                after: None,
                limit: 10,
                bytes_max: usize::MAX,
                now: self.driver.now,
                large_group_summaries: &LargeGroupSummaries::new(),
            };
            let rows = read::rows_page(&self.driver.view, &who, &query).rows;
            let listed: BTreeSet<_> = rows.into_iter().map(|(of, _)| of).collect();
            let has_read = |of: &ConversationId| {
                let timeline = self.timeline.get(of);
                timeline.is_some_and(|timeline| timeline.read.contains_key(&who))
            };
            let mut expected: BTreeSet<_> =
                [1, 2].map(place).into_iter().filter(has_read).collect();
            expected.extend(self.members.contains(&who).then(|| place(0)));
            assert_eq!(listed, expected, "conversation list of {who}");
        }
    }
}
