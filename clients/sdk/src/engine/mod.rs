//! The state of a chat, and all decisions. The engine has a store, but no network and no clock.
//!
//! It works in turns: [`Engine::begin`], any inputs and commands, [`Engine::finish`]. A turn is one
//! transaction, so an inbox entry and the cursor are stored together. Views change, and effects
//! run, only after the commit. An effect is work for the network, such as a request; its result
//! returns as an input. The `advance_…` methods start the work that is due at the end of a turn.
//!
//! The thread in `worker.rs` drives the turns. A command is a call of the app, and a view is a live
//! list that the app shows. Without a network and a clock, tests can replay any order of events.
//!
//! A failed turn is not undone in memory, so the worker then closes the chat. The exception is
//! `STORE_LOCKED`, with which the turn has not begun.
//!
//! Each module below adds the methods of one topic to [`Engine`].

mod change;
mod drafts;
mod events;
mod feeds;
mod fetch;
mod ids;
mod incoming;
mod io;
mod link;
mod lists;
mod messages;
mod outbox;
mod partials;
mod people;
pub(crate) mod render;
mod reports;
mod rows;
mod sending;
#[cfg(test)]
mod tests;
mod threads;
mod time;
mod timelines;
mod window;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

use carillon_proto::v1;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;

pub(crate) use self::feeds::{FeedMove, feed_item_id};
use self::feeds::{FeedRead, FeedView};
use self::fetch::PageCall;
use self::incoming::IncomingQueue;
pub(crate) use self::incoming::NextIncoming;
pub(crate) use self::io::{CallId, Effect, Input, Request, Response};
use self::link::Link;
use self::lists::ListView;
use self::messages::Pruning;
use self::outbox::Pending;
use self::people::People;
use self::rows::{ListSync, Listing};
pub(crate) use self::time::Now;
use self::time::{Clock, Retry};
use self::timelines::OpenConversation;
pub(crate) use self::window::Scroll;
use crate::error::{Error, Result};
use crate::files;
use crate::model::{Progress, Status, Unsent};
use crate::options::{Limits, Options};
use crate::store::{Account, IncomingCursor, Store};
use crate::updates::Publisher;

/// Rows or items by which a window grows.
const PAGE_SIZE: usize = 50;
/// Minimum time between two changes of the views that no command has caused. It is one frame
/// of a screen at 60 Hz.
const REFRESH_INTERVAL_MS: u64 = 16;

/// Identifies an open view.
pub(crate) type ViewId = u64;

/// Why a request was made.
#[derive(Debug)]
enum Purpose {
    List(Listing),
    Page(String, PageCall),
    /// For the queue of incoming messages, with the conversation's cursor at the call's start.
    Incoming(String, IncomingCursor),
    Feed(FeedRead),
    Receipts(String),
    Profiles(Vec<String>),
    Watch,
    /// For the entry at this position.
    Outbox(u64),
}

pub(crate) struct Engine {
    user: String,
    limits: Limits,
    outbox_directory: PathBuf,
    store: Store,
    is_temporary: bool,
    account: Account,
    /// `account` as the store has it. A turn writes the account only if the two differ.
    saved_account: Account,
    clock: Clock,
    random: StdRng,
    effects: Vec<Effect>,
    /// The requests in flight. A response to any other request is ignored.
    calls: BTreeMap<CallId, Purpose>,
    last_call: CallId,
    /// The state of the session, the task that keeps a stream to the cluster.
    link: Link,
    link_retry: Retry,
    /// Whether the app has suspended the chat. It then has no session, and releases the store
    /// between turns, so that another process can use it.
    is_suspended: bool,
    status: Status,
    /// Dropped after the status `Closed`.
    status_sender: Option<watch::Sender<Status>>,
    /// The number of streams so far.
    connections: u64,
    /// Whether the cluster of the last stream has the feature `draft_versions`.
    has_draft_versions: bool,
    progress: watch::Sender<Progress>,
    incoming: IncomingQueue,
    /// The progress of reading the conversation list from the cluster.
    list_sync: ListSync,
    lists: HashMap<ViewId, ListView>,
    feeds: BTreeMap<ViewId, FeedView>,
    /// The last entry of each broadcast. A broadcast is in no list until the user reads it.
    broadcasts: Publisher<v1::TimelineHead, ()>,
    /// The conversations on which the app has a timeline.
    conversations: BTreeMap<String, OpenConversation>,
    /// A copy of the store's outbox, by position.
    outbox: BTreeMap<u64, Pending>,
    people: People,
    pruning: Pruning,
    /// The uptime before which the views do not refresh. 0 lets them refresh in this turn.
    refresh_at_ms: u64,
}

impl Engine {
    /// Opens the store. `seed` determines the ids of messages and the jitter.
    pub(crate) fn open(
        options: &Options,
        seed: [u8; 32],
    ) -> Result<(Self, watch::Receiver<Status>)> {
        let (status_sender, status) = watch::channel(Status::Connecting);
        let mut engine = Self {
            user: options.user.clone(),
            limits: options.limits,
            outbox_directory: files::outbox_directory(&options.directory),
            store: Store::new(&options.directory, &options.user),
            is_temporary: options.is_temporary,
            account: Account::default(),
            saved_account: Account::default(),
            clock: Clock::default(),
            random: StdRng::from_seed(seed),
            effects: Vec::new(),
            calls: BTreeMap::new(),
            last_call: 0,
            link: Link::Idle,
            link_retry: Retry::default(),
            is_suspended: false,
            status: Status::Connecting,
            status_sender: Some(status_sender),
            connections: 0,
            has_draft_versions: false,
            progress: watch::Sender::new(Progress {
                status: Status::Connecting,
                connections: 0,
                history_generation: String::new(),
                unsent: Unsent::default(),
                incoming_position: 0,
            }),
            incoming: IncomingQueue::default(),
            list_sync: ListSync::default(),
            lists: HashMap::new(),
            feeds: BTreeMap::new(),
            broadcasts: Publisher::new().0,
            conversations: BTreeMap::new(),
            outbox: BTreeMap::new(),
            people: People::default(),
            pruning: Pruning::default(),
            refresh_at_ms: 0,
        };
        engine.load()?;
        engine.publish_progress()?;
        Ok((engine, status))
    }

    /// Opens the store, which another process may have changed since its release.
    fn load(&mut self) -> Result<()> {
        self.store.open()?;
        self.account = self.store.account()?;
        // The other process has seen a restore of the cluster, so the views' positions are invalid.
        // The history generation changes whenever the data of the cluster may have been rewound.
        if self.account.history_generation != self.saved_account.history_generation {
            self.reset_positions();
        }
        self.saved_account = self.account.clone();
        let entries = self.store.outbox()?.into_iter();
        self.outbox = entries
            .map(|(at, entry)| (at, Pending::stored(entry)))
            .collect();
        self.incoming = IncomingQueue::load(&self.store)?;
        self.invalidate_items(|_| true);
        self.touch_all();
        Ok(())
    }

    pub(crate) fn device(&self) -> &str {
        &self.account.device
    }

    /// Returns the progress after each turn. It keeps its last value when the chat closes.
    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Starts a turn. One with commands changes the views at once, and is durable unless the store
    /// is temporary.
    pub(crate) fn begin(&mut self, now: Now, has_commands: bool) -> Result<()> {
        // This clears the time of the next turn. Each timer that still waits sets it again.
        self.clock = Clock::default();
        self.clock.now = now;
        if !self.store.is_open() {
            self.load()?;
        }
        self.clock.offset_ms = self.account.clock_offset_ms;
        if has_commands {
            self.refresh_at_ms = 0;
        }
        self.store.begin(has_commands && !self.is_temporary)
    }

    pub(crate) fn handle(&mut self, input: Input) -> Result<()> {
        match input {
            Input::Event(session, event) if self.link.has_session(session) => {
                self.apply_event(*event)
            }
            Input::Ended(session, error) if self.link.has_session(session) => {
                self.link_failed(error)
            }
            // These are late inputs of a session that the engine has stopped.
            Input::Event(..) | Input::Ended(..) => Ok(()),
            Input::Progress {
                call,
                uploaded_bytes,
            } => {
                if let Some(Purpose::Outbox(position)) = self.calls.get(&call) {
                    self.upload_progressed(*position, uploaded_bytes);
                }
                Ok(())
            }
            Input::Response(call, result) => {
                let result = result.map(|response| *response);
                match self.calls.remove(&call) {
                    None => Ok(()),
                    Some(Purpose::List(listing)) => self.rows_fetched(listing, result),
                    Some(Purpose::Page(id, call)) => self.messages_fetched(&id, call, result),
                    Some(Purpose::Incoming(id, cursor)) => {
                        self.incoming_fetched(&id, cursor, result)
                    }
                    Some(Purpose::Outbox(position)) => self.attempt_ended(position, result),
                    Some(Purpose::Profiles(users)) => self.profiles_fetched(users, result),
                    Some(Purpose::Feed(read)) => {
                        self.feed_page_arrived(read, result);
                        Ok(())
                    }
                    Some(Purpose::Receipts(id)) => {
                        self.receipts_fetched(&id, result);
                        Ok(())
                    }
                    Some(Purpose::Watch) => {
                        self.watch_answered(result);
                        Ok(())
                    }
                }
            }
        }
    }

    /// Starts what is due, commits, and updates the views. Returns the effects of the turn.
    pub(crate) fn finish(&mut self) -> Result<Vec<Effect>> {
        // These steps precede the commit, because some of them write. The steps after it only read.
        self.advance_link();
        self.advance_list();
        self.advance_outbox()?;
        self.advance_incoming()?;
        self.advance_pruning()?;

        if self.account != self.saved_account {
            self.store.save_account(&self.account)?;
            self.saved_account = self.account.clone();
        }
        self.store.commit()?;

        // Views show only what is committed. Their refresh decides which pages are needed next.
        self.refresh_views()?;
        self.advance_fetches()?;
        self.advance_feeds()?;
        self.advance_people();

        self.publish_status();
        self.publish_progress()?;
        // A suspended app must hold no lock. `begin` opens the store again for the next command.
        if self.is_suspended() {
            self.store.release();
        }
        Ok(std::mem::take(&mut self.effects))
    }

    /// Returns the uptime at which the next turn is due without an input.
    pub(crate) fn wake_at_ms(&self) -> Option<u64> {
        self.clock.wake_at_ms.get().filter(|_| !self.is_suspended())
    }

    /// Closes a view. Needs no turn.
    pub(crate) fn close_view(&mut self, view: ViewId) {
        self.lists.remove(&view);
        self.people.close_view(view);
        self.close_timeline(view);
        self.close_feed(view);
    }

    /// Releases the store, and ends all views.
    pub(crate) fn close(mut self, error: Option<Error>) {
        self.store.release();
        self.status = Status::Closed { error };
        self.publish_status();
        let status = self.status.clone();
        self.progress
            .send_modify(|progress| progress.status = status);
    }

    fn refresh_views(&mut self) -> Result<()> {
        self.expire_rows();
        self.expire_timelines();
        let is_needed = self.lists.values().any(|list| list.is_dirty)
            || self.conversations.values().any(|open| open.is_dirty);
        if is_needed && self.clock.has_reached(self.refresh_at_ms) {
            self.refresh_at_ms = self.clock.after(REFRESH_INTERVAL_MS);
            self.refresh_lists()?;
            self.refresh_timelines()?;
        }
        Ok(())
    }

    fn publish_status(&mut self) {
        if let Some(sender) = &self.status_sender
            && *sender.borrow() != self.status
        {
            sender.send_replace(self.status.clone());
        }
        if matches!(self.status, Status::Closed { .. }) {
            self.status_sender = None;
        }
    }

    fn publish_progress(&self) -> Result<()> {
        let progress = Progress {
            status: self.status.clone(),
            connections: self.connections,
            history_generation: self.account.history_generation.clone(),
            unsent: self.unsent()?,
            incoming_position: self.incoming.last_position,
        };
        if *self.progress.borrow() != progress {
            self.progress.send_replace(progress);
        }
        Ok(())
    }

    /// Makes all views read the store again.
    fn touch_all(&mut self) {
        self.lists.values_mut().for_each(ListView::touch_all);
        self.touch_timelines();
    }

    fn next_call(&mut self) -> CallId {
        self.last_call += 1;
        self.last_call
    }

    fn request(&mut self, purpose: Purpose, request: Request) {
        let call = self.next_call();
        self.calls.insert(call, purpose);
        self.effects.push(Effect::Request(call, request));
    }

    fn is_waiting_for(&self, matches: impl Fn(&Purpose) -> bool) -> bool {
        self.calls.values().any(matches)
    }

    /// Cancels requests. Returns whether there were any.
    fn cancel(&mut self, matches: impl Fn(&Purpose) -> bool) -> bool {
        let count = self.calls.len();
        let cancelled = self.calls.extract_if(.., |_, purpose| matches(purpose));
        self.effects
            .extend(cancelled.map(|(call, _)| Effect::Cancel(call)));
        self.calls.len() < count
    }
}

/// The error for a response that does not fit its request.
fn unexpected() -> Error {
    Error::new(Error::UNAVAILABLE, "the response does not fit the request")
}
