//! The user's conversations, in the order of the list.
//!
//! Pure. Pinned conversations come first, then the most recently active ones.

use carillon_client::ConversationId;

/// Maximum number of conversations in the list. `/switch` finds others by name or ID.
pub const CONVERSATIONS_MAX: usize = 100;

/// A conversation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conversation {
    pub id: String,
    /// The group's name or the other user's; safe for a terminal.
    pub title: String,
    /// The last message with its sender; safe for a terminal.
    pub preview: String,
    pub unread: u32,
    /// The user has read everything through this number.
    pub read_seq: u64,
    pub is_pinned: bool,
    pub is_muted: bool,
    /// Text that the user has typed but not sent.
    pub draft: String,
}

/// The user's conversations in the order of the list.
#[derive(Debug, Default)]
pub struct Conversations {
    list: Vec<Conversation>,
}

impl Conversations {
    pub fn list(&self) -> &[Conversation] {
        &self.list
    }

    /// Replaces the list with the server's. Drafts are kept, and broadcasts, too: the server lists a
    /// broadcast only after the user has read it.
    pub fn replace(&mut self, mut list: Vec<Conversation>) {
        list.truncate(CONVERSATIONS_MAX);
        for conversation in &mut list {
            if let Some(known) = self.get_mut(&conversation.id) {
                conversation.draft = std::mem::take(&mut known.draft);
            }
        }
        let mut broadcasts = std::mem::replace(&mut self.list, list);
        broadcasts
            .retain(|it| ConversationId::from(&it.id).is_broadcast() && self.get(&it.id).is_none());
        for broadcast in broadcasts.into_iter().rev() {
            self.add(broadcast);
        }
    }

    pub fn get(&self, id: &str) -> Option<&Conversation> {
        self.list.iter().find(|it| it.id == id)
    }

    pub fn get_mut(&mut self, id: &str) -> Option<&mut Conversation> {
        self.list.iter_mut().find(|it| it.id == id)
    }

    pub fn remove(&mut self, id: &str) {
        self.list.retain(|it| it.id != id);
    }

    /// Adds a conversation that was not in the list, as the most recent one.
    pub fn add(&mut self, conversation: Conversation) -> &mut Conversation {
        let index = self.first_after_pinned(conversation.is_pinned);
        self.list.insert(index, conversation);
        self.list.truncate(CONVERSATIONS_MAX);
        &mut self.list[index.min(CONVERSATIONS_MAX - 1)]
    }

    /// Moves a conversation up after a new message.
    pub fn move_up(&mut self, id: &str) {
        if let Some(index) = self.list.iter().position(|it| it.id == id) {
            let conversation = self.list.remove(index);
            let to = self.first_after_pinned(conversation.is_pinned);
            self.list.insert(to, conversation);
        }
    }

    fn first_after_pinned(&self, is_pinned: bool) -> usize {
        match is_pinned {
            true => 0,
            false => self.list.iter().take_while(|it| it.is_pinned).count(),
        }
    }

    /// Returns the conversation `steps` below this one. The list wraps around at its ends.
    pub fn neighbour(&self, id: Option<&str>, steps: isize) -> Option<&str> {
        let count = isize::try_from(self.list.len()).ok().filter(|it| *it > 0)?;
        let present = id.and_then(|id| self.list.iter().position(|it| it.id == id));
        let index = match present.and_then(|it| isize::try_from(it).ok()) {
            Some(index) => (index + steps).rem_euclid(count),
            None => 0,
        };
        let index = usize::try_from(index).ok()?;
        self.list.get(index).map(|it| it.id.as_str())
    }

    /// Finds a conversation by its number in the list, its ID or its title.
    pub fn find(&self, words: &str) -> Option<&str> {
        if let Ok(number) = words.parse::<usize>()
            && let Some(found) = number.checked_sub(1).and_then(|it| self.list.get(it))
        {
            return Some(&found.id);
        }
        if let Some(found) = self.get(words) {
            return Some(&found.id);
        }
        let is_same = |it: &&Conversation| it.title.eq_ignore_ascii_case(words);
        let mut found = self.list.iter().filter(is_same);
        let first = found.next();
        // If two conversations have this title, return none.
        first
            .filter(|_| found.next().is_none())
            .map(|it| it.id.as_str())
    }

    /// Returns the number of unread messages, except in this conversation and in muted ones.
    pub fn unread_except(&self, id: Option<&str>) -> u32 {
        let others = self.list.iter();
        let others = others.filter(|it| !it.is_muted && Some(it.id.as_str()) != id);
        others.map(|it| it.unread).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conversation(id: &str, title: &str) -> Conversation {
        Conversation {
            id: id.into(),
            title: title.into(),
            ..Default::default()
        }
    }

    fn ids(conversations: &Conversations) -> Vec<&str> {
        conversations
            .list()
            .iter()
            .map(|it| it.id.as_str())
            .collect()
    }

    #[test]
    fn pinned_conversations_stay_first() {
        let mut all = Conversations::default();
        let pinned = Conversation {
            is_pinned: true,
            ..conversation("p", "Pinned")
        };
        all.replace(vec![pinned, conversation("a", "A"), conversation("b", "B")]);
        all.move_up("b");
        assert_eq!(ids(&all), ["p", "b", "a"]);
        all.add(conversation("c", "C"));
        assert_eq!(ids(&all), ["p", "c", "b", "a"]);
        assert_eq!(all.neighbour(Some("a"), 1), Some("p"));
        assert_eq!(all.neighbour(Some("p"), -1), Some("a"));
        assert_eq!(all.neighbour(None, 1), Some("p"));
    }

    #[test]
    fn conversations_are_found_by_number_id_and_title() {
        let mut all = Conversations::default();
        all.replace(vec![
            conversation("g1", "Team"),
            conversation("direct:alice,bob", "bob"),
            conversation("g2", "Twin"),
            conversation("g3", "twin"),
        ]);
        assert_eq!(all.find("2"), Some("direct:alice,bob"));
        assert_eq!(all.find("team"), Some("g1"));
        assert_eq!(all.find("g3"), Some("g3"));
        assert_eq!(all.find("twin"), None);
        assert_eq!(all.find("9"), None);
    }

    #[test]
    fn unread_broadcasts_survive_a_new_list() {
        let mut all = Conversations::default();
        all.add(conversation("gone", "Gone"));
        all.add(conversation("broadcast:everyone", "broadcast:everyone"));
        all.replace(vec![conversation("b", "B")]);
        assert_eq!(ids(&all), ["broadcast:everyone", "b"]);
    }

    #[test]
    fn drafts_survive_a_new_list() {
        let mut all = Conversations::default();
        all.add(conversation("a", "A")).draft = "half a sent".into();
        all.replace(vec![conversation("b", "B"), conversation("a", "A")]);
        assert_eq!(
            all.get("a").map(|it| it.draft.as_str()),
            Some("half a sent")
        );
    }
}
