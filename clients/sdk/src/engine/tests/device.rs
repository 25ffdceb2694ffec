//! An engine with a timeline and a list, and a network that delays, reorders and loses.

use std::collections::HashMap;

use carillon_client::{ClientError, Event};
use carillon_proto::v1;
use futures_util::FutureExt as _;
use rand::RngExt;
use rand::rngs::StdRng;

use super::cluster::{self, Cluster, TEAM};
use crate::engine::{
    CallId, Effect, Engine, Input, Now, REFRESH_INTERVAL_MS, Request, Response, ViewId,
};
use crate::error::{Error, Result};
use crate::model::{ConversationRow, ListFilter, ListState, TimelineItem, TimelineState};
use crate::options::Options;
use crate::updates::{Reader, Updates};

pub(super) const TIMELINE: ViewId = 1;
const LIST: ViewId = 2;

struct Session {
    id: CallId,
    inbox_cursor: u64,
    history_generation: String,
    /// The state of the stream, while there is one.
    stream: Option<Stream>,
}

struct Stream {
    /// The inbox entries through this one come from `Sync`.
    synced_through: u64,
    timeline_seq: Option<u64>,
    revision: Option<u64>,
    /// The cluster's live messages before this index are delivered or dropped.
    live_index: usize,
}

enum Call {
    Request(Request),
    Response(Result<Response>),
}

pub(super) struct Device {
    pub(super) engine: Engine,
    now: Now,
    session: Option<Session>,
    calls: Vec<(CallId, Call)>,
    updates: Updates<TimelineItem, TimelineState>,
    pub(super) list: Reader<ConversationRow, ListState>,
    /// The timeline, folded from its diffs.
    pub(super) items: Vec<TimelineItem>,
    pub(super) state: TimelineState,
    /// The ephemeral events that it has sent.
    pub(super) sent_events: Vec<v1::ephemeral_event::Kind>,
}

impl Device {
    pub(super) fn start(options: &Options, unix_ms: i64, random: &mut StdRng) -> Self {
        let (mut engine, _) = Engine::open(options, random.random()).expect("opened");
        let timeline = engine
            .open_timeline(TIMELINE, TEAM.to_owned(), None)
            .expect("opened");
        let mut device = Self {
            list: engine.open_list(LIST, ListFilter::Active),
            engine,
            now: Now {
                uptime_ms: 0,
                unix_ms,
            },
            session: None,
            calls: Vec::new(),
            updates: Updates::new(timeline),
            items: Vec::new(),
            state: TimelineState::default(),
            sent_events: Vec::new(),
        };
        device.turn(|_| ());
        device
    }

    pub(super) fn turn<T>(&mut self, work: impl FnOnce(&mut Engine) -> T) -> T {
        self.engine.begin(self.now, false).expect("begun");
        let result = work(&mut self.engine);
        for effect in self.engine.finish().expect("committed") {
            match effect {
                Effect::Connect {
                    session: id,
                    inbox_cursor,
                    history_generation,
                } => {
                    self.session = Some(Session {
                        id,
                        inbox_cursor,
                        history_generation,
                        stream: None,
                    });
                }
                Effect::Disconnect => self.session = None,
                Effect::Request(call, request) => self.calls.push((call, Call::Request(request))),
                Effect::Cancel(call) => self.calls.retain(|(other, _)| *other != call),
                Effect::Ephemeral { kind, .. } => self.sent_events.push(kind),
                Effect::RenewToken | Effect::ReleaseFile { .. } => {}
            }
        }
        if let Some(Some(update)) = self.updates.next().now_or_never() {
            update
                .diffs
                .into_iter()
                .for_each(|diff| diff.apply(&mut self.items));
            self.state = update.state;
        }
        result
    }

    pub(super) fn wait(&mut self, wait_ms: u64) {
        self.now.uptime_ms += wait_ms;
        self.now.unix_ms += wait_ms.cast_signed();
        // Only a timer that the engine has asked for causes a turn.
        if self
            .engine
            .wake_at_ms()
            .is_some_and(|at_ms| at_ms <= self.now.uptime_ms)
        {
            self.turn(|_| ());
        }
    }

    pub(super) fn has_timer(&self) -> bool {
        self.engine.wake_at_ms().is_some()
    }

    fn input(&mut self, input: Input) {
        self.turn(|engine| engine.handle(input)).expect("handled");
    }

    /// Delivers a live message, and waits until the views have it.
    pub(super) fn receive_live(&mut self, message: v1::Message) {
        let session = self.session.as_ref().expect("a session").id;
        self.input(Input::Event(session, Box::new(Event::LiveMessage(message))));
        self.wait(REFRESH_INTERVAL_MS);
    }

    /// Delivers a change of the feed, if there is a stream.
    pub(super) fn receive_feed_change(&mut self) {
        let connected = self.session.as_ref().filter(|one| one.stream.is_some());
        if let Some(id) = connected.map(|session| session.id) {
            self.input(Input::Event(id, Box::new(Event::FeedChanged)));
        }
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    /// Moves a random call one step. Returns false if there is none.
    pub(super) fn advance_call(
        &mut self,
        cluster: &mut Cluster,
        is_lost: bool,
        random: &mut StdRng,
    ) -> bool {
        if self.calls.is_empty() {
            return false;
        }
        let (id, call) = self
            .calls
            .swap_remove(random.random_range(0..self.calls.len()));
        match call {
            _ if is_lost => self.input(Input::Response(
                id,
                Err(Error::new(Error::UNAVAILABLE, "lost")),
            )),
            Call::Request(request) => self
                .calls
                .push((id, Call::Response(cluster.answer(request)))),
            Call::Response(result) => self.input(Input::Response(id, result.map(Box::new))),
        }
        true
    }

    pub(super) fn cut(&mut self) {
        if let Some(session) = &mut self.session
            && session.stream.take().is_some()
        {
            self.disconnect(ClientError::Closed);
        }
    }

    /// Reports that the session has no stream for this reason.
    pub(super) fn disconnect(&mut self, error: ClientError) {
        let event = Event::Disconnected {
            error,
            reconnecting: true,
        };
        self.input(Input::Event(self.session_id(), Box::new(event)));
    }

    pub(super) fn session_id(&self) -> CallId {
        self.session.as_ref().expect("a session").id
    }

    /// A node sends the session to another one, so no event comes before the next `Connected`.
    pub(super) fn send_away(&mut self) {
        if let Some(session) = &mut self.session {
            session.stream = None;
        }
    }

    /// Delivers the next event of one of the three sources, which are not in order with each other.
    /// Returns false if it has none.
    pub(super) fn advance_stream(&mut self, cluster: &Cluster, source: u8) -> bool {
        let Some(session) = &mut self.session else {
            return false;
        };
        let Some(event) = session.next_event(cluster, source) else {
            return false;
        };
        let id = session.id;
        self.input(Input::Event(id, Box::new(event)));
        true
    }

    /// Delivers the next live message, as a node would. With `is_newest`, the node has dropped those
    /// before the newest one.
    pub(super) fn advance_live(&mut self, cluster: &Cluster, is_newest: bool) {
        let Some(Session {
            id,
            stream: Some(stream),
            ..
        }) = &mut self.session
        else {
            return;
        };
        if is_newest {
            stream.live_index = stream.live_index.max(cluster.live.len().saturating_sub(1));
        }
        let Some((stored_at, message)) = cluster.live.get(stream.live_index) else {
            return;
        };
        stream.live_index += 1;
        if stream.revision.is_some_and(|sent| sent <= *stored_at) {
            let input = Input::Event(*id, Box::new(Event::LiveMessage(message.clone())));
            self.input(input);
        }
    }

    /// Checks what must hold for every screen. `seqs` has the positions of all items ever shown.
    pub(super) fn check(
        &self,
        cluster: &Cluster,
        items_max: usize,
        seqs: &mut HashMap<String, u64>,
    ) {
        let shown: Vec<u64> = self.items.iter().map_while(|item| item.seq).collect();
        let unsent = &self.items[shown.len()..];
        assert!(
            unsent.iter().all(|item| item.seq.is_none()),
            "unsent items are last"
        );
        assert!(
            shown.is_sorted_by(|one, next| one < next) && shown.len() <= items_max,
            "{shown:?}"
        );
        if let (Some(first), Some(last)) = (shown.first(), shown.last()) {
            let mut inside = cluster
                .visible()
                .filter(|message| (*first..*last).contains(&message.seq));
            assert!(
                inside.all(|message| shown.contains(&message.seq)),
                "a hole in {shown:?}"
            );
        }
        for (index, item) in self.items.iter().enumerate() {
            let is_twin = |other: &TimelineItem| other.id == item.id || other.text == item.text;
            assert!(
                !self.items[..index].iter().any(is_twin),
                "{} is doubled",
                item.text
            );
            if let Some(seq) = item.seq {
                assert_eq!(
                    *seqs.entry(item.id.clone()).or_insert(seq),
                    seq,
                    "{} has moved",
                    item.id
                );
            }
        }
    }
}

impl Session {
    fn next_event(&mut self, cluster: &Cluster, source: u8) -> Option<Event> {
        let Some(stream) = &mut self.stream else {
            let history_generation = cluster.history_generation.clone();
            let known = std::mem::replace(&mut self.history_generation, history_generation.clone());
            if !known.is_empty() && known != history_generation {
                return Some(Event::HistoryChanged {
                    history_generation,
                    inbox_cursor: 0,
                });
            }
            let synced_through = cluster.inbox.len() as u64;
            self.stream = Some(Stream {
                synced_through,
                timeline_seq: None,
                revision: None,
                live_index: 0,
            });
            let (endpoint, session_id) = Default::default();
            let features = cluster
                .has_draft_versions
                .then(|| "draft_versions".to_owned());
            let features = features.into_iter().collect();
            return Some(Event::Connected {
                endpoint,
                session_id,
                features,
                clock_offset_ms: cluster.clock_offset_ms,
                history_generation,
            });
        };
        let conversation_id = TEAM.to_owned();
        match source {
            0 => {
                let mut entry = cluster.inbox.get(self.inbox_cursor as usize)?.clone();
                self.inbox_cursor += 1;
                if entry.inbox_seq <= stream.synced_through {
                    entry.unread = 0;
                    entry.state = entry.state.map(|_| Box::new(cluster.state()));
                    entry.message = entry.message.map(|old| {
                        if cluster.hidden.contains(&old.seq) {
                            cluster::hidden(old.seq)
                        } else {
                            cluster.entries[old.seq as usize - 1].clone()
                        }
                    });
                }
                Some(Event::Message(entry))
            }
            1 if !cluster.is_large => None,
            1 => {
                let Some(seq) = &mut stream.timeline_seq else {
                    let last_seq = *stream.timeline_seq.insert(cluster.last_seq());
                    return Some(Event::TimelineHead(v1::TimelineHead {
                        conversation_id,
                        last_seq,
                    }));
                };
                let entry = cluster.entries.get(*seq as usize)?.clone();
                *seq += 1;
                Some(Event::TimelineMessage(entry))
            }
            _ => {
                if stream.revision.is_none() {
                    stream.live_index = cluster.live.len();
                }
                let (after_revision, messages) = match stream.revision {
                    None => (cluster.revisions.len() as u64, Vec::new()),
                    Some(known) => (known, vec![cluster.revisions.get(known as usize)?.clone()]),
                };
                let revision = *stream
                    .revision
                    .insert(after_revision + messages.len() as u64);
                let update = v1::MessagesUpdated {
                    conversation_id,
                    after_revision,
                    revision,
                    messages,
                };
                Some(Event::MessagesUpdated(update))
            }
        }
    }
}
