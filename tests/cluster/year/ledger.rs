//! The live data, as the users know it. It never reads the cluster's state.

use std::collections::{BTreeMap, BTreeSet};

/// The age at which inbox entries expire and messages may be offloaded.
pub const HOT_DAYS: u64 = 30;
pub const HOT_ENTRIES_MIN: u64 = 8;
/// How long a deleted group keeps its records.
pub const DELETED_GROUP_DAYS: u64 = 30;
/// How long a record may outlast its end. Each timer in a chain of timers takes a night.
pub const GRACE_DAYS: u64 = 3;
/// How long a read or left row of a thread stays: in the list, and then hidden.
pub const THREAD_ROW_DAYS: u64 = 2 * 30;
pub const FOREVER: u64 = 100_000;

/// Something that the users create, apart from conversations and messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Item {
    /// An edited, deleted or annotated message.
    ChangedMessage,
    /// A user with a profile, a device, a push target, a draft, a contact and a followed author.
    Guest,
    ErasedGuest,
    File,
    RejectedJoin,
    Report,
    ScheduledMessage,
    /// The row of a thread in the list of one user.
    ThreadRow,
}

/// A conversation.
#[derive(Default)]
pub struct Timeline {
    /// A member who sees all messages.
    pub reader: String,
    pub members: u64,
    /// The users who have left, or who were only invited.
    pub outsiders: u64,
    /// For how many days it keeps an entry.
    pub retention_days: u64,
    /// For a thread that ends with its root, this is a day in the future.
    pub deleted_on: Option<u64>,
    /// The day of each entry, through the last message.
    pub days: Vec<u64>,
    /// The sender and the text of the messages that stay, by seq. An erased message has no text.
    pub texts: BTreeMap<u64, (String, Option<String>)>,
}

#[derive(Default)]
pub struct Ledger {
    pub today: u64,
    pub sends: u64,
    pub users: BTreeSet<String>,
    pub timelines: BTreeMap<String, Timeline>,
    /// Each item with its last day.
    items: Vec<(Item, u64)>,
}

impl Ledger {
    /// Records an item that lives for this many days.
    pub fn add(&mut self, item: Item, days: u64) {
        self.items.push((item, self.today + days));
    }

    pub fn count(&self, item: Item) -> u64 {
        let all = self.items.iter();
        all.filter(|(other, end)| *other == item && self.is_within(*end, 0))
            .count() as u64
    }

    pub fn open(&mut self, id: &str, members: &[&str], retention_days: u64) {
        let timeline = Timeline {
            reader: members[0].to_owned(),
            members: members.len() as u64,
            retention_days,
            ..Timeline::default()
        };
        self.timelines.insert(id.to_owned(), timeline);
        self.users
            .extend(members.iter().map(|user| (*user).to_owned()));
    }

    pub fn timeline(&mut self, id: &str) -> &mut Timeline {
        self.timelines.get_mut(id).expect("the ledger has it")
    }

    /// Records a message, and the system messages before it.
    pub fn sent(&mut self, id: &str, seq: u64) {
        self.sends += 1;
        let today = self.today;
        let days = &mut self.timeline(id).days;
        days.resize(days.len().max(seq as usize), today);
    }

    /// Records that a guest is erased. The next export checks that their texts are gone.
    pub fn erased(&mut self, guest: &str) {
        self.add(Item::ErasedGuest, FOREVER);
        for timeline in self.timelines.values_mut() {
            for (sender, said) in timeline.texts.values_mut() {
                said.take_if(|_| sender == guest);
            }
        }
    }

    fn is_within(&self, day: u64, days: u64) -> bool {
        self.today <= day + days + GRACE_DAYS
    }

    /// The number of a conversation's entries in the last days.
    pub fn recent(&self, timeline: &Timeline, days: u64) -> u64 {
        let all = timeline.days.iter();
        all.filter(|day| self.is_within(**day, days)).count() as u64
    }

    /// The number of entries that a conversation must still have.
    pub fn retained(&self, timeline: &Timeline) -> u64 {
        self.recent(timeline, timeline.retention_days)
    }

    /// A sum over all conversations, except the groups that were deleted long ago.
    pub fn sum(&self, of: impl Fn(&str, &Timeline) -> u64) -> u64 {
        let is_recent = |day| self.is_within(day, DELETED_GROUP_DAYS);
        let all = self.timelines.iter();
        all.filter(|(_, timeline)| timeline.deleted_on.is_none_or(is_recent))
            .map(|(id, timeline)| of(id, timeline))
            .sum()
    }
}
