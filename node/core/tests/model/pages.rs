//! Pages and changes of messages, in the core, in the model, and on devices that apply changes.

use std::collections::BTreeMap;

use carillon_core::read::{self, PageLimit, PageQuery, PageStart, TimelinePage};
use carillon_core::records::MessageRecord;
use carillon_core::timeline::annotations::Revision;
use carillon_core::timeline::system_message::without_request_text;
use carillon_core::{ConversationId, Seq, UserId};

use crate::model::driver::{Driver, user};
use crate::model::oracle::{PageOptions, Shown, Start};

/// The messages of a conversation on a member's device.
#[derive(Clone)]
struct Device {
    user: UserId,
    conversation: ConversationId,
    /// The device has all messages from the first position through the second one.
    covered: (Seq, Seq),
    revision: Revision,
    messages: BTreeMap<Seq, Shown>,
}

/// The devices that read conversations.
#[derive(Default)]
pub struct Readers {
    /// Devices that catch up after each change.
    online: BTreeMap<(ConversationId, UserId), Device>,
    /// Devices that read after one change, and catch up at the end of the run.
    offline: Vec<Device>,
    /// The end, the revision and the last trimmed entry of each conversation at its last check.
    checked: BTreeMap<ConversationId, (Seq, u64, Seq)>,
}

/// Returns one of many combinations of options, and a limit in bytes.
fn options(variant: usize) -> (PageOptions, usize) {
    let options = PageOptions {
        size: [1, 2, 3, 4, 50][variant % 5],
        min_seq: Seq([0, 0, 0, 2, 3, 5, 9][variant % 7]),
        without_deleted: variant.is_multiple_of(3),
    };
    (options, if variant % 4 == 1 { 300 } else { usize::MAX })
}

impl Driver {
    fn readers_of(&self, of: &ConversationId) -> Vec<UserId> {
        let users = (0..crate::model::USERS).map(user);
        users.filter(|who| self.chat.reads(of, who)).collect()
    }

    /// Adds the annotations to a message, as a node does.
    fn shown(&self, of: &ConversationId, (seq, message): (Seq, MessageRecord)) -> Shown {
        let annotations = read::annotations(&self.view, of, seq).unwrap_or_default();
        let changes = message.changes();
        if changes.deleted.is_none() {
            assert_eq!(annotations.record_revision, changes.revision);
        }
        let content = (message.content.clone(), message.expires);
        Shown {
            seq,
            content: changes.deleted.is_none().then_some(content),
            revision: annotations.revision.max(changes.revision).0,
            is_pinned: annotations.pinned,
            reactions: annotations.reactions,
        }
    }

    /// Reads all pages from a start on.
    fn pages(&self, of: &ConversationId, who: &UserId, mut query: PageQuery) -> Vec<TimelinePage> {
        let (view, mut pages) = (self.tiered(), Vec::new());
        loop {
            let page = crate::reader(&view, of, who)
                .timeline()
                .expect("a member")
                .page(&query);
            let next = page.next;
            pages.push(page);
            match next {
                Some(next) => query.start = next,
                None => break,
            }
        }
        assert_eq!(view.missing(), []);
        pages
    }

    /// Checks that the pages from a start on equal the model's.
    fn check_pages(&self, of: &ConversationId, who: &UserId, start: Start, variant: usize) {
        let (options, bytes) = options(variant);
        // With fewer bytes, a page around a position has fewer newer messages.
        let bytes = if matches!(start, Start::Around(_)) {
            usize::MAX
        } else {
            bytes
        };
        let query = PageQuery {
            start: match start {
                Start::Newest => PageStart::Before(Seq(u64::MAX)),
                Start::Before(seq) => PageStart::Before(seq),
                Start::After(seq) => PageStart::After(seq),
                Start::Around(seq) => PageStart::Around(seq),
            },
            limit: PageLimit {
                messages: options.size,
                bytes,
            },
            min_seq: options.min_seq,
            without_deleted: options.without_deleted,
        };
        let timeline = &self.chat.conversations[of];
        let (first, further) = timeline.pages(who, start, options);
        let (newest, older) = timeline.pages(who, Start::Newest, options);
        let (everything, mut found) = ([newest, older].concat(), Vec::new());
        let case = (who, of, query);
        for (index, page) in self.pages(of, who, query).into_iter().enumerate() {
            let mut seqs: Vec<_> = page.messages.iter().map(|(seq, _)| *seq).collect();
            assert!(seqs.len() <= options.size, "{case:?}");
            assert!(index == 0 || !seqs.is_empty(), "{case:?}");
            assert!(
                index > 0 || bytes < usize::MAX || seqs == first,
                "{case:?}: {seqs:?}"
            );
            let (from, to) = page.covered.unwrap_or_default();
            let covered = everything.iter().rev().copied();
            let covered: Vec<_> = covered.filter(|seq| (from..=to).contains(seq)).collect();
            seqs.sort();
            assert_eq!(seqs, covered, "{case:?} covers {from} to {to}");
            found.extend(
                page.messages
                    .into_iter()
                    .map(|message| self.shown(of, message)),
            );
        }
        let expected = first.into_iter().chain(further);
        let expected: Vec<_> = expected.map(|seq| timeline.shown(seq)).collect();
        assert_eq!(found, expected, "{case:?}");
    }

    /// Adds the messages after those that the device has.
    fn read_on(&self, device: &mut Device) {
        let query = PageQuery {
            start: PageStart::After(device.covered.1),
            limit: PageLimit {
                messages: 20,
                bytes: usize::MAX,
            },
            min_seq: device.covered.0,
            without_deleted: false,
        };
        for page in self.pages(&device.conversation, &device.user, query) {
            for message in page.messages {
                let shown = self.shown(&device.conversation, message);
                device.messages.insert(shown.seq, shown);
            }
            device.covered.1 = page.covered.map_or(device.covered.1, |(_, last)| last);
        }
    }

    /// Returns a new device that has read all messages from `first` on.
    fn open(&self, of: &ConversationId, who: &UserId, first: Seq) -> Device {
        let timeline = crate::reader(&self.view, of, who)
            .timeline()
            .expect("a member");
        let mut device = Device {
            user: who.clone(),
            conversation: of.clone(),
            covered: (first.max(timeline.first_seq()), Seq(0)),
            revision: timeline.revision(),
            messages: BTreeMap::new(),
        };
        self.read_on(&mut device);
        device
    }

    /// Lets a device apply the changes after its revision, and read the new messages. It must get
    /// each changed message once, and end like a new device.
    fn catch_up(&self, device: &mut Device, variant: usize) {
        let (of, who) = (&device.conversation.clone(), &device.user.clone());
        let (view, model) = (self.tiered(), &self.chat.conversations[of]);
        let mut timeline = crate::reader(&view, of, who).timeline().expect("a member");
        let first = device.covered.0.max(timeline.first_seq());
        device.covered.0 = first;
        // The inbox tells a device which messages the user has hidden.
        let is_kept = |seq: Seq| seq >= first && !model.hides(who, seq);
        device.messages.retain(|seq, _| is_kept(*seq));
        let expected = model.changed_after(who, device.revision.0, first);
        let (options, bytes) = options(variant);
        let limit = PageLimit {
            messages: options.size,
            bytes,
        };
        let mut changed = Vec::new();
        loop {
            let changes = timeline.changes(device.revision, first, limit);
            let changes = changes.expect("the revision is recent");
            for message in changes.messages {
                let shown = self.shown(of, message);
                changed.push(shown.seq);
                let known = device.messages.entry(shown.seq);
                known.and_modify(|known| *known = shown);
            }
            device.revision = changes.revision;
            if !changes.more {
                break;
            }
        }
        assert_eq!(changed, expected, "the changes for {who} in {of}");
        assert_eq!(device.revision.0, model.revision);
        self.read_on(device);
        // A request that a moderator clears gets no revision, so a device may keep its text.
        for (seq, known) in &mut device.messages {
            if let Some((content, _)) = &mut known.content
                && let Some(cleared) = without_request_text(content)
                && model.entry(*seq).content.as_ref() == Some(&cleared)
            {
                *content = cleared;
            }
        }
        let new = self.open(of, who, first);
        assert_eq!(device.messages, new.messages, "{who} in {of}");
    }

    /// Checks the annotations, pages and changes of the conversations that a step has changed.
    pub fn check_readers(&mut self) {
        let mut readers = std::mem::take(&mut self.readers);
        for (of, timeline) in &self.chat.conversations {
            let state = (timeline.end(), timeline.revision, timeline.trimmed);
            if readers.checked.insert(of.clone(), state) == Some(state) {
                continue;
            }
            self.check_annotations(of, timeline);
            for (variant, who) in (self.log.len()..).zip(self.readers_of(of)) {
                self.check_pages(of, &who, Start::Newest, variant);
                let new = self.open(of, &who, options(variant).0.min_seq);
                let online = readers.online.entry((of.clone(), who));
                self.catch_up(online.or_insert_with(|| new.clone()), variant);
                readers.offline.push(new);
            }
        }
        self.readers = readers;
    }

    /// Checks the pages at all positions, and lets the devices of all revisions catch up.
    pub fn check_final_readers(&mut self) {
        let mut variant = self.log.len();
        for (of, timeline) in &self.chat.conversations {
            for who in self.readers_of(of) {
                for seq in (0..=timeline.end().0 + 1).map(Seq) {
                    variant += 1;
                    for start in [Start::Before(seq), Start::After(seq), Start::Around(seq)] {
                        self.check_pages(of, &who, start, variant);
                    }
                }
            }
        }
        let devices = std::mem::take(&mut self.readers.offline);
        for (variant, mut device) in devices.into_iter().enumerate() {
            if self.chat.reads(&device.conversation, &device.user) {
                self.catch_up(&mut device, variant);
            }
        }
    }
}
