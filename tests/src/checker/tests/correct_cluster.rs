//! A small cluster in memory that keeps all guarantees. The tests corrupt its history.

use std::collections::BTreeMap;

use crate::checker::entry_at;
use crate::history::{
    At, ClientMessageId, ConversationId, DeviceHistory, Entry, Event, FinalState, Fingerprint,
    History, InboxScan, InboxSeq, Record, Scan, Seq, StreamNumber, Summary, UserId,
};

pub(super) const GROUP: &str = "team";
pub(super) const DIRECT: &str = "direct:alice,bob";
pub(super) const ROUNDS: u64 = 6;

/// A small cluster in memory that keeps all guarantees and writes histories.
struct CorrectCluster {
    now: u64,
    history: History,
    timelines: BTreeMap<ConversationId, Vec<Entry>>,
    inboxes: BTreeMap<UserId, Vec<Entry>>,
    unread: BTreeMap<(UserId, ConversationId), u32>,
    read: BTreeMap<(UserId, ConversationId), Seq>,
}

impl CorrectCluster {
    fn new() -> Self {
        let members = |names: &[&str]| names.iter().map(|name| UserId::from(*name)).collect();
        let device = |user: &str, device: &str| DeviceHistory {
            user: user.into(),
            device: device.to_owned(),
            records: vec![Record {
                at: At(0),
                event: Event::StreamOpened {
                    stream: StreamNumber(1),
                    inbox_head: InboxSeq(0),
                },
            }],
        };
        Self {
            now: 0,
            history: History {
                conversations: BTreeMap::from([
                    (GROUP.into(), members(&["alice", "bob", "carol"])),
                    (DIRECT.into(), members(&["alice", "bob"])),
                ]),
                devices: vec![
                    device("alice", "phone"),
                    device("alice", "laptop"),
                    device("bob", "phone"),
                    device("carol", "phone"),
                ],
                last: FinalState::default(),
            },
            timelines: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            unread: BTreeMap::new(),
            read: BTreeMap::new(),
        }
    }

    fn tick(&mut self) -> At {
        self.now += 10;
        At(self.now)
    }

    fn record(&mut self, device: usize, event: Event) {
        let at = self.tick();
        self.history.devices[device]
            .records
            .push(Record { at, event });
    }

    /// Appends an entry and delivers it to all members. It may report a change of another message.
    fn append(
        &mut self,
        conversation: &str,
        sender: &str,
        id: Option<ClientMessageId>,
        changed_seq: Option<Seq>,
    ) -> Entry {
        let conversation = ConversationId::from(conversation);
        let timeline = self.timelines.entry(conversation.clone()).or_default();
        let seq = Seq(timeline.len() as u64 + 1);
        let mut entry = Entry {
            conversation: conversation.clone(),
            seq,
            sender: sender.into(),
            client_message_id: id,
            sent_at_ms: i64::try_from(self.now).expect("small"),
            content: Fingerprint(7),
            deleted: false,
            unlisted: changed_seq.is_some(),
            changed_seq,
            changed: None,
        };
        timeline.push(entry.clone());
        let changed = changed_seq.and_then(|seq| entry_at(timeline, seq));
        entry.changed = changed.cloned().map(Box::new);
        let members = self.history.conversations[&conversation].clone();
        for user in members {
            let inbox = self.inboxes.entry(user.clone()).or_default();
            inbox.push(entry.clone());
            let inbox_seq = InboxSeq(inbox.len() as u64);
            let counts = entry.is_countable() && entry.sender != user;
            let unread = self
                .unread
                .entry((user.clone(), conversation.clone()))
                .or_default();
            *unread += u32::from(counts);
            let unread = *unread;
            for device in 0..self.history.devices.len() {
                if self.history.devices[device].user == user {
                    self.deliver(device, inbox_seq, entry.clone(), unread);
                }
            }
        }
        entry
    }

    /// Bob gets every fourth entry by `Resync` and `Sync`. All other entries are pushed.
    fn deliver(&mut self, device: usize, inbox_seq: InboxSeq, entry: Entry, unread: u32) {
        let stream = StreamNumber(1);
        let after = InboxSeq(inbox_seq.0 - 1);
        if self.history.devices[device].user.as_str() == "bob" && inbox_seq.0.is_multiple_of(4) {
            self.record(
                device,
                Event::ResyncReceived {
                    stream,
                    after,
                    to: inbox_seq,
                },
            );
            let entries = vec![(inbox_seq, entry)];
            self.record(device, Event::Synced { after, entries });
        } else {
            self.record(
                device,
                Event::Pushed {
                    stream,
                    inbox_seq,
                    entry,
                    unread,
                },
            );
        }
    }

    fn send(&mut self, device: usize, conversation: &str, number: u64) {
        let user = self.history.devices[device].user.clone();
        let id = ClientMessageId::from(format!("{user}-{conversation}-{number}"));
        self.record(
            device,
            Event::SendStarted {
                conversation: conversation.into(),
                client_message_id: id.clone(),
                stream: StreamNumber(1),
                content: Fingerprint(7),
            },
        );
        let entry = self.append(conversation, user.as_str(), Some(id.clone()), None);
        self.record(
            device,
            Event::SendAcked {
                conversation: conversation.into(),
                client_message_id: id,
                stream: StreamNumber(1),
                seq: entry.seq,
                sent_at_ms: entry.sent_at_ms,
                duplicate: false,
            },
        );
    }

    /// The device's user deletes the message at this `seq`.
    fn delete(&mut self, device: usize, conversation: &str, seq: Seq) {
        let user = self.history.devices[device].user.clone();
        let id = ConversationId::from(conversation);
        self.record(
            device,
            Event::DeletionStarted {
                conversation: id.clone(),
                seq,
            },
        );
        let inboxes = self.inboxes.values_mut().flatten();
        let timelines = self.timelines.values_mut().flatten();
        for entry in inboxes.chain(timelines) {
            if entry.conversation == id && entry.seq == seq {
                entry.deleted = true;
                entry.content = Fingerprint(0);
            }
        }
        for ((reader, of), unread) in &mut self.unread {
            let key = (reader.clone(), of.clone());
            let read = self.read.get(&key).copied().unwrap_or_default();
            if *of == id && *reader != user && read < seq {
                *unread -= 1;
            }
        }
        self.append(conversation, user.as_str(), None, Some(seq));
        self.record(
            device,
            Event::Deleted {
                conversation: id,
                seq,
            },
        );
    }

    fn read(&mut self, device: usize, conversation: &str) {
        let started = self.tick();
        let conversation = ConversationId::from(conversation);
        let mut entries = self.timelines[&conversation].clone();
        let last_seq = Seq(entries.len() as u64);
        entries.retain(|entry| !entry.unlisted);
        self.record(
            device,
            Event::Read {
                started,
                conversation,
                entries,
                covered: Seq(1)..=last_seq,
                last_seq,
            },
        );
    }

    fn mark_read(&mut self, device: usize, conversation: &str) {
        let user = self.history.devices[device].user.clone();
        let conversation = ConversationId::from(conversation);
        let requested = Seq(self.timelines[&conversation].len() as u64);
        let key = (user, conversation.clone());
        self.unread.insert(key.clone(), 0);
        self.read.insert(key, requested);
        let started = At(self.now + 10);
        self.record(
            device,
            Event::MarkReadStarted {
                conversation: conversation.clone(),
                requested,
            },
        );
        self.record(
            device,
            Event::MarkedRead {
                started,
                conversation,
                requested,
                read_seq: requested,
                unread: 0,
            },
        );
    }

    fn finish(mut self) -> History {
        let last = &mut self.history.last;
        for (conversation, entries) in &self.timelines {
            for via in ["node 1", "node 2"] {
                last.scans.push(Scan {
                    via: via.to_owned(),
                    conversation: conversation.clone(),
                    entries: entries.clone(),
                    last_seq: Seq(entries.len() as u64),
                });
            }
        }
        for (user, entries) in &self.inboxes {
            let dense =
                |(index, entry): (usize, &Entry)| (InboxSeq(index as u64 + 1), entry.clone());
            for (via, after) in [("node 1", 0), ("node 2", 0), ("node 3", 3)] {
                last.inboxes.push(InboxScan {
                    via: via.to_owned(),
                    user: user.clone(),
                    after: InboxSeq(after as u64),
                    entries: entries.iter().enumerate().skip(after).map(dense).collect(),
                    head: InboxSeq(entries.len() as u64),
                });
            }
        }
        let mut totals: BTreeMap<UserId, u64> = BTreeMap::new();
        for ((user, conversation), unread) in &self.unread {
            *totals.entry(user.clone()).or_default() += u64::from(*unread);
            let timeline = &self.timelines[conversation];
            let newest = timeline.iter().rfind(|entry| entry.is_countable());
            last.summaries.push(Summary {
                user: user.clone(),
                conversation: conversation.clone(),
                unread: *unread,
                read_seq: self
                    .read
                    .get(&(user.clone(), conversation.clone()))
                    .copied()
                    .unwrap_or_default(),
                preview: newest.map(|entry| entry.seq),
            });
        }
        last.unread_totals = totals.into_iter().collect();
        self.history
    }
}

pub(super) const ALICE_PHONE: usize = 0;
const ALICE_LAPTOP: usize = 1;
pub(super) const BOB_PHONE: usize = 2;
pub(super) const CAROL_PHONE: usize = 3;

pub(super) fn good() -> History {
    let mut good = CorrectCluster::new();
    good.append(GROUP, "alice", None, None);
    for number in 0..ROUNDS {
        good.send(ALICE_PHONE, GROUP, number);
        good.send(BOB_PHONE, GROUP, number);
        good.read(CAROL_PHONE, GROUP);
        good.send(ALICE_LAPTOP, DIRECT, number);
        good.send(BOB_PHONE, DIRECT, number);
        good.read(BOB_PHONE, DIRECT);
        if number == ROUNDS / 2 {
            good.mark_read(ALICE_PHONE, GROUP);
            good.mark_read(CAROL_PHONE, GROUP);
        }
    }
    // Bob's last message.
    good.delete(BOB_PHONE, GROUP, Seq(1 + 2 * ROUNDS));
    good.read(CAROL_PHONE, GROUP);
    good.finish()
}
