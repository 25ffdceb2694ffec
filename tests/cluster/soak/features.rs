//! The second load of a soak run: edits, deletions, reactions, pins, threads, imports, offloaded
//! messages, searches, a large group and notifications, through the Rust SDK. A model says what
//! each message must look like.
//!
//! The load repeats each call until it succeeds, and no call undoes another. So an attempt that
//! arrives late changes nothing, and the model is exact after each call.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, BackendClient, Client, ClientError, Credentials, Event, Range, text};
use carillon_proto::v1;
use carillon_tests::harness::Cluster;
use carillon_tests::push::FakeProviders;
use carillon_tests::{eventually, rpc};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::busy_group::BusyGroup;
use super::count;
use super::notifications::NotificationLoad;
use crate::tiers::{all_pages, api};
use crate::webhooks::ReceivedEvents;

const AUTHOR: &str = "author";
const READER: &str = "reader";
const SMALL_GROUP: &str = "features";
const LARGE_GROUP: &str = "crowd";
/// Offline members, who make the group large.
const OFFLINE_MEMBERS: u32 = 100;
const REACTIONS: [&str; 3] = ["👍", "🎉", "❤️"];
/// Number of pins of one run: less than a page, and than the limit of a conversation.
const PINS_MAX: usize = 10;
/// Messages of one import. The cluster offloads all but the newest ten.
const IMPORTED_MESSAGES: u64 = 40;
/// The date of the imported messages: September 2020.
const IMPORTED_AT_MS: i64 = 1_600_000_000_000;
/// Number of messages that the final check searches for.
const SEARCHES: usize = 20;
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit until a search finds a message, while it reports no lag.
const SEARCH_LIMIT: Duration = Duration::from_secs(30);
/// The same with lag. A busy machine leaves the indexers little time.
const INDEX_LAG_LIMIT: Duration = Duration::from_secs(600);
/// Time limit for a call with its retries, and until a change is pushed.
pub const CALL_LIMIT: Duration = Duration::from_secs(150);

/// A conversation and a `seq`.
type Position = (String, u64);

/// What a member sees of a message. A deleted one keeps only its replies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct MessageState {
    /// One word that no other message has.
    text: Option<String>,
    /// The count of each reaction.
    reactions: BTreeMap<String, u32>,
    /// The replies in its thread that are not deleted.
    reply_count: u32,
}

impl MessageState {
    fn new(text: String) -> Self {
        Self {
            text: Some(text),
            ..Self::default()
        }
    }

    fn of(message: &v1::Message) -> Self {
        let reactions = message.reactions().iter();
        Self {
            text: message.content().map(|content| content.text.clone()),
            reactions: reactions
                .map(|count| (count.reaction.clone(), count.count))
                .collect(),
            reply_count: rpc::reply_count(message).unwrap_or(0),
        }
    }
}

/// What the reader's session has received in the large group.
#[derive(Debug, Default)]
struct Pushed {
    /// The `seq` of each text.
    seqs: Vec<u64>,
    /// The entries that an application lists itself, because the history generation has changed.
    listed: Vec<RangeInclusive<u64>>,
}

impl Pushed {
    fn has_all(&self, sent: &[u64]) -> bool {
        let is_pushed = |seq: &&u64| !self.listed.iter().any(|listed| listed.contains(*seq));
        sent.iter().filter(is_pushed).eq(&self.seqs)
    }
}

/// Repeats a call until it succeeds, or fails with a permanent error.
pub async fn retried<T>(what: &str, call: impl AsyncFn() -> Result<T, ClientError>) -> Result<T> {
    let deadline = Instant::now() + CALL_LIMIT;
    loop {
        match call().await {
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                sleep(STEP_INTERVAL).await
            }
            result => return result.with_context(|| format!("cannot {what}")),
        }
    }
}

/// The clients of the load, and its model.
pub struct FeatureLoad {
    author: Api,
    reader: Api,
    backend: BackendClient,
    rng: StdRng,
    steps: u32,
    messages: BTreeMap<Position, MessageState>,
    pins: Vec<Position>,
    /// The root of each thread.
    roots: BTreeMap<String, Position>,
    pushed: watch::Receiver<Pushed>,
    busy_group: Rc<BusyGroup>,
    pub notifications: NotificationLoad,
}

impl FeatureLoad {
    /// Creates the groups, and connects the reader.
    pub async fn start(cluster: &Cluster, providers: &FakeProviders, seed: u64) -> Result<Self> {
        let author = api(cluster, AUTHOR)?;
        for group in [SMALL_GROUP, LARGE_GROUP] {
            author
                .create_group(Some(group.into()), group, &[READER])
                .await?;
        }
        let update = v1::ConversationUpdate {
            large_group_threshold: Some(OFFLINE_MEMBERS),
            ..Default::default()
        };
        let request = v1::UpdateConversationRequest {
            conversation_id: LARGE_GROUP.to_owned(),
            update: Some(update),
        };
        author.call(request).await?;
        let offline = (0..OFFLINE_MEMBERS).map(|number| format!("offline{number}"));
        author
            .add_many_members(LARGE_GROUP, offline, |_| {})
            .await?;
        Ok(Self {
            author,
            reader: api(cluster, READER)?,
            backend: BackendClient::new(&cluster.client_addresses(), Credentials::default())?,
            rng: StdRng::seed_from_u64(seed),
            steps: 0,
            messages: BTreeMap::new(),
            pins: Vec::new(),
            roots: BTreeMap::new(),
            pushed: receive_pushes(cluster).await?,
            busy_group: Rc::new(BusyGroup::create(cluster).await?),
            notifications: NotificationLoad::start(cluster, providers).await?,
        })
    }

    /// Makes random calls until the faults have ended.
    pub async fn during(&mut self, faults: impl Future<Output = Result<()>>) -> Result<()> {
        let is_over = Cell::new(false);
        let faults = async { faults.await.inspect(|()| is_over.set(true)) };
        let busy_group = self.busy_group.clone();
        let calls = async {
            let before = self.steps;
            while !is_over.get() {
                self.step().await?;
                sleep(STEP_INTERVAL).await;
            }
            count("FeatureCall", (self.steps - before) as usize);
            Ok(())
        };
        tokio::try_join!(faults, calls, busy_group.send_until(&is_over)).map(drop)
    }

    async fn step(&mut self) -> Result<()> {
        self.steps += 1;
        let word = format!("sent{}", self.steps);
        let existing = self
            .messages
            .iter()
            .filter(|(_, state)| state.text.is_some());
        let existing = existing
            .map(|(position, _)| position.clone())
            .choose(&mut self.rng);
        match (self.rng.random_range(0..27), existing) {
            (0, _) => self.import().await,
            (1..=10, Some(position)) => self.change(position).await,
            (11..=14, _) => self.send(LARGE_GROUP, text(word)).await,
            (20..=23, Some(position)) => self.reply(position, word).await,
            (24.., _) => self.notifications.step(&mut self.rng, &word).await,
            _ => self.send(SMALL_GROUP, text(word)).await,
        }
    }

    async fn send(&mut self, group: &str, content: v1::Content) -> Result<()> {
        let word = content.text.clone();
        let send = async || {
            self.author
                .send_with_id(group, word.clone(), content.clone())
                .await
        };
        let position = (group.to_owned(), retried("send", send).await?.seq);
        let earlier = self
            .messages
            .insert(position.clone(), MessageState::new(word));
        ensure!(earlier.is_none(), "{position:?} was acknowledged twice");
        self.check_message(&position).await
    }

    /// Replies in the thread of a message, which may be cold, or in the thread that it is part of.
    async fn reply(&mut self, position: Position, word: String) -> Result<()> {
        let root = self.roots.get(&position.0).cloned().unwrap_or(position);
        let thread = rpc::thread_id(&root.0, root.1);
        let content = v1::Content {
            mentioned_user_ids: vec![READER.to_owned()],
            ..text(word)
        };
        self.send(&thread, content).await?;
        self.roots.insert(thread, root.clone());
        state_of(&mut self.messages, &root)?.reply_count += 1;
        self.check_message(&root).await
    }

    /// Imports a new group with old messages.
    async fn import(&mut self) -> Result<()> {
        let group = format!("old{}", self.steps);
        let create = async || match self
            .author
            .create_group(Some(group.as_str().into()), &group, &[READER])
            .await
        {
            // An earlier attempt has created it.
            Err(ClientError::ConversationExists(_)) => Ok(()),
            result => result.map(drop),
        };
        retried("create a group", create).await?;
        // The first entry is the group's system message.
        let words = (2..2 + IMPORTED_MESSAGES).map(|seq| (seq, format!("{group}x{seq}")));
        let messages = words.clone().map(|(_, word)| v1::ImportedMessage {
            sender_id: AUTHOR.to_owned(),
            client_message_id: word.clone(),
            content: Some(text(word)),
            sent_at_ms: IMPORTED_AT_MS,
            ..Default::default()
        });
        let messages: Vec<_> = messages.collect();
        let import = async || {
            self.backend
                .import_messages(group.as_str(), 2, messages.clone())
                .await
        };
        retried("import", import).await?;
        self.messages
            .extend(words.map(|(seq, word)| ((group.clone(), seq), MessageState::new(word))));
        Ok(())
    }

    async fn change(&mut self, position: Position) -> Result<()> {
        let (author, group, seq) = (&self.author, position.0.as_str(), position.1);
        let state = state_of(&mut self.messages, &position)?;
        let is_editable = state
            .text
            .as_ref()
            .is_some_and(|word| word.starts_with("sent"));
        match self.rng.random_range(0..8) {
            0..=2 if is_editable => {
                let word = format!("edited{}", self.steps);
                retried("edit", async || {
                    author.edit_message(group, seq, text(word.clone())).await
                })
                .await?;
                state.text = Some(word);
            }
            // The unread count of the large group must stay the number of its messages.
            3 | 4 if group != LARGE_GROUP && !self.pins.contains(&position) => {
                retried("delete", async || author.delete_message(group, seq).await).await?;
                state.text = None;
                state.reactions.clear();
                if let Some(root) = self.roots.get(group) {
                    state_of(&mut self.messages, root)?.reply_count -= 1;
                }
            }
            5 if self.pins.len() < PINS_MAX && group != LARGE_GROUP => {
                retried("pin", async || author.pin_message(group, seq).await).await?;
                self.pins.push(position.clone());
            }
            _ => {
                let reaction = REACTIONS[self.rng.random_range(0..REACTIONS.len())];
                retried("react", async || {
                    self.reader.add_reaction(group, seq, reaction).await
                })
                .await?;
                state.reactions.insert(reaction.to_owned(), 1);
            }
        }
        self.check_message(&position).await
    }

    /// Checks that a read returns the last change of a message.
    async fn check_message(&self, position: &Position) -> Result<()> {
        let (group, seq) = position;
        let read = async || {
            self.reader
                .list_messages(group.as_str(), Range::seqs([*seq]))
                .await
        };
        let found = retried("read", read)
            .await?
            .messages
            .first()
            .map(MessageState::of);
        let expected = self.messages.get(position);
        ensure!(
            found.as_ref() == expected,
            "{position:?} is {found:?}, not {expected:?}"
        );
        Ok(())
    }

    fn large_group_seqs(&self) -> Vec<u64> {
        let positions = self
            .messages
            .keys()
            .filter(|(group, _)| group == LARGE_GROUP);
        positions.map(|(_, seq)| *seq).collect()
    }

    /// Checks that the reader's session has received each message of the large group once, in order.
    pub async fn check_pushes(&mut self, may_change_history: bool) -> Result<()> {
        let sent = self.large_group_seqs();
        let has_all = self.pushed.wait_for(|pushed| pushed.has_all(&sent));
        // The comparison below reports a timeout.
        let _ = timeout(CALL_LIMIT, has_all).await;
        let pushed = self.pushed.borrow();
        ensure!(
            may_change_history || pushed.listed.is_empty(),
            "the reader was told that the history has changed"
        );
        ensure!(
            pushed.has_all(&sent),
            "the reader received {:?}, not {sent:?}",
            *pushed
        );
        Ok(())
    }

    /// Checks that the backend gets an event for each message that the load has sent.
    pub async fn check_webhooks(&self, events: &mut ReceivedEvents) -> Result<()> {
        let mut missing = BTreeSet::from_iter(self.messages.keys().cloned());
        missing.retain(|(group, _)| {
            [SMALL_GROUP, LARGE_GROUP].contains(&group.as_str()) || self.roots.contains_key(group)
        });
        count("WebhookEvent", missing.len());
        let all = async {
            while !missing.is_empty() {
                let message = events.next_of("message_created").await?;
                let position = message["conversation_id"]
                    .as_str()
                    .zip(message["seq"].as_u64());
                let (group, seq) = position.context("an event has no position")?;
                missing.remove(&(group.to_owned(), seq));
            }
            anyhow::Ok(())
        };
        let received = timeout(CALL_LIMIT, all).await;
        ensure!(missing.is_empty(), "no event for {missing:?}: {received:?}");
        Ok(())
    }

    /// Compares a cluster with the model: messages, pins, unread counts and search results.
    pub async fn check(&self, cluster: &Cluster) -> Result<()> {
        self.busy_group.check(cluster).await?;
        let reader = api(cluster, READER)?;
        let mut groups: Vec<&str> = self
            .messages
            .keys()
            .map(|(group, _)| group.as_str())
            .collect();
        groups.dedup();
        let (mut messages, mut pins) = (BTreeMap::new(), Vec::new());
        for group in groups {
            for message in all_pages(&reader, group, Range::after(0).limit(200)).await? {
                if message.system().is_none() {
                    messages.insert((group.to_owned(), message.seq), MessageState::of(&message));
                }
            }
            let request = v1::ListPinsRequest {
                conversation_id: group.to_owned(),
                ..Default::default()
            };
            let pinned = reader
                .call(request)
                .await?
                .pins
                .into_iter()
                .filter_map(|pin| pin.message);
            pins.extend(pinned.map(|message| (group.to_owned(), message.seq)));
        }
        for position in messages.keys().chain(self.messages.keys()) {
            let (found, expected) = (messages.get(position), self.messages.get(position));
            ensure!(
                found == expected,
                "{position:?} is {found:?}, not {expected:?}"
            );
        }
        let mut expected = self.pins.clone();
        expected.sort();
        expected.dedup();
        pins.sort();
        ensure!(pins == expected, "the pins are {pins:?}, not {expected:?}");

        let list = api(cluster, "offline7")?.list_conversations(1, "").await?;
        let unread = list
            .conversations
            .first()
            .and_then(|row| Some(row.state.as_ref()?.unread as usize));
        let expected = self.large_group_seqs().len();
        ensure!(
            unread == Some(expected),
            "an offline member has {unread:?} unread, not {expected}"
        );
        eventually(CALL_LIMIT, async || self.check_threads(&reader).await).await?;
        count("Thread", self.roots.len());

        let words = self
            .messages
            .iter()
            .filter_map(|(position, state)| Some((position, state.text.as_ref()?)));
        let mut rng = StdRng::seed_from_u64(self.messages.len() as u64);
        for (position, word) in words.sample(&mut rng, SEARCHES) {
            wait_found(&reader, word, position).await?;
        }
        Ok(())
    }

    /// Checks that the mentions have added each thread to the reader's list, with its replies.
    async fn check_threads(&self, reader: &Api) -> Result<()> {
        let (mut unread, mut token) = (BTreeMap::new(), String::new());
        loop {
            let page = reader.list_conversations(0, &token).await?;
            let states = page.conversations.into_iter().filter_map(|row| row.state);
            unread.extend(states.map(|state| (state.conversation_id, state.unread as usize)));
            token = page.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        for (thread, root) in &self.roots {
            let sent = self.messages.keys().filter(|(id, _)| id == thread).count();
            // A deleted reply may still count as unread.
            let expected = self.messages[root].reply_count as usize..=sent;
            let found = unread.get(thread);
            ensure!(
                found.is_some_and(|found| expected.contains(found)),
                "the reader has {found:?} unread in {thread}, not {expected:?}"
            );
        }
        Ok(())
    }
}

fn state_of<'a>(
    messages: &'a mut BTreeMap<Position, MessageState>,
    position: &Position,
) -> Result<&'a mut MessageState> {
    let state = messages.get_mut(position);
    state.with_context(|| format!("the model has no message at {position:?}"))
}

/// Waits until a search for the word finds exactly this message.
async fn wait_found(reader: &Api, word: &str, position: &Position) -> Result<()> {
    let request = v1::SearchRequest {
        query: word.to_owned(),
        ..v1::SearchRequest::default()
    };
    let began = Instant::now();
    let mut lag_seen = began;
    loop {
        let response = retried("search", async || reader.call(request.clone()).await).await?;
        let found = response.hits.into_iter().filter_map(|hit| hit.message);
        let found: Vec<Position> = found
            .map(|message| (message.conversation_id, message.seq))
            .collect();
        if response.incomplete {
            lag_seen = Instant::now();
        }
        if found == std::slice::from_ref(position) {
            if lag_seen > began {
                println!("a lagging index found {word} after {:?}", began.elapsed());
            }
            return Ok(());
        }
        ensure!(
            lag_seen.elapsed() < SEARCH_LIMIT && began.elapsed() < INDEX_LAG_LIMIT,
            "a search for {word} finds {found:?}, not {position:?}; incomplete: {}",
            response.incomplete
        );
        sleep(STEP_INTERVAL).await;
    }
}

/// Connects the reader, and records the texts of the large group that its session receives.
async fn receive_pushes(cluster: &Cluster) -> Result<watch::Receiver<Pushed>> {
    let client = Client::builder(cluster.client_addresses())
        .user(READER)
        .connect()
        .await?;
    let mut events = client.events().context("the events were taken before")?;
    // Messages before the head are not pushed.
    while !matches!(
        events.next().await.context("the session ended")?,
        Event::TimelineHead(_)
    ) {}
    let (pushed, receiver) = watch::channel(Pushed::default());
    tokio::spawn(async move {
        let mut has_changed = false;
        while let Some(event) = events.next().await {
            match event {
                Event::TimelineMessage(message) if message.content().is_some() => {
                    pushed.send_modify(|pushed| pushed.seqs.push(message.seq));
                }
                Event::HistoryChanged { .. } => {
                    count("HistoryChanged", 1);
                    has_changed = true;
                }
                Event::TimelineHead(head) if has_changed && head.conversation_id == LARGE_GROUP => {
                    has_changed = false;
                    pushed.send_modify(|pushed| {
                        let next = pushed.seqs.last().map_or(0, |seq| seq + 1);
                        pushed.listed.push(next..=head.last_seq);
                    });
                }
                _ => {}
            }
        }
        drop(client);
    });
    Ok(receiver)
}
