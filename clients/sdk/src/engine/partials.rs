//! The messages that their senders are still writing (`docs/chat/partial-messages.md`).
//!
//! A sender, such as a bot, streams the text in pieces, and then sends the finished message. Each
//! timeline keeps its partial messages in memory, and compares them with the items that it is about to
//! show. So a message replaces its partial item in one update, however it has reached the store.
//!
//! An item is one line of a timeline. The finished message takes over the id of its partial item,
//! so that the app updates that line in place. A partial message is interrupted when its pieces
//! stop. It stays on the screen until its sender writes another message.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_proto::v1;
use carillon_proto::v1::ephemeral_event::Kind;
use carillon_proto::v1::message::Body;

use super::io::Effect;
use super::time::Clock;
use super::window::Window;
use super::{Engine, ViewId, render};
use crate::error::Result;
use crate::model::{Delivery, PartialProgress, PartialState, TimelineItem, User};

/// Time without a piece after which an item is interrupted.
const INTERRUPTION_MS: u64 = 30_000;
/// Minimum time between two repetitions of a stop.
const STOP_INTERVAL_MS: u64 = 1_000;
/// Maximum number of partial items. Further messages show when they are finished.
const PARTIALS_MAX: usize = 20;
/// Maximum number of finished messages that keep the id of their partial item.
/// Beyond it, the oldest gets its ordinary id, and an app that still shows it redraws the line.
const FINISHED_MAX: usize = 1_000;

#[derive(Default)]
struct Partial {
    item_id: String,
    sender: String,
    client_message_id: String,
    /// In UTF-16 code units, which offsets count.
    text: Vec<u16>,
    /// What the sender is doing, from its last piece.
    status: String,
    markdown: bool,
    state: PartialState,
    /// The cluster's time of the first piece.
    began_at_ms: i64,
    /// The conversation's last entry at the time of the last piece.
    after_seq: u64,
    /// The uptimes of the interruption, and of the next repetition of a stop.
    interrupted_at_ms: u64,
    stop_due_ms: u64,
    /// Whether the app has seen the partial item, and so knows its id.
    was_shown: bool,
}

impl Partial {
    /// Writes a piece at its offset. Ignores one after a gap. A repeated piece keeps the later text.
    fn apply(&mut self, piece: &v1::PartialMessage, last_seq: u64, clock: &Clock) {
        let offset = piece.offset as usize;
        let Some(known) = self.text.get(offset..) else {
            return;
        };
        let units = Vec::from_iter(piece.text.encode_utf16());

        // A piece that differs from the known text replaces all text from its offset on.
        if !known.starts_with(&units) {
            self.text.truncate(offset);
            self.text.extend(units);
        }
        self.status.clone_from(&piece.status);
        self.markdown = piece.markdown;
        self.after_seq = last_seq;
        self.interrupted_at_ms = clock.after(INTERRUPTION_MS);
        if self.state == PartialState::Interrupted {
            self.state = PartialState::Streaming;
        }
    }

    /// Returns the event that asks the sender to stop, if it is due. It is repeated, because a node or a
    /// new leader may have lost the last one.
    /// No timer repeats it: each further piece does, since it shows that the sender still writes.
    fn due_stop(&mut self, conversation: &str, clock: &Clock) -> Option<Effect> {
        if self.state != PartialState::Stopping || clock.now.uptime_ms < self.stop_due_ms {
            return None;
        }
        self.stop_due_ms = clock.after(STOP_INTERVAL_MS);
        Some(Effect::Ephemeral {
            conversation: conversation.to_owned(),
            kind: Kind::StopClientMessageId(self.client_message_id.clone()),
        })
    }

    /// Whether it is interrupted, and its sender has written again or may have done so before the
    /// window's start.
    fn is_outdated(&self, items: &[Arc<TimelineItem>], has_older: bool) -> bool {
        // An unsent item has no seq, and `None` is less than any seq. So it is never later.
        let is_later = |item: &Arc<TimelineItem>| item.seq > Some(self.after_seq);
        let mut of_sender = items.iter().filter(|item| item.sender.id == self.sender);
        self.state == PartialState::Interrupted
            && (of_sender.any(is_later) || (has_older && items.first().is_some_and(is_later)))
    }

    fn message(&self, conversation: &str) -> v1::Message {
        v1::Message {
            conversation_id: conversation.to_owned(),
            sender_id: self.sender.clone(),
            client_message_id: self.client_message_id.clone(),
            sent_at_ms: self.began_at_ms,
            body: Some(Body::Content(v1::Content {
                text: String::from_utf16_lossy(&self.text),
                markdown: self.markdown,
                ..Default::default()
            })),
            ..Default::default()
        }
    }
}

#[derive(Default)]
pub(super) struct Partials {
    /// In the order of their first pieces.
    unfinished: Vec<Partial>,
    /// The item ids of the messages that have replaced a partial item, by `seq`.
    finished: BTreeMap<u64, String>,
}

impl Partials {
    /// Returns the message of a piece. A piece at offset 0 may begin one.
    fn find_or_begin(
        &mut self,
        sender: &str,
        piece: &v1::PartialMessage,
        clock: &Clock,
    ) -> Option<&mut Partial> {
        // No user id and no other item id contains the separator.
        let item_id = format!("{sender}/{}", piece.client_message_id);
        let all = &mut self.unfinished;
        if let Some(index) = all.iter().position(|one| one.item_id == item_id) {
            return all.get_mut(index);
        }
        // The start of the text was missed, or this is a late piece of a finished message.
        if piece.offset > 0 || self.finished.values().any(|id| *id == item_id) {
            return None;
        }
        // Only an interrupted item gives way. Without one, the new message gets no partial item.
        if all.len() == PARTIALS_MAX {
            let index = all
                .iter()
                .position(|one| one.state == PartialState::Interrupted)?;
            all.remove(index);
        }
        all.push(Partial {
            item_id,
            sender: sender.to_owned(),
            client_message_id: piece.client_message_id.clone(),
            began_at_ms: clock.cluster_ms(),
            ..Partial::default()
        });
        all.last_mut()
    }

    /// Returns the id of the partial item that a message has replaced.
    pub(super) fn replaced_id(&self, seq: u64) -> Option<&String> {
        self.finished.get(&seq)
    }

    /// Interrupts the items without recent pieces. Returns whether there were any.
    pub(super) fn interrupt(&mut self, clock: &Clock) -> bool {
        let mut has_changed = false;
        for partial in &mut self.unfinished {
            if partial.state != PartialState::Interrupted
                && clock.has_reached(partial.interrupted_at_ms)
            {
                partial.state = PartialState::Interrupted;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Ends the partial items whose messages are among `items`, and gives these their ids.
    fn finish(&mut self, items: &mut [Arc<TimelineItem>], has_older: bool) {
        self.unfinished.retain(|partial| {
            let mut of_sender = items.iter().filter(|item| item.sender.id == partial.sender);
            let found =
                of_sender.rfind(|item| item.message.client_message_id == partial.client_message_id);
            let Some(seq) = found.and_then(|item| item.seq) else {
                return !partial.is_outdated(items, has_older);
            };
            // A late piece must not change the id of a message that is on the screen.
            if partial.was_shown {
                self.finished.insert(seq, partial.item_id.clone());
            }
            false
        });
        while self.finished.len() > FINISHED_MAX {
            self.finished.pop_first();
        }
        for item in items {
            if let Some(id) = item.seq.and_then(|seq| self.replaced_id(seq))
                && *id != item.id
            {
                Arc::make_mut(item).id.clone_from(id);
            }
        }
    }
}

impl Engine {
    pub(super) fn apply_piece(&mut self, id: &str, sender: &str, piece: &v1::PartialMessage) {
        let Some(open) = self.conversations.get_mut(id) else {
            return;
        };
        for view in open.views.values_mut() {
            if let Some(partial) = view.partials.find_or_begin(sender, piece, &self.clock) {
                partial.apply(piece, open.last_seq, &self.clock);
                self.effects.extend(partial.due_stop(id, &self.clock));
                open.is_dirty = true;
            }
        }
    }

    pub(crate) fn stop_partial(&mut self, view: ViewId, item_id: &str) -> Result<()> {
        let (id, _) = self.timeline(view)?;
        let open = self.conversations.get_mut(&id);
        let timeline = open.and_then(|open| open.views.get_mut(&view));
        let mut all = timeline
            .into_iter()
            .flat_map(|one| &mut one.partials.unfinished);
        let found = all.find(|one| one.item_id == item_id && one.state == PartialState::Streaming);
        if let Some(partial) = found {
            partial.state = PartialState::Stopping;
            self.effects.extend(partial.due_stop(&id, &self.clock));
        }
        self.touch(&id);
        Ok(())
    }

    /// Adds the partial items to the other items of a window.
    pub(super) fn with_partials(
        &self,
        id: &str,
        (partials, window): (&mut Partials, &Window),
        mut items: Vec<Arc<TimelineItem>>,
        mut user_of: impl FnMut(&str) -> Result<User>,
    ) -> Result<Vec<Arc<TimelineItem>>> {
        partials.finish(&mut items, window.has_older);
        // Partial items come last, so only a window at the newest messages shows them.
        for partial in partials.unfinished.iter_mut().filter(|_| window.follows) {
            partial.was_shown = true;
            let sender = user_of(&partial.sender)?;
            let (item_id, message) = (partial.item_id.clone(), partial.message(id));
            let mut item = render::item(item_id, message, sender, &self.user, Delivery::Sending);
            item.partial = Some(PartialProgress {
                state: partial.state,
                status: partial.status.clone(),
            });
            items.push(Arc::new(item));
        }
        Ok(items)
    }
}
