//! The open conversations and their timelines.
//!
//! A timeline is one view of the app on a conversation. It shows a window of the stored messages, and
//! the user's unsent ones. A change only marks its conversation as dirty; a refresh then builds the
//! items and publishes them.
//!
//! An item is one line of a timeline. Its id must stay the same when its message is sent. So a
//! message of this device keeps the id from the outbox, the queue of unsent writes. Other messages
//! are named `#seq`. A window that `follows` is at the newest messages, and only such a window
//! shows unsent ones. A partial item is a message that a bot is still writing.
//!
//! The *uptime* is the time since the chat was opened, in milliseconds. A *revision* numbers the
//! changes of a conversation's messages, such as edits and reactions. A *row* is a conversation in
//! the user's list.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use carillon_proto::v1;
use tokio::sync::{broadcast, oneshot};

use super::outbox::Pending;
use super::partials::Partials;
use super::render::{self, Expiry};
use super::time::Retry;
use super::window::{History, Page, Scroll, Window, check_seq};
use super::{Engine, PAGE_SIZE, Purpose, ViewId, change, ids};
use crate::error::{Error, Result};
use crate::model::{ChatEvent, Delivery, Status, TimelineItem, TimelineState, User};
use crate::store::{Action, Order, Outgoing, Span};
use crate::updates::{Publisher, Reader};

/// The items of the last refresh that depend only on their stored message and its sender, by `seq`.
type Rendered = BTreeMap<u64, Arc<TimelineItem>>;

pub(super) struct TimelineView {
    publisher: Publisher<TimelineItem, TimelineState>,
    pub(super) window: Window,
    rendered: Rendered,
    /// The page that the window waits for.
    pub(super) needed: Option<Page>,
    /// The calls that wait until the window has moved.
    pub(super) waiting: Vec<oneshot::Sender<Result<()>>>,
    /// Set once the app has asked for custom events.
    pub(super) events: Option<broadcast::Sender<ChatEvent>>,
    pub(super) partials: Partials,
}

/// A conversation with at least one timeline.
#[derive(Default)]
pub(super) struct OpenConversation {
    pub(super) views: BTreeMap<ViewId, TimelineView>,
    /// The last entry and the last revision that are known to exist.
    pub(super) last_seq: u64,
    pub(super) revision_head: u64,
    /// The last live message that was stored.
    /// A live message is an early copy of one that also arrives through the user's inbox.
    pub(super) live_seq: u64,
    /// Whether the stored messages were compared with the cluster's on this connection.
    pub(super) is_checked: bool,
    /// Whether the windows had all their messages once.
    was_current: bool,
    /// Whether the cluster rejects reads, for example because the user is no member.
    pub(super) is_blocked: bool,
    pub(super) retry: Retry,
    pub(super) is_room: bool,
    /// The root of a thread, from the last watch or a later change.
    pub(super) root: Option<Box<v1::Message>>,
    /// The users who type, each with the uptime at which that ends.
    pub(super) typing: BTreeMap<String, u64>,
    /// The uptime from which the user's next key sends an event.
    pub(super) typing_due_ms: Option<u64>,
    /// The version of the last draft that the cluster has taken from this device; 0: none.
    pub(super) own_draft_ms: i64,
    pub(super) receipts: BTreeMap<String, v1::Receipt>,
    /// Whether the engine has decided on this connection about reading the receipts.
    pub(super) has_receipts: bool,
    error: Option<Error>,
    /// When the first shown message expires, since the Unix epoch.
    expires_at_ms: Option<i64>,
    pub(super) is_dirty: bool,
    /// Whether `needed` of the views is older than the last page.
    pub(super) needs_settling: bool,
}

impl OpenConversation {
    /// Resets the state of the last connection.
    pub(super) fn check_again(&mut self) {
        (self.is_checked, self.has_receipts, self.is_blocked) = (false, false, false);
        self.retry = Retry::default();
        self.is_dirty = true;
    }

    /// Drops all that came from the cluster, after its data was rewound. The views stay open.
    pub(super) fn start_over(&mut self) {
        let views = std::mem::take(&mut self.views);
        *self = Self {
            views,
            ..Self::default()
        };
        for view in self.views.values_mut() {
            view.window.scroll(Scroll::Newest);
            view.partials = Partials::default();
        }
    }

    /// Returns the position from which pruning must keep the messages.
    pub(super) fn oldest_needed_seq(&self) -> Option<u64> {
        let views = self.views.values();
        // A page that has just arrived may be anywhere.
        let is_moving = self.needs_settling || views.clone().any(|view| view.needed.is_some());
        let ranges = views.filter_map(|view| view.window.range);
        is_moving
            .then_some(0)
            .or(ranges.map(|range| range.from.min(range.to)).min())
    }
}

impl Engine {
    pub(crate) fn open_timeline(
        &mut self,
        view: ViewId,
        id: String,
        around: Option<u64>,
    ) -> Result<Reader<TimelineItem, TimelineState>> {
        let row = self.store.row(&id)?;
        // A newer cluster may list a kind of conversation that this SDK does not know.
        if row.is_none() {
            ids::check_conversation(&id)?;
        }
        around.map_or(Ok(()), check_seq)?;
        let row = row.filter(|row| !row.state.hidden);
        let stored_seq = self.store.newest_span(&id)?.map_or(0, |span| span.to);
        self.people.timeline_opened(self.clock.now.unix_ms);
        let open = self.conversations.entry(id).or_default();
        open.last_seq = open
            .last_seq
            .max(stored_seq)
            .max(row.map_or(0, |row| row.state.last_seq));
        open.is_dirty = true;

        let (publisher, reader) = Publisher::new();
        let window = Window::new(self.limits.window_items_max as usize, around);
        let (needed, waiting) = (None, Vec::new());
        open.views.insert(
            view,
            TimelineView {
                publisher,
                window,
                rendered: Rendered::new(),
                needed,
                waiting,
                events: None,
                partials: Partials::default(),
            },
        );
        Ok(reader)
    }

    pub(super) fn close_timeline(&mut self, view: ViewId) {
        let Ok((id, _)) = self.timeline(view) else {
            return;
        };
        self.conversations.retain(|_, open| {
            open.views.remove(&view);
            !open.views.is_empty()
        });
        if !self.conversations.contains_key(&id) {
            self.cancel(|purpose| matches!(purpose, Purpose::Page(other, _) if *other == id));
        }
    }

    pub(super) fn timeline(&mut self, view: ViewId) -> Result<(String, &mut TimelineView)> {
        let mut all = self.conversations.iter_mut();
        let found = all.find_map(|(id, open)| Some((open.views.get_mut(&view)?, id)));
        let (timeline, id) = found.ok_or_else(|| Error::closed("timeline"))?;
        Ok((id.clone(), timeline))
    }

    /// Moves a window. The result comes when it has moved, or cannot move now.
    pub(crate) fn scroll(
        &mut self,
        view: ViewId,
        scroll: Scroll,
    ) -> Result<oneshot::Receiver<Result<()>>> {
        if let Scroll::Around(seq) = scroll {
            check_seq(seq)?;
        }
        let (id, timeline) = self.timeline(view)?;
        let (moved, result) = oneshot::channel();
        timeline.window.scroll(scroll);
        timeline.waiting.retain(|waiting| !waiting.is_closed());
        timeline.waiting.push(moved);
        self.touch(&id);
        Ok(result)
    }

    /// Marks a conversation for the next refresh, if it is open.
    pub(super) fn touch(&mut self, id: &str) {
        if let Some(open) = self.conversations.get_mut(id) {
            open.is_dirty = true;
        }
    }

    /// Stores a message, and makes the timelines read it again.
    pub(super) fn save_message(
        &mut self,
        message: &v1::Message,
        item_id: Option<&str>,
    ) -> Result<()> {
        if let Some(open) = self.conversations.get_mut(&message.conversation_id) {
            for view in open.views.values_mut() {
                view.rendered.remove(&message.seq);
            }
        }
        self.store.save_message(message, item_id)
    }

    /// Makes the next refresh of each timeline read the matching items again.
    pub(super) fn invalidate_items(&mut self, matches: impl Fn(&TimelineItem) -> bool) {
        for open in self.conversations.values_mut() {
            for view in open.views.values_mut() {
                view.rendered.retain(|_, item| !matches(item));
            }
        }
    }

    /// Makes the timelines and the feeds read the store again.
    pub(super) fn touch_timelines(&mut self) {
        (self.feeds.values_mut()).for_each(|feed| feed.is_dirty = true);
        self.conversations
            .values_mut()
            .for_each(|open| open.is_dirty = true);
    }

    /// Sets the error that the timelines of a conversation show.
    pub(super) fn show_error(&mut self, id: &str, error: Option<Error>) {
        if let Some(open) = self.conversations.get_mut(id) {
            (open.error, open.is_dirty) = (error, true);
        }
    }

    /// Records that a conversation has an entry.
    pub(super) fn entry_exists(&mut self, id: &str, seq: u64) {
        let Some(open) = self
            .conversations
            .get_mut(id)
            .filter(|open| seq > open.last_seq)
        else {
            return;
        };
        (open.last_seq, open.is_dirty) = (seq, true);
        // The user may be a member now.
        if open.is_blocked {
            open.check_again();
            open.error = None;
        }
        self.people.conversation_exists(id);
    }

    /// Marks the conversations in which a typing indicator, a message or a partial item has timed out.
    pub(super) fn expire_timelines(&mut self) {
        for open in self.conversations.values_mut() {
            let typing = open.typing.len();
            open.typing
                .retain(|_, until_ms| !self.clock.has_reached(*until_ms));
            let has_expired = open
                .expires_at_ms
                .is_some_and(|at| self.clock.has_reached_unix(at));
            open.is_dirty |= has_expired || open.typing.len() < typing;
            for view in open.views.values_mut() {
                open.is_dirty |= view.partials.interrupt(&self.clock);
            }
        }
    }

    pub(super) fn refresh_timelines(&mut self) -> Result<()> {
        // The conversations leave `self` for the loop, whose method borrows the whole engine.
        let mut all = std::mem::take(&mut self.conversations);
        let mut users = HashMap::new();
        let mut dirty = all.iter_mut().filter(|(_, open)| open.is_dirty);
        let result =
            dirty.try_for_each(|(id, open)| self.refresh_conversation(id, open, &mut users));
        self.conversations = all;
        self.want_outdated_profiles(users);
        result
    }

    pub(super) fn want_outdated_profiles(&mut self, users: Users) {
        let outdated = users
            .into_iter()
            .filter(|(_, (_, is_outdated))| *is_outdated);
        self.people.want_profiles(outdated.map(|(id, _)| id));
    }

    /// Moves the windows of a conversation, and publishes their items and their state.
    fn refresh_conversation(
        &self,
        id: &str,
        open: &mut OpenConversation,
        users: &mut Users,
    ) -> Result<()> {
        // A window that has been current reads a gap of up to its own size, so that the user keeps
        // the place. A newly opened one jumps to the newest page if more than a page is missing.
        let gap_max = if open.was_current {
            self.limits.window_items_max.into()
        } else {
            PAGE_SIZE as u64
        };
        let history = History {
            store: &self.store,
            id,
            first_seq: self.store.timeline(id)?.first_seq,
            last_seq: open.last_seq,
            gap_max,
        };

        let own_state = self.own_state(id)?;
        let mut expiry = Expiry::new(&self.clock);
        let root = self.root_item(id, open, &mut expiry, users)?;
        let typing = open.typing.keys().map(|user| self.user_of(user, users));
        let state = TimelineState {
            root,
            typing: typing.collect::<Result<_>>()?,
            draft: own_state.draft.unwrap_or_default().text,
            read_seq: own_state.read_seq,
            receipts: open.receipts.values().cloned().collect(),
            error: open.error.clone(),
            ..TimelineState::default()
        };

        let can_load =
            !open.is_blocked && matches!(self.status, Status::Connecting | Status::Online);
        for view in open.views.values_mut() {
            view.needed = view.window.settle(&history)?;
            let items = self.items(id, view, &mut expiry, users)?;
            let user_of = |user: &str| self.user_of(user, users);
            let items =
                self.with_partials(id, (&mut view.partials, &view.window), items, user_of)?;

            let state = TimelineState {
                has_older: view.window.has_older,
                has_newer: !view.window.follows,
                is_loading: can_load && view.needed.is_some(),
                ..state.clone()
            };
            view.publisher.publish(items, state);
            if view.needed.is_none() || open.is_blocked || !self.is_connected() {
                // The caller may have stopped waiting.
                view.waiting
                    .drain(..)
                    .for_each(|waiting| drop(waiting.send(Ok(()))));
            }
        }

        open.was_current |=
            open.is_checked && open.views.values().all(|view| view.needed.is_none());
        open.expires_at_ms = expiry.next_ms();
        (open.is_dirty, open.needs_settling) = (false, false);
        Ok(())
    }

    /// Builds the items of a timeline: the messages of its window, and then the unsent ones.
    fn items(
        &self,
        id: &str,
        view: &mut TimelineView,
        expiry: &mut Expiry<'_>,
        users: &mut Users,
    ) -> Result<Vec<Arc<TimelineItem>>> {
        let window = &view.window;
        // The span from 1 to 0 is empty.
        let range = window.range.unwrap_or(Span::new(1, 0));
        let items_max = self.limits.window_items_max as usize;
        let mut seqs = self.store.seqs(id, range, Order::OldestFirst, items_max)?;
        if window.follows {
            // A sent message beyond a gap stays among the unsent ones until the gap is filled.
            let limit = self.limits.outbox_entries_max as usize;
            seqs.extend(self.store.own_seqs_after(id, range.to, limit)?);
        }

        // A message with an unsent change is built again at each refresh.
        let outbox: Vec<_> = self.entries_of(id).collect();
        let targets =
            (outbox.iter()).filter_map(|(_, pending)| change::target(&pending.entry.action));
        let targets: Vec<u64> = targets.collect();
        let is_cacheable = |seq: u64| range.contains(seq) && !targets.contains(&seq);
        view.rendered.retain(|seq, _| is_cacheable(*seq));

        let mut items = Vec::with_capacity(seqs.len());
        let mut item_ids: HashSet<String> = HashSet::new();
        for seq in seqs {
            let replaced_id = view.partials.replaced_id(seq);
            // The cached item serves if its id is still right, it has not expired, and its id is
            // unique here. An id `#seq` is always unique.
            if let Some(item) = view.rendered.get(&seq)
                && replaced_id.is_none_or(|id| *id == item.id)
                && !expiry.has_expired(&item.message)
                && (item.id.starts_with('#') || item_ids.insert(item.id.clone()))
            {
                expiry.note(&item.message);
                items.push(Arc::clone(item));
                continue;
            }

            let Some((item_id, mut message)) = self.store.message_with_item_id(id, seq)? else {
                continue;
            };
            for (_, pending) in &outbox {
                change::apply_to_message(&pending.entry, &self.user, &mut message);
            }
            expiry.apply(&mut message);

            let item_id = replaced_id.cloned().or(item_id);
            // A retry after `RETRY_TOO_OLD` can store a second message with the same id.
            let item_id = item_id.filter(|item_id| item_ids.insert(item_id.clone()));
            let item_id = item_id.unwrap_or_else(|| format!("#{}", message.seq));

            let delivery = if range.contains(message.seq) {
                Delivery::Sent
            } else {
                Delivery::Sending
            };
            let sender = self.user_of(&message.sender_id, users)?;
            let item = Arc::new(render::item(item_id, message, sender, &self.user, delivery));
            if is_cacheable(seq) {
                view.rendered.insert(seq, Arc::clone(&item));
            }
            items.push(item);
        }

        if window.follows {
            for (position, pending) in outbox {
                if let Action::Send(outgoing) = &pending.entry.action {
                    items.push(Arc::new(
                        self.render_unsent(position, pending, outgoing, users)?,
                    ));
                }
            }
        }

        // The items without a position come last. Their ids sort in the order of writing, because
        // they contain the outbox position with a fixed width.
        let sent = items.partition_point(|item| item.seq.is_some());
        items[sent..].sort_by(|one, other| one.id.cmp(&other.id));
        Ok(items)
    }

    /// Builds the item of a message in the outbox.
    fn render_unsent(
        &self,
        position: u64,
        pending: &Pending,
        outgoing: &Outgoing,
        users: &mut Users,
    ) -> Result<TimelineItem> {
        // The `seq` is 0 until the cluster has stored the message.
        let message = self.message_of(outgoing, 0, pending.entry.written_at_ms);
        let (item_id, sender) = (
            message.client_message_id.clone(),
            self.user_of(&self.user, users)?,
        );
        let delivery = self.delivery_of(position, pending, outgoing);
        let mut item = render::item(item_id, message, sender, &self.user, delivery);
        let paths = (outgoing.files.iter()).map(|name| self.outbox_directory.join(name));
        item.local_paths = paths.collect();
        Ok(item)
    }

    /// Returns a user. One refresh reads each user from the store only once.
    pub(super) fn user_of(&self, id: &str, users: &mut Users) -> Result<User> {
        if !users.contains_key(id) {
            users.insert(id.to_owned(), self.stored_user(id)?);
        }
        Ok(users[id].0.clone())
    }

    /// Returns the newest message of a window, if the window has one.
    pub(super) fn newest_item_seq(view: &TimelineView) -> Option<u64> {
        view.publisher
            .current()
            .values
            .iter()
            .rev()
            .find_map(|item| item.seq)
    }
}

/// The users that one refresh has read, each with whether the profile must be fetched.
pub(super) type Users = HashMap<String, (User, bool)>;
