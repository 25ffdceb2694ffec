//! Handles the events and replies of the cluster.

use super::{Connection, LoadState, Model, TYPING_SHOWN_MS};
use crate::commands::chat::revisions::Revisions;
use crate::commands::chat::screen::conversations::Conversation;
use crate::commands::chat::screen::event::{
    Changes, Effect, OpenedConversation, Page, Reply, SessionEvent,
};
use crate::commands::chat::screen::message::{Entry, Kind};
use crate::commands::chat::screen::overlay::Overlay;
use crate::commands::chat::screen::text::safe;
use carillon_client::ConversationId;

impl Model {
    pub(super) fn session_event(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Entry {
                conversation,
                entry,
                unread,
                new_name,
            } => self.entry(&conversation, entry, unread, new_name),
            SessionEvent::Updated {
                conversation,
                changes,
            } => self.updated(&conversation, changes),
            SessionEvent::ConversationState {
                conversation,
                unread,
                read_seq,
                is_pinned,
                is_muted,
                is_listed,
            } => {
                if !is_listed {
                    self.conversations.remove(&conversation);
                } else if let Some(known) = self.conversations.get_mut(&conversation) {
                    known.unread = unread;
                    known.read_seq = read_seq;
                    known.is_muted = is_muted;
                    if known.is_pinned != is_pinned {
                        known.is_pinned = is_pinned;
                        self.list_conversations();
                    }
                }
            }
            SessionEvent::Typing {
                conversation,
                user,
                has_stopped,
            } => self.typing(&conversation, &user, has_stopped),
            SessionEvent::Read {
                conversation,
                user,
                seq,
            } => {
                if let Some(open) = self.open.as_mut().filter(|open| open.id == conversation)
                    && open.peer.as_ref() == Some(&user)
                {
                    open.timeline.peer_has_read(seq);
                }
            }
            SessionEvent::Presence { user, is_online } => {
                if let Some(open) = &mut self.open
                    && open.peer.as_ref() == Some(&user)
                {
                    open.is_peer_online = Some(is_online);
                }
            }
            SessionEvent::Connected { endpoint } => self.connected(endpoint),
            SessionEvent::Disconnected => self.connection = Connection::Reconnecting,
            SessionEvent::Missed {
                conversation,
                through_seq,
            } => self.missed(conversation.as_deref(), through_seq),
            SessionEvent::HistoryChanged => self.history_changed(),
            SessionEvent::Skipped {
                conversation,
                message_count,
            } => {
                if self
                    .open
                    .as_ref()
                    .is_some_and(|open| open.id == conversation)
                {
                    self.say(format!("{message_count} messages were skipped."));
                }
            }
            SessionEvent::RoomLeft { reason } => {
                self.complain(format!("You have left this room: {reason}"));
            }
        }
    }

    fn ended(&mut self, reason: &str) {
        let reason = safe(reason.trim_end_matches('.'));
        self.complain(format!(
            "This session has ended: {reason}. Press Ctrl-C to leave."
        ));
        self.connection = Connection::Ended { reason };
    }

    fn connected(&mut self, endpoint: String) {
        self.connection = Connection::Connected { endpoint };
        let Some(open) = &mut self.open else {
            return;
        };
        let has_failed = open.newest == LoadState::Failed;
        for loading in [&mut open.newest, &mut open.older, &mut open.changes] {
            if *loading == LoadState::Failed {
                *loading = LoadState::Idle;
            }
        }
        if has_failed {
            self.load_newest(super::PAGE_MESSAGES);
        }
    }

    /// Applies the changes of a frame.
    fn updated(&mut self, id: &str, changes: Changes) {
        let Some(open) = self.open.as_mut().filter(|open| open.id == id) else {
            return;
        };
        // A frame without messages begins a subscription. Earlier receipts were not pushed.
        if changes.after_revision == changes.revision
            && let Some(peer) = open.peer.clone()
        {
            let conversation = id.to_owned();
            self.effects
                .push(Effect::LoadReceipt { conversation, peer });
        }
        if open.changes == LoadState::Failed {
            open.changes = LoadState::Idle;
        }
        open.apply(changes);
    }

    /// Handles missing entries, which the server does not send again: reloads the open
    /// conversation.
    fn missed(&mut self, conversation: Option<&str>, through_seq: u64) {
        if conversation.is_none() {
            self.list_conversations();
        }
        if let Some(id) = conversation
            && ConversationId::from(id).is_broadcast()
            && self.conversations.get(id).is_none()
        {
            // The server lists a broadcast only after the user has read it.
            self.conversations.add(Conversation {
                id: id.to_owned(),
                title: safe(id),
                unread: u32::try_from(through_seq).unwrap_or(u32::MAX),
                ..Default::default()
            });
        }
        let Some(open) = &mut self.open else {
            return;
        };
        let is_here = conversation.is_none_or(|id| id == open.id);
        let is_known = through_seq > 0 && through_seq <= open.timeline.newest_seq();
        if is_here && !is_known && open.newest != LoadState::Running {
            open.timeline.clear_stored();
            self.load_newest(super::PAGE_MESSAGES);
        }
    }

    /// Loads the list and the open conversation again. Drafts and unsent messages stay.
    fn history_changed(&mut self) {
        self.list_conversations();
        self.keep_draft();
        if let Some(open) = self.open.take() {
            self.open(&open.id);
        }
        self.say("The cluster was restored or recovered. Recent messages may be lost.");
    }

    fn typing(&mut self, conversation: &str, user: &str, has_stopped: bool) {
        let until = self.now_ms + TYPING_SHOWN_MS;
        if let Some(open) = self.open.as_mut().filter(|open| open.id == conversation) {
            let user = safe(user);
            open.typing.retain(|(it, _)| *it != user);
            if !has_stopped {
                open.typing.push((user, until));
            }
        }
    }

    fn entry(&mut self, id: &str, entry: Entry, unread: u32, new_name: Option<String>) {
        self.list_entry(id, &entry, unread, new_name);
        let Some(open) = self.open.as_mut().filter(|open| open.id == id) else {
            return;
        };
        match entry {
            Entry::New(message) => {
                open.typing.retain(|(user, _)| *user != message.sender);
                // A system message reports each change of the members.
                open.has_old_details |= message.kind == Kind::System && open.peer.is_none();
                open.timeline.insert(message);
                self.load_details();
            }
            Entry::Change { seq, message } => {
                open.timeline.extend_to(seq);
                if let Some(message) = message {
                    open.timeline.replace(message);
                }
            }
            Entry::Hidden { seq } => open.timeline.remove(seq),
            Entry::Unlisted { seq } => {
                open.timeline.extend_to(seq);
                // Users may have joined or left a large group.
                open.has_old_details |= open.peer.is_none();
                self.load_details();
            }
        }
    }

    /// Updates the conversation's row in the list: its name, position, preview and unread count.
    fn list_entry(&mut self, id: &str, entry: &Entry, unread: u32, new_name: Option<String>) {
        let message = match entry {
            Entry::New(message) => message,
            Entry::Change { .. } | Entry::Hidden { .. } => return self.recount(id, unread),
            Entry::Unlisted { .. } => return,
        };
        let new_name = new_name.map(|name| safe(&name));
        if let Some(open) = self.open.as_mut().filter(|open| open.id == id)
            && let Some(name) = &new_name
        {
            open.title.clone_from(name);
            self.input.set_placeholder(format!("Message {name}"));
        }
        let peer = ConversationId::from(id).direct_peer(&self.user).map(safe);
        if message.kind == Kind::System {
            match (self.conversations.get_mut(id), new_name) {
                (Some(conversation), Some(name)) => conversation.title = name,
                (Some(_), None) if peer.is_none() => {}
                // Only some system messages add or move a row. The server decides which.
                _ => self.list_conversations(),
            }
            return;
        }
        if self.conversations.get(id).is_none() {
            // Only the server knows the name of this group or user.
            self.list_conversations();
            self.conversations.add(Conversation {
                id: id.to_owned(),
                title: peer.unwrap_or_else(|| safe(id)),
                // As far as is known here, this message is the first unread one.
                read_seq: message.seq.saturating_sub(1),
                ..Default::default()
            });
        }
        self.conversations.move_up(id);
        let is_unread = message.kind == Kind::User && message.sender != self.user;
        if let Some(conversation) = self.conversations.get_mut(id) {
            conversation.preview = format!("{}: {}", message.sender, message.text);
            if unread > 0 {
                conversation.unread = unread;
            } else if is_unread {
                conversation.unread += 1;
            }
        }
    }

    /// Updates the unread count after a message was changed. It may have been deleted.
    fn recount(&mut self, id: &str, unread: u32) {
        let conversation = self.conversations.get_mut(id);
        let Some(conversation) = conversation.filter(|it| it.unread > 0) else {
            return;
        };
        if unread > 0 {
            conversation.unread = unread;
        } else {
            // 0 can also mean that the server sent no count.
            self.list_conversations();
        }
    }

    pub(super) fn reply(&mut self, reply: Reply) {
        match reply {
            Reply::Created(_) | Reply::Done(_) | Reply::Listing { .. } => {
                self.running_commands = self.running_commands.saturating_sub(1);
            }
            Reply::Conversations(_) => {
                self.is_listing = false;
                if self.has_old_list {
                    self.list_conversations();
                }
            }
            _ => {}
        }
        match reply {
            Reply::Sent {
                client_message_id,
                outcome,
            } => self.sent(&client_message_id, outcome),
            Reply::Opened {
                conversation,
                outcome,
            } => self.opened(&conversation, outcome),
            Reply::Older {
                conversation,
                before_seq,
                outcome,
            } => self.older(&conversation, before_seq, outcome),
            Reply::Changes {
                conversation,
                outcome,
            } => self.changes(&conversation, outcome),
            Reply::Receipt {
                conversation,
                read_seq,
            } => {
                if let Some(open) = self.open.as_mut().filter(|open| open.id == conversation) {
                    open.timeline.peer_has_read(read_seq);
                }
            }
            Reply::Details {
                conversation,
                details,
            } => self.details(&conversation, details),
            Reply::Ended { reason } => self.ended(&reason),
            Reply::Conversations(Ok(list)) => self.listed(list),
            Reply::Created(Ok(conversation)) => {
                let id = conversation.id.clone();
                if self.conversations.get(&id).is_none() {
                    self.conversations.add(conversation);
                }
                self.open(&id);
            }
            Reply::Done(Ok(None)) => {}
            Reply::Done(Ok(Some(text))) => self.say(text),
            Reply::Conversations(Err(reason))
            | Reply::Created(Err(reason))
            | Reply::Done(Err(reason)) => self.complain(reason),
            Reply::Listing { title, lines } => {
                self.overlay = Some(Overlay::Text {
                    title,
                    lines,
                    top: 0,
                });
            }
        }
    }

    fn listed(&mut self, list: Vec<Conversation>) {
        let present = self
            .open
            .as_ref()
            .and_then(|open| self.conversations.get(&open.id));
        let present = present.cloned();
        self.conversations.replace(list);
        // The server's list has no conversations without messages.
        if let Some(present) = present
            && self.conversations.get(&present.id).is_none()
        {
            self.conversations.add(present);
        }
    }

    fn sent(&mut self, client_message_id: &str, outcome: Result<(u64, i64), String>) {
        let index = self
            .outgoing
            .iter()
            .position(|it| it.client_message_id == client_message_id);
        let Some(outgoing) = index.map(|index| self.outgoing.remove(index)) else {
            return;
        };
        let open = self
            .open
            .as_mut()
            .filter(|it| it.id == outgoing.conversation);
        match (open, outcome) {
            (Some(open), Ok((seq, at_ms))) => {
                open.timeline.acknowledge(client_message_id, seq, at_ms);
            }
            (Some(open), Err(reason)) => open.timeline.fail(client_message_id, &reason),
            (None, Ok(_)) => {}
            (None, Err(reason)) => {
                self.complain(format!("“{}” was not sent: {reason}", outgoing.text));
            }
        }
    }

    fn opened(&mut self, id: &str, outcome: Result<OpenedConversation, String>) {
        let view = self.viewport();
        let known = self.conversations.get(id).cloned();
        let Some(open) = self.open.as_mut().filter(|open| open.id == id) else {
            return;
        };
        let opened = match outcome {
            Ok(opened) => opened,
            Err(reason) => {
                open.newest = LoadState::Failed;
                // There may be no such conversation: return to the previous one.
                let previous = open.previous.take().filter(|_| known.is_none());
                if let Some(previous) = previous {
                    self.open(&previous);
                }
                self.complain(reason);
                return;
            }
        };
        open.newest = LoadState::Idle;
        open.details = safe(&opened.details);
        open.timeline.peer_has_read(opened.peer_read_seq);
        if !opened.name.is_empty() {
            open.title = safe(&opened.name);
            self.input
                .set_placeholder(format!("Message {}", open.title));
        }
        open.revisions.loaded(opened.page.revision);
        open.insert_page(opened.page);
        if let Some(known) = &known
            && known.unread > 0
        {
            open.timeline.mark_unread_after(known.read_seq);
            open.timeline.show_first_unread(view);
        }
        let title = open.title.clone();
        match self.conversations.get_mut(id) {
            Some(conversation) => conversation.title = title,
            None => {
                self.conversations.add(Conversation {
                    id: id.to_owned(),
                    title,
                    ..Default::default()
                });
            }
        }
    }

    fn details(&mut self, id: &str, details: Option<String>) {
        if let Some(open) = self.open.as_mut().filter(|open| open.id == id) {
            open.details_loading = LoadState::Idle;
            if let Some(details) = details {
                open.details = safe(&details);
            }
        }
        self.load_details();
    }

    fn older(&mut self, id: &str, before_seq: u64, outcome: Result<Page, String>) {
        let Some(open) = self.open.as_mut().filter(|open| open.id == id) else {
            return;
        };
        // The conversation was reloaded after this request, so the page would leave a gap.
        if before_seq != open.timeline.oldest_seq() {
            open.older = LoadState::Idle;
            return;
        }
        match outcome {
            Ok(page) => {
                open.older = LoadState::Idle;
                open.insert_page(page);
            }
            Err(reason) => {
                open.older = LoadState::Failed;
                self.complain(reason);
            }
        }
    }

    fn changes(&mut self, id: &str, outcome: Result<Option<Changes>, String>) {
        let Some(open) = self.open.as_mut().filter(|open| open.id == id) else {
            return;
        };
        open.changes = LoadState::Idle;
        match outcome {
            Ok(Some(changes)) => open.apply(changes),
            Ok(None) => {
                open.revisions = Revisions::default();
                open.timeline.clear_stored();
                self.load_newest(super::PAGE_MESSAGES);
            }
            // Retried with the next change or connection.
            Err(_) => open.changes = LoadState::Failed,
        }
    }
}

impl super::OpenConversation {
    fn apply(&mut self, changes: Changes) {
        self.revisions
            .apply(changes.after_revision, changes.revision);
        for entry in changes.entries {
            match entry {
                Entry::New(message) => self.timeline.replace(message),
                Entry::Hidden { seq } => self.timeline.remove(seq),
                Entry::Change { .. } | Entry::Unlisted { .. } => {}
            }
        }
    }

    fn insert_page(&mut self, page: Page) {
        if let Some((from, through)) = page.covered {
            self.timeline.extend_to(from);
            self.timeline.extend_to(through);
        }
        for entry in page.entries {
            if let Entry::New(message) = entry {
                self.timeline.insert(message);
            }
        }
        if page.is_complete {
            self.timeline.complete();
        }
    }
}
