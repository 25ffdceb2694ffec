//! The user's conversations, and which of their messages were shown. Pure.

use std::collections::{BTreeMap, HashMap};

use carillon_client::ConversationId;
use carillon_client::proto as v1;

use crate::commands::chat::revisions::Revisions;
use crate::format;

/// Maximum number of messages of a conversation whose changes are reported.
const COPIES_MAX: usize = 1_000;

/// One conversation.
#[derive(Debug, Clone, Default)]
pub struct Room {
    /// The title that the user sees.
    pub title: String,
    /// Number of unread messages of other users.
    pub unread: u32,
    /// Number of the last entry that was shown here, or skipped because it is unlisted.
    pub shown_seq: u64,
    /// Number of the first message shown here; `/history` continues before it. 0 if none was shown.
    pub first_seq: u64,
    pub revisions: Revisions,
    /// The newest copies of the shown messages, and of those whose change arrived before them.
    copies: BTreeMap<u64, v1::Message>,
}

/// All conversations of the user.
#[derive(Debug)]
pub struct Rooms {
    user: String,
    rooms: HashMap<String, Room>,
    /// IDs in the order of the last list, for `/switch N`.
    listed: Vec<String>,
    current: Option<String>,
}

/// What to do with a new message.
#[derive(Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The entry is new, and belongs to the open conversation.
    Show,
    /// Report the unread count of another conversation.
    Elsewhere(u32),
    /// Do nothing: the message was already shown, or is not relevant.
    Nothing,
}

impl Rooms {
    pub fn new(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            rooms: HashMap::new(),
            listed: Vec::new(),
            current: None,
        }
    }

    /// Returns the open conversation.
    pub fn current(&self) -> Option<&str> {
        self.current.as_deref()
    }

    /// Opens a conversation.
    pub fn enter(&mut self, id: &str, name: &str) {
        let title = format::title(id, name, &self.user);
        let room = self.rooms.entry(id.to_owned()).or_default();
        if room.title.is_empty() || !name.is_empty() {
            room.title = title;
        }
        self.current = Some(id.to_owned());
    }

    /// Removes which messages were shown, because new ones may have their numbers.
    pub fn forget_messages(&mut self) {
        for room in self.rooms.values_mut() {
            *room = Room {
                title: std::mem::take(&mut room.title),
                ..Room::default()
            };
        }
    }

    /// Stores the list of conversations from the server.
    pub fn listed(&mut self, list: &[v1::ConversationSummary]) {
        self.listed.clear();
        for summary in list {
            let id = &summary.conversation_id;
            let room = self.rooms.entry(id.clone()).or_default();
            room.title = format::summary_title(summary, &self.user);
            room.unread = summary.state.as_ref().map_or(0, |state| state.unread);
            self.listed.push(id.clone());
        }
    }

    pub fn get(&self, id: &str) -> Option<&Room> {
        self.rooms.get(id)
    }

    pub fn get_mut(&mut self, id: &str) -> Option<&mut Room> {
        self.rooms.get_mut(id)
    }

    /// Returns the title, or the ID if the title is unknown.
    pub fn title(&self, id: &str) -> String {
        match self.rooms.get(id) {
            Some(room) => room.title.clone(),
            None => format::title(id, "", &self.user),
        }
    }

    /// Finds a conversation by its number in the list, its ID, its title or its other user.
    pub fn find(&self, wanted: &str) -> Option<String> {
        if let Ok(number) = wanted.parse::<usize>()
            && let Some(id) = number.checked_sub(1).and_then(|i| self.listed.get(i))
        {
            return Some(id.clone());
        }
        if self.rooms.contains_key(wanted) {
            return Some(wanted.to_owned());
        }
        let same = |room: &Room| room.title.eq_ignore_ascii_case(wanted);
        let mut found = self.rooms.iter().filter(|(_, room)| same(room));
        let first = found.next().map(|(id, _)| id.clone());
        // If two conversations have this title, return none.
        first.filter(|_| found.next().is_none()).or_else(|| {
            let direct = String::from(ConversationId::direct(&self.user, wanted));
            self.rooms.contains_key(&direct).then_some(direct)
        })
    }

    /// Processes a message from the inbox.
    pub fn arrived(&mut self, message: &v1::Message, unread: u32) -> Arrival {
        let id = &message.conversation_id;
        let is_current = self.current.as_ref() == Some(id);
        let user = &self.user;
        let room = self.rooms.entry(id.clone()).or_insert_with(|| Room {
            title: format::title(id, "", user),
            ..Room::default()
        });
        if let Some(name) = new_name(message) {
            room.title = format::title(id, name, user);
        }
        if is_current {
            if message.seq <= room.shown_seq {
                return Arrival::Nothing;
            }
            room.shown(message.seq);
            return Arrival::Show;
        }
        if message.sender_id == self.user || message.content().is_none() {
            return Arrival::Nothing;
        }
        // Entries from `Sync` have no unread count.
        room.unread = if unread > 0 { unread } else { room.unread + 1 };
        Arrival::Elsewhere(room.unread)
    }

    /// Applies new settings of a conversation, which may come from another device.
    pub fn kept(&mut self, state: &v1::ConversationState) {
        if let Some(room) = self.rooms.get_mut(&state.conversation_id) {
            room.unread = state.unread;
        }
    }

    /// Records that a message of the open conversation was shown.
    pub fn shown(&mut self, id: &str, seq: u64) {
        if let Some(room) = self.rooms.get_mut(id) {
            room.shown(seq);
        }
    }

    /// Marks everything that was shown of a conversation as read.
    pub fn read(&mut self, id: &str) {
        if let Some(room) = self.rooms.get_mut(id) {
            room.unread = 0;
        }
    }
}

/// Returns the new name of a group, if the message changes it.
fn new_name(message: &v1::Message) -> Option<&str> {
    match message.system()?.change.as_ref()? {
        v1::system_message::Change::Updated(changed) => changed.update.as_ref()?.name.as_deref(),
        _ => None,
    }
}

impl Room {
    /// Stores a message that was just shown. Returns its newer form if that arrived before it.
    pub fn keep(&mut self, message: &v1::Message) -> Option<v1::Message> {
        let newer = self
            .copies
            .get(&message.seq)
            .filter(|it| it.revision() > message.revision());
        if let Some(newer) = newer {
            return looks_different(newer, message).then(|| newer.clone());
        }
        self.store(message.clone());
        None
    }

    /// Stores a changed message. Returns it if it was shown before, and looks different now.
    pub fn change(&mut self, message: v1::Message) -> Option<v1::Message> {
        let known = self.copies.get(&message.seq);
        let is_early = message.seq > self.shown_seq;
        if known.map_or(!is_early, |it| it.revision() > message.revision()) {
            return None;
        }
        let is_news = !is_early && known.is_some_and(|it| looks_different(it, &message));
        self.store(message.clone());
        is_news.then_some(message)
    }

    /// Whether one of the stored messages after `after` and through `through` is from this user.
    pub fn has_message_of(&self, user: &str, after: u64, through: u64) -> bool {
        let copies = self.copies.range(..=through).rev();
        let mut copies = copies.take_while(|(seq, _)| **seq > after);
        copies.any(|(_, it)| it.sender_id == user && it.content().is_some())
    }

    fn store(&mut self, message: v1::Message) {
        self.copies.insert(message.seq, message);
        if self.copies.len() > COPIES_MAX {
            self.copies.pop_first();
        }
    }

    fn shown(&mut self, seq: u64) {
        self.shown_seq = self.shown_seq.max(seq);
        if self.first_seq == 0 || seq < self.first_seq {
            self.first_seq = seq;
        }
    }
}

fn looks_different(shown: &v1::Message, other: &v1::Message) -> bool {
    format::is_shown(shown)
        && format::is_shown(other)
        && format::content(shown) != format::content(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(conversation: &str, sender: &str, seq: u64) -> v1::Message {
        v1::Message {
            conversation_id: conversation.into(),
            sender_id: sender.into(),
            seq,
            body: Some(v1::message::Body::Content(v1::Content::plain("hi"))),
            ..Default::default()
        }
    }

    #[test]
    fn messages_are_shown_once_in_their_conversation() {
        let mut rooms = Rooms::new("alice");
        rooms.enter("direct:alice,bob", "");
        rooms.shown("direct:alice,bob", 4);
        let bob = |seq| message("direct:alice,bob", "bob", seq);
        assert_eq!(rooms.arrived(&bob(4), 1), Arrival::Nothing);
        assert_eq!(rooms.arrived(&bob(5), 1), Arrival::Show);
        assert_eq!(rooms.arrived(&bob(5), 1), Arrival::Nothing);
        assert_eq!(
            rooms.arrived(&message("team", "bob", 1), 7),
            Arrival::Elsewhere(7)
        );
        assert_eq!(
            rooms.arrived(&message("team", "bob", 2), 0),
            Arrival::Elsewhere(8)
        );
        assert_eq!(
            rooms.arrived(&message("team", "alice", 3), 0),
            Arrival::Nothing
        );
        assert_eq!(rooms.get("direct:alice,bob").map(|r| r.first_seq), Some(4));
    }

    #[test]
    fn change_is_reported_once_for_any_order_of_arrival() {
        let copy = |revision, text: &str, pinned| v1::Message {
            body: Some(v1::message::Body::Content(v1::Content::plain(text))),
            annotations: Some(Box::new(v1::Annotations {
                revision,
                pinned,
                reactions: Vec::new(),
            })),
            ..message("team", "bob", 1)
        };
        let mut room = Room::default();
        assert_eq!(room.change(copy(1, "hi", true)), None);
        room.shown(1);
        assert_eq!(room.keep(&copy(0, "hi", false)), Some(copy(1, "hi", true)));
        let edited = copy(2, "hello", true);
        assert_eq!(room.change(edited.clone()), Some(edited.clone()));
        assert_eq!(room.change(copy(1, "hi", true)), None);
        assert_eq!(room.change(edited), None);
    }

    #[test]
    fn conversations_are_found_by_number_id_or_title() {
        let mut rooms = Rooms::new("alice");
        let summary = |id: &str, name: &str| v1::ConversationSummary {
            conversation_id: id.into(),
            name: name.into(),
            ..Default::default()
        };
        rooms.listed(&[
            summary("g1", "Team"),
            summary("direct:alice,bob", "Bob B."),
            summary("g2", "Twin"),
            summary("g3", "twin"),
        ]);
        assert_eq!(rooms.find("2").as_deref(), Some("direct:alice,bob"));
        assert_eq!(rooms.find("team").as_deref(), Some("g1"));
        assert_eq!(rooms.find("bob").as_deref(), Some("direct:alice,bob"));
        assert_eq!(rooms.find("g3").as_deref(), Some("g3"));
        assert_eq!(rooms.find("twin"), None);
        assert_eq!(rooms.find("9"), None);
    }
}
