//! Applies operations to the core and to the model, and compares the results.

mod fan_out;
mod members;
mod operations;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use carillon_core::command::{AckCursor, Deliver, SendMessage};
use carillon_core::contacts::ContactStatus;
use carillon_core::contacts::consent::Who;
use carillon_core::groups::settings::GroupPermission;
use carillon_core::jobs::timers::Expiry;
use carillon_core::memory::MemoryView;
use carillon_core::read::{self, UserRows};
use carillon_core::records::{Expires, Record as _, ShardClock};
use carillon_core::reply::MessageSent;
use carillon_core::timeline::delivery::Mentions;
use carillon_core::{
    ApplyContext, ClientMessageId, Command, CommandError, ConversationId, DeviceId, Effects,
    InboxSeq, MESSAGE_ID_EPOCH_MS, ReadView as _, Reply, Seq, ShardId, SideEffect, SlotRange,
    TimestampMs, UserId, apply, keys,
};

pub use self::operations::{Op, SENDER};
use crate::baseline;
use crate::model::lists::DeviceList;
use crate::model::offloading::ColdTier;
use crate::model::oracle::{Chat, Conversation, DAY_MS, Entry, WEEK_MS, dedup_window_ms};
use crate::model::pages::Readers;

pub const SHARD: ShardId = ShardId(3);

pub fn user(index: u8) -> UserId {
    UserId::copied(&format!("user{index}")).expect("a valid id")
}

fn users(mask: u8) -> Vec<UserId> {
    (0..8)
        .filter(|bit| mask & (1 << bit) != 0)
        .map(user)
        .collect()
}

/// Returns a protobuf `Content` with this text. It mentions the users that [`mentions`] returns for
/// the text. No length in it is an ASCII digit.
pub fn words(text: &str) -> Bytes {
    let field = |tag: u8, bytes: &[u8]| [&[tag, bytes.len() as u8], bytes].concat();
    let mentioned = match mentions(text.as_bytes()) {
        Mentions::Nobody => Vec::new(),
        Mentions::Everyone => vec![0x30, 1],
        Mentions::Users(users) => {
            let ids = users.iter().flat_map(|user| field(0x2a, user.as_bytes()));
            ids.collect()
        }
    };
    [field(0x0a, text.as_bytes()), mentioned].concat().into()
}

/// Returns the users that a message mentions. Here the first digit of its text defines them.
pub fn mentions(content: &[u8]) -> Mentions {
    let digit = content.iter().find(|byte| byte.is_ascii_digit());
    match digit {
        Some(b'1') => Mentions::Everyone,
        Some(b'2') => Mentions::Users(users(0b10101)),
        _ => Mentions::Nobody,
    }
}

/// Returns the id of one of two groups, three direct conversations, a user's notes to themselves, a
/// support team, or its two customers' conversations.
pub fn conversation(index: u8) -> ConversationId {
    let id = match index {
        0 => "group0",
        1 => "group1",
        2 => "direct:user0,user1",
        3 => "direct:user0,user2",
        4 => "direct:user3,user4",
        5 => "direct:user1,user1",
        6 => "desk",
        7 => "support:desk,user0",
        _ => "support:desk,user1",
    };
    ConversationId::copied(id).expect("a valid id")
}

pub struct Driver {
    pub view: MemoryView,
    pub clock: ShardClock,
    pub now: TimestampMs,
    /// The latest time of a command. The clock of a new leader may be behind it.
    latest: TimestampMs,
    pub chat: Chat,
    /// The positions of the fan-out. A crash clears them.
    positions: BTreeMap<ConversationId, Seq>,
    cursors: BTreeMap<(UserId, DeviceId), InboxSeq>,
    deliveries: Vec<Deliver>,
    pub log: Vec<(TimestampMs, Bytes, Effects)>,
    last_message_id: u64,
    pub statuses: Vec<(UserId, UserId, ContactStatus)>,
    /// The conversation rows of each user at the last check.
    pub rows: RefCell<BTreeMap<UserId, UserRows>>,
    pub cold: ColdTier,
    pub readers: Readers,
    /// The conversation list on a device of each user.
    pub lists: BTreeMap<UserId, DeviceList>,
    /// The users who hid messages of a conversation in a call that failed halfway.
    pub failed_hides: BTreeSet<(UserId, ConversationId)>,
    /// The states before the last commands.
    older_states: VecDeque<MemoryView>,
}

impl Driver {
    pub fn new() -> Driver {
        Driver {
            view: MemoryView::new(),
            clock: ShardClock::default(),
            now: TimestampMs(MESSAGE_ID_EPOCH_MS + 1_000_000_000),
            latest: TimestampMs(0),
            chat: Chat::default(),
            positions: BTreeMap::new(),
            cursors: BTreeMap::new(),
            deliveries: Vec::new(),
            log: Vec::new(),
            last_message_id: 0,
            statuses: Vec::new(),
            rows: RefCell::default(),
            cold: ColdTier::default(),
            readers: Readers::default(),
            lists: BTreeMap::new(),
            failed_hides: BTreeSet::new(),
            older_states: VecDeque::new(),
        }
    }

    /// Applies a command. If it needs offloaded messages, rehydrates them and retries, as a node
    /// does.
    pub fn apply(&mut self, command: impl Into<Command>) -> Effects {
        let command = command.into();
        loop {
            let effects = self.apply_once(&command);
            let Reply::Rejected(CommandError::Offloaded { conversation, last }) = &effects.reply
            else {
                return effects;
            };
            self.rehydrated(conversation, *last);
        }
    }

    fn apply_once(&mut self, command: &Command) -> Effects {
        let encoded = command.encoded();
        let decoded = Command::decode(&encoded).expect("the encoded command decodes");
        assert_eq!(decoded, *command);
        let before = self.view.clone();
        // A prefetch applies a command without the earlier ones of its batch, which must not panic.
        self.older_states.push_back(before.clone());
        if self.older_states.len() > 4
            && let Some(mut older) = self.older_states.pop_front()
        {
            let mut clock = self.clock;
            let mut cx = ApplyContext::new(SHARD, SlotRange::ALL, self.now, &mut clock)
                .with_batch_context(crate::newest_batch());
            apply(&mut older, &mut cx, command.clone());
        }
        self.latest = self.latest.max(self.now);
        let shard = baseline::Shard::whole(SHARD, self.clock);
        baseline::record(
            &self.view,
            shard,
            (crate::newest_batch(), self.now),
            command,
        );
        let mut cx = ApplyContext::new(SHARD, SlotRange::ALL, self.now, &mut self.clock)
            .with_batch_context(crate::newest_batch());
        let effects = apply(&mut self.view, &mut cx, decoded);
        for (key, _) in self.view.iter() {
            if keys::kind_of(key) == Some(keys::JOB) && before.get(key).is_none() {
                let is_reported = cx.wakeups().iter().any(|wakeup| {
                    let jobs = keys::SlotKeys(wakeup.slot).jobs(wakeup.due.priority);
                    let job = jobs.parse(key);
                    job.is_ok_and(|(_, job)| jobs.key((wakeup.due.at, job))[..] == key[..])
                });
                assert!(is_reported, "the leader learns of each new timer");
            }
        }
        if matches!(effects.reply, Reply::Rejected(_)) {
            assert_eq!(self.view, before, "a rejected command changes nothing");
        }
        let reply = effects.reply.encoded();
        assert_eq!(Reply::decode(&reply).as_ref(), Ok(&effects.reply));
        self.log.push((self.now, encoded, effects.clone()));
        effects
    }

    /// Adds the entry that the core stored to the model, and returns its seq.
    pub fn stored(&mut self, to: &ConversationId, effects: &Effects) -> Seq {
        let Some(SideEffect::Stored {
            conversation,
            seq,
            message,
        }) = &effects.side_effect
        else {
            panic!("no entry was stored: {effects:?}");
        };
        assert_eq!(conversation, to);
        let timeline = self.chat.conversations.entry(to.clone()).or_default();
        assert_eq!(*seq, timeline.end().next(), "seqs have no gaps");
        assert!(
            message.message_id.0 > self.last_message_id,
            "message ids increase"
        );
        assert!(
            message.at >= self.now,
            "a message is not older than the leader's clock"
        );
        if let Some(last) = timeline.entries.last() {
            assert!(message.at >= last.at, "message times do not decrease");
        }
        self.last_message_id = message.message_id.0;
        // In a large group, only affected users get an entry. The callers add them.
        let to = if message.is_withheld {
            Some([message.sender.clone()].into())
        } else {
            timeline.is_large.then(BTreeSet::new)
        };
        let is_message = message.client_message_id.is_some();
        timeline.entries.push(Entry {
            sender: message.sender.clone(),
            client_message_id: message.client_message_id.clone(),
            at: message.at,
            message_id: message.message_id.0,
            content: Some(message.content.clone()),
            former: Vec::new(),
            deletes: message.deletes,
            reads: message.reads,
            expires: message.expires,
            is_unlisted: false,
            needs: None,
            revision: 0,
            reactions: Vec::new(),
            is_pinned: false,
            to,
            size: None,
            names: if is_message {
                mentions(&message.content)
            } else {
                Mentions::Nobody
            },
            is_withheld: message.is_withheld,
            contact_link: None,
        });
        *seq
    }

    /// Sets the members who join or leave with the last entry of a group, and updates whether the
    /// group is large.
    pub fn set_affected_members(&mut self, to: &ConversationId, members: &[UserId]) {
        let before = read::outbox_marker(&self.view, to).expect("some entries are undelivered");
        let timeline = self.chat.conversation_mut(to);
        let is_large = timeline.members().len() > timeline.large_group_threshold as usize;
        let resizes = is_large != timeline.is_large && before >= timeline.resized;
        let was_large = timeline.is_large;
        let end = timeline.end();
        if resizes {
            (timeline.is_large, timeline.resized) = (is_large, end);
            let entry = timeline.last_mut();
            entry.to = None;
            entry.size = Some(is_large);
        } else if was_large {
            let entry = timeline.last_mut();
            entry.to = Some(members.iter().cloned().collect());
            entry.is_unlisted = !members.is_empty();
        }
    }

    /// Sends a message, or sends it again. For even numbers the sender knows when this began.
    fn send(&mut self, sender: UserId, to: ConversationId, message: u8) {
        let id = ClientMessageId::copied(&format!("m{message}")).expect("a valid id");
        let key = (to.clone(), sender.clone(), id.clone());
        let first_attempt = message.is_multiple_of(2).then(|| {
            let known = self.chat.first_attempts.entry(key.clone());
            let first_attempt = known.or_insert(self.now);
            // A new leader's clock may be behind. The sender's clock is never ahead of it.
            *first_attempt = self.now.min(*first_attempt);
            *first_attempt
        });
        let needs_consent = to.is_direct() && message.is_multiple_of(3);
        let is_notes = to.is_notes();
        let expiry = (message % 4 == 1).then_some(Expiry {
            after_s: 60,
            starts_on_read: message % 8 == 1,
        });
        let effects = self.apply(SendMessage {
            conversation: to.clone(),
            sender: sender.clone(),
            client_message_id: id,
            content: words(&format!("message {message} of {sender}")),
            can_message: if needs_consent {
                Some(Who::Contacts)
            } else if self.chat.sent.keys().any(|sent| sent.0 == to) {
                // Only a first message needs the setting.
                None
            } else {
                Some(Who::Everyone)
            },
            expiry,
            first_attempt,
            consenting: None,
        });
        let first = self.chat.sent.get(&key).copied();
        if let Reply::Sent(MessageSent {
            seq,
            message_id,
            at,
            duplicate: true,
        }) = effects.reply
        {
            assert_eq!(first, Some((seq, at)), "a retry gets the first reply");
            let entry = self.chat.conversations[&to].entry(seq);
            assert_eq!(entry.message_id, message_id.0);
            assert_eq!(effects.side_effect, None);
            return;
        }
        if let Some((_, at)) = first {
            let timeline = &self.chat.conversations[&to];
            let window_ms = if timeline.had_retention {
                DAY_MS
            } else {
                WEEK_MS
            };
            assert!(
                self.latest.0 - at.0 >= window_ms,
                "a retry within the window is recognised"
            );
        }
        let expected = match self.chat.conversations.get(&to) {
            _ if to.is_support() => self.expected_request_error(&to, &sender),
            Some(timeline) if !timeline.is_member(&sender) => Some(CommandError::NotAMember),
            Some(timeline) => self.expected_write_error(timeline, &sender),
            None => match to.direct_pair() {
                Some((a, b)) if sender == a || sender == b => None,
                Some(_) => Some(CommandError::NotAMember),
                None => Some(CommandError::ConversationNotFound),
            },
        };
        let is_stranger = needs_consent
            && !is_notes
            && self.is_unopened(&to)
            && !self.is_requested_by_other(&to, &sender);
        let shadow_blocked = self.shadow_blocked(&to, &sender);
        let expected = expected.or_else(|| shadow_blocked.clone().err());
        let expected = expected.or(is_stranger.then_some(CommandError::NotAContact));
        if let Some(error) = expected {
            assert_eq!(
                effects,
                Effects {
                    reply: Reply::Rejected(error),
                    side_effect: None
                }
            );
            return;
        }
        if let Some(first_attempt) = first_attempt {
            let retention = self.chat.conversation(&to).retention;
            let is_old = self.now.0 - first_attempt.0 >= dedup_window_ms(retention);
            if effects.reply == Reply::Rejected(CommandError::RetryTooOld) {
                // A longer retention does not bring back deleted dedup records.
                let age_ms = self.latest.0 - first_attempt.0;
                assert!(is_old || age_ms >= DAY_MS, "a young retry is rejected");
                // From now on, the sender uses the id for a new message.
                self.chat.first_attempts.remove(&key);
                self.chat.sent.remove(&key);
                return;
            }
            assert!(!is_old, "an old retry is accepted");
            assert_eq!(first, None, "a message is stored twice");
        }
        let effects = self.take_agent(&to, effects);
        let seq = self.stored(&to, &effects);
        self.ask(&to, seq);
        let timeline = self.chat.conversation_mut(&to);
        timeline.begin_direct(&to);
        let entry = timeline.entry(seq);
        let at = entry.at;
        assert_eq!(Ok(entry.is_withheld), shadow_blocked);
        let expires = expiry.map(|expiry| {
            if expiry.starts_on_read && !is_notes {
                Expires::AfterRead(60)
            } else {
                Expires::At(TimestampMs(at.0 + 60_000))
            }
        });
        assert_eq!(entry.expires, expires);
        let sent = Reply::Sent(MessageSent {
            seq,
            message_id: carillon_core::MessageId(entry.message_id),
            at,
            duplicate: false,
        });
        assert_eq!(effects.reply, sent);
        self.chat.sent.insert(key, (seq, at));
        self.check_live_audience(&to, seq);
    }

    /// Checks that exactly the users who get a new message in their inboxes may get it live.
    fn check_live_audience(&self, to: &ConversationId, seq: Seq) {
        let message =
            read::unrestricted::message(&self.view, to, seq).expect("the message is stored");
        let audience = read::LiveAudience::of(&self.view, to, seq, &message);
        let recipients = read::recipients(&self.view, to, seq);
        for watcher in (0..crate::model::USERS).map(user) {
            let is_live = audience
                .as_ref()
                .is_some_and(|audience| audience.includes(&self.view, &watcher));
            let is_delivered = recipients.iter().any(|(other, _)| *other == watcher);
            assert_eq!(is_live, is_delivered, "{watcher} and {seq:?} of {to}");
        }
    }

    /// Returns the error that a member gets for a message, if any.
    pub fn expected_write_error(
        &self,
        timeline: &Conversation,
        user: &UserId,
    ) -> Option<CommandError> {
        let may = timeline.send_permission == GroupPermission::Everyone || timeline.is_admin(user);
        let muted = timeline.mute_error(user, self.now);
        muted.or((!may).then_some(CommandError::InsufficientRole))
    }

    /// Returns the error that the actor gets for every change of the group, if any.
    pub fn expected_change_error(
        &self,
        actor: &UserId,
        to: &ConversationId,
    ) -> Option<CommandError> {
        match self.chat.conversations.get(to) {
            None => Some(CommandError::ConversationNotFound),
            Some(timeline) if !timeline.is_member(actor) => Some(CommandError::NotAMember),
            Some(timeline) if timeline.direct => Some(CommandError::NotAGroup),
            Some(_) => None,
        }
    }

    /// Returns the last inbox entry that any device of the user has acknowledged.
    pub fn acknowledged(&self, of: &UserId) -> InboxSeq {
        let cursors = self.cursors.iter().filter(|((user, _), _)| user == of);
        cursors.map(|(_, seq)| *seq).max().unwrap_or_default()
    }

    fn ack(&mut self, of: UserId, device: u8, inbox_seq: InboxSeq) {
        let device = DeviceId::copied(&format!("device{device}")).expect("a valid id");
        self.apply(AckCursor {
            user: of.clone(),
            device: device.clone(),
            inbox_seq,
        });
        let head = InboxSeq(self.chat.inbox(&of).entries.len() as u64);
        let preferences = self
            .cursors
            .entry((of.clone(), device.clone()))
            .or_default();
        *preferences = (*preferences).max(inbox_seq.min(head));
        assert_eq!(read::cursor(&self.view, &of, &device), *preferences);
    }
}
