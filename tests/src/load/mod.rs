//! Concurrent clients that use a cluster like chat apps, and record what they see.
//!
//! Each device has its own `Connect` stream to one of the nodes. It sends messages at a steady
//! rate, with several in flight, and slows down while acknowledgements are slow. When its stream
//! breaks, it connects to another node and retries unanswered messages with the same ids. It also
//! reads timelines from any node, marks conversations as read, and fills gaps in its inbox. Some
//! users have a further stream for live messages. Further users report, send files, comment on
//! posts and add filters.

mod calls;
mod device;
mod inbox;
mod moderation;
mod plan;
mod stream;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use carillon_proto::v1;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::access::Target;
use crate::history::{At, Clock, ConversationId, DeviceHistory, Event, InboxSeq, Record, UserId};
use crate::rpc::{self, Chat};

use device::{Device, DeviceParts};
use moderation::ModerationLoad;
use plan::Plan;
use watcher::Watcher;

pub(crate) use calls::{inbox_entry, is_transient};
pub use plan::{LoadOptions, seed};

/// Acknowledged messages that count as progress.
pub const SOME_MESSAGES: u64 = 50;
/// Time limit for [`SOME_MESSAGES`].
pub const PROGRESS_LIMIT: Duration = Duration::from_secs(15);
/// An acknowledgement within this time after a fault may be from before it.
const ANSWERS_IN_FLIGHT: Duration = Duration::from_millis(100);
/// Number of users with a stream for live messages.
const WATCHERS: usize = 3;
/// Time limit for the creation of the load's groups.
const CREATE_LIMIT: Duration = Duration::from_secs(15);
/// Delay between two attempts to create a group.
const CREATE_RETRY_AFTER: Duration = Duration::from_millis(100);

/// What the devices do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Send, read, mark and receive.
    Sending,
    /// Wait for outstanding answers, and receive.
    Draining,
    /// Disconnect.
    Done,
}

/// The progress of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Position {
    /// The device has all inbox entries up to this one.
    cursor: InboxSeq,
    /// The sum of the last delivered `seq` of each conversation.
    delivered: u64,
    /// Number of messages and changes without an answer.
    outstanding: usize,
    /// Whether the device has stopped sending. Until then it may start new messages.
    has_stopped_sending: bool,
}

/// The progress of the load, over all devices.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// Number of acknowledged messages.
    pub acknowledged: u64,
    /// The longest time without an acknowledgement.
    pub longest_pause: Duration,
    last: Instant,
}

impl Pace {
    fn start() -> Self {
        Self {
            acknowledged: 0,
            longest_pause: Duration::ZERO,
            last: Instant::now(),
        }
    }

    fn acknowledged(&mut self) {
        let now = Instant::now();
        self.acknowledged += 1;
        self.longest_pause = self.longest_pause.max(now - self.last);
        self.last = now;
    }

    fn reset_longest_pause(&mut self) {
        self.longest_pause = Duration::ZERO;
        self.last = Instant::now();
    }
}

/// Counts acknowledgements.
#[derive(Debug)]
struct Progress {
    all: watch::Sender<Pace>,
    of_each: Mutex<BTreeMap<ConversationId, Pace>>,
}

impl Progress {
    fn new<'a>(conversations: impl Iterator<Item = &'a ConversationId>) -> Self {
        let of_each = conversations.map(|id| (id.clone(), Pace::start()));
        Self {
            all: watch::Sender::new(Pace::start()),
            of_each: Mutex::new(of_each.collect()),
        }
    }

    fn of_each(&self) -> MutexGuard<'_, BTreeMap<ConversationId, Pace>> {
        self.of_each.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn acknowledged(&self, conversation: &ConversationId) {
        self.all.send_modify(Pace::acknowledged);
        if let Some(pace) = self.of_each().get_mut(conversation) {
            pace.acknowledged();
        }
    }
}

/// A running load.
#[derive(Debug)]
pub struct Load {
    plan: Plan,
    phase: watch::Sender<Phase>,
    progress: Arc<Progress>,
    devices: Vec<JoinHandle<DeviceHistory>>,
    /// The watchers of the users of the first devices.
    watchers: Vec<JoinHandle<Vec<Record>>>,
    /// Returns a violation.
    moderation: JoinHandle<Option<String>>,
    positions: Vec<(UserId, watch::Receiver<Position>)>,
    clock: Clock,
    /// Time of the last reset, in microseconds of the clock.
    reset_at: AtomicU64,
}

impl Load {
    /// Creates the groups and starts all devices on the nodes with these client addresses.
    pub async fn start(addresses: &[String], options: LoadOptions) -> Result<Self> {
        let plan = Plan::make(&options);
        let targets = addresses
            .iter()
            .map(|address| options.access.target(address))
            .collect::<Result<Vec<_>>>()?;
        let nodes: Vec<Chat> = targets.iter().map(Target::chat).collect();
        create_groups(&plan, &nodes).await?;
        Ok(Self::spawn(plan, targets, nodes, options))
    }

    /// Not `async`, so that this crate compiles the tasks: the test programs are not optimized.
    fn spawn(plan: Plan, targets: Vec<Target>, nodes: Vec<Chat>, options: LoadOptions) -> Self {
        let nodes: Arc<[Chat]> = nodes.into();
        let options = Arc::new(options);
        let clock = Clock::start();
        let (phase, phase_receiver) = watch::channel(Phase::Sending);
        let progress = Arc::new(Progress::new(plan.conversations.keys()));
        let mut devices = Vec::with_capacity(plan.devices.len());
        let mut positions = Vec::with_capacity(plan.devices.len());
        for (number, (user, name)) in (1..).zip(&plan.devices) {
            let (position, position_receiver) = watch::channel(Position::default());
            let device = Device::new(DeviceParts {
                user: user.clone(),
                name: name.clone(),
                conversations: plan.conversations_of(user),
                targets: targets.clone(),
                nodes: Arc::clone(&nodes),
                options: Arc::clone(&options),
                rng: StdRng::seed_from_u64(options.seed.wrapping_add(number)),
                clock,
                progress: Arc::clone(&progress),
                phase: phase_receiver.clone(),
                position,
            });
            devices.push(tokio::spawn(device.run()));
            positions.push((user.clone(), position_receiver));
        }
        let mut watchers = Vec::with_capacity(WATCHERS);
        for (number, (user, _)) in plan
            .devices
            .iter()
            .take(WATCHERS.min(options.users))
            .enumerate()
        {
            let watcher = Watcher::new(&plan, user, clock);
            let watching = watcher.run(targets.clone(), number, phase_receiver.clone());
            watchers.push(tokio::spawn(watching));
        }
        let moderation = tokio::spawn(ModerationLoad::new(targets, &options).run(phase_receiver));
        Self {
            plan,
            phase,
            progress,
            devices,
            watchers,
            moderation,
            positions,
            clock,
            reset_at: AtomicU64::new(0),
        }
    }

    /// Returns the progress of the load.
    pub fn pace(&self) -> Pace {
        *self.progress.all.borrow()
    }

    /// Returns the longest time without an acknowledgement in any single group until now. The
    /// groups are in different shards, and most likely each has clients on several nodes. A direct
    /// conversation of two clients of one node would wait for that node.
    pub fn longest_pause_of_a_group(&self) -> Duration {
        let paces = self.progress.of_each();
        let groups = self.plan.groups.iter();
        let groups = groups.filter_map(|group| paces.get(&group.id));
        let pauses = groups.map(|pace| pace.longest_pause.max(pace.last.elapsed()));
        pauses.max().unwrap_or_default()
    }

    /// Resets the longest pauses, and the start of the statistics about sends.
    pub fn reset_longest_pause(&self) {
        self.reset_at.store(self.clock.now().0, Ordering::Relaxed);
        self.progress.all.send_modify(Pace::reset_longest_pause);
        for pace in self.progress.of_each().values_mut() {
            pace.reset_longest_pause();
        }
    }

    /// Waits until `more` further messages are acknowledged.
    pub async fn wait_acknowledged(&self, more: u64, limit: Duration) -> Result<()> {
        let mut paces = self.progress.all.subscribe();
        let target = paces.borrow().acknowledged + more;
        let waited = paces.wait_for(|pace| pace.acknowledged >= target);
        if tokio::time::timeout(limit, waited).await.is_err() {
            let missing = target - self.pace().acknowledged;
            bail!("{missing} of {more} messages were not acknowledged within {limit:?}");
        }
        Ok(())
    }

    /// [`Load::wait_progress_within`] the usual limit.
    pub async fn wait_progress(&self) -> Result<()> {
        self.wait_progress_within(PROGRESS_LIMIT).await
    }

    /// Waits until [`SOME_MESSAGES`] further messages are acknowledged, and one in each group. The
    /// number alone would not notice a shard without a leader.
    pub async fn wait_progress_within(&self, limit: Duration) -> Result<()> {
        let started = Instant::now();
        self.wait_acknowledged(SOME_MESSAGES, limit).await?;
        for group in &self.plan.groups {
            while self.progress.of_each()[&group.id].last < started + ANSWERS_IN_FLIGHT {
                let waited = self
                    .wait_acknowledged(1, limit.saturating_sub(started.elapsed()))
                    .await;
                waited.with_context(|| format!("{} has made no progress", group.id))?;
            }
        }
        Ok(())
    }

    /// Returns the time of the last reset.
    pub fn reset_at(&self) -> At {
        At(self.reset_at.load(Ordering::Relaxed))
    }

    /// Returns the members of each conversation.
    pub fn conversations(&self) -> &BTreeMap<ConversationId, BTreeSet<UserId>> {
        &self.plan.conversations
    }

    /// Stops sending, and waits until every message has an answer.
    pub async fn drain(&mut self, limit: Duration) -> Result<()> {
        self.phase.send_replace(Phase::Draining);
        let deadline = Instant::now() + limit;
        for (user, position) in &mut self.positions {
            let is_answered =
                |position: &Position| position.has_stopped_sending && position.outstanding == 0;
            let answered = position.wait_for(is_answered);
            let answered = tokio::time::timeout_at(deadline, answered).await.is_ok();
            let waiting = position.borrow().outstanding;
            if !answered || waiting > 0 {
                bail!("{waiting} messages and changes of {user} have no answer after {limit:?}");
            }
        }
        Ok(())
    }

    /// Waits until every device has the last entry of each conversation. `totals` has the sum of
    /// their `seq` by user. It is no position in the inbox, which also has conversation states.
    pub async fn wait_delivered(
        &mut self,
        totals: &BTreeMap<UserId, u64>,
        limit: Duration,
    ) -> Result<()> {
        self.wait_devices(totals, |position| position.delivered, limit)
            .await
    }

    /// Waits until every device has its user's inbox through a position.
    pub async fn wait_inboxes(
        &mut self,
        heads: &BTreeMap<UserId, InboxSeq>,
        limit: Duration,
    ) -> Result<()> {
        self.wait_devices(heads, |position| position.cursor, limit)
            .await
    }

    async fn wait_devices<T: Copy + Default + Ord + std::fmt::Display>(
        &mut self,
        heads: &BTreeMap<UserId, T>,
        progress: fn(&Position) -> T,
        limit: Duration,
    ) -> Result<()> {
        let deadline = Instant::now() + limit;
        for (user, position) in &mut self.positions {
            let head = heads.get(user).copied().unwrap_or_default();
            let delivered = position.wait_for(|position| progress(position) >= head);
            if tokio::time::timeout_at(deadline, delivered).await.is_err() {
                let cursor = progress(&position.borrow());
                bail!("a device of {user} is at {cursor} of {head} after {limit:?}");
            }
        }
        Ok(())
    }

    /// Stops all devices, and returns their histories.
    pub async fn finish(self) -> Result<Vec<DeviceHistory>> {
        self.phase.send_replace(Phase::Done);
        let mut histories = Vec::with_capacity(self.devices.len());
        for device in self.devices {
            histories.push(device.await.context("a device of the load panicked")?);
        }
        for (history, watcher) in histories.iter_mut().zip(self.watchers) {
            let records = watcher.await.context("a watcher of the load panicked")?;
            history.records.extend(records);
            history.records.sort_by_key(|record| record.at);
        }
        let violation = self
            .moderation
            .await
            .context("the moderation of the load panicked")?;
        if let Some((what, history)) = violation.zip(histories.first_mut()) {
            let (at, event) = (self.clock.now(), Event::Anomaly { what });
            history.records.push(Record { at, event });
        }
        Ok(histories)
    }
}

async fn create_groups(plan: &Plan, nodes: &[Chat]) -> Result<()> {
    let deadline = Instant::now() + CREATE_LIMIT;
    for (number, group) in plan.groups.iter().enumerate() {
        let request = v1::CreateConversationRequest {
            conversation_id: group.id.to_string(),
            name: format!("Group {number}"),
            member_ids: group.others.iter().map(UserId::to_string).collect(),
            request_id: "create".to_owned(),
            ..Default::default()
        };
        for tried in number.. {
            let mut chat = nodes[tried % nodes.len()].clone();
            let request = rpc::as_user(group.creator.as_str(), request.clone());
            match chat.create_conversation(request).await {
                Ok(_) => break,
                Err(status) if is_transient(status.code()) && Instant::now() < deadline => {
                    sleep(CREATE_RETRY_AFTER).await;
                }
                Err(status) => {
                    return Err(status).with_context(|| format!("could not create {}", group.id));
                }
            }
        }
    }
    Ok(())
}
