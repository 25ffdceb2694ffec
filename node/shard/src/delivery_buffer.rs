//! The delivery buffer: keeps deliveries for which no device waits for up to a second, and joins those
//! of a conversation into a run (`docs/internals/decisions/0118-delivery-buffer.md`). No I/O.
//!
//! A *delivery* adds one message to the inboxes of some users. Other nodes send deliveries in
//! batches, and keep each batch until its runs are applied, because this buffer is only in memory.
//!
//! For example, ten messages to a group whose members are offline become one command, which writes each
//! member's inbox once.
//!
//! A run is *open* while it takes messages, and *released* once it is in the shard's queue.
//!
//! Owner of the state: the leader's queue. Invariants: a conversation has at most one open run, and no
//! delivery to its users passes it. A buffer that loses a run loses all, and gets a new id. The
//! senders of batches then repeat what they had in it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use carillon_api::convert::Envelope;
use carillon_core::command::{Deliver, DeliverRun, TypedCommand as _};
use carillon_core::ids::{ConversationId, UserId};
use carillon_routing::operation::{BatchAnswer, BufferId, RunNumber};
use hashbrown::HashMap;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// The age from which a run joins the next log entry. Until [`DUE_AGE`], it can thus share an entry
/// that other commands cause.
const READY_AGE: Duration = Duration::from_millis(750);
/// The age at which a run starts a log entry.
const DUE_AGE: Duration = Duration::from_millis(900);
/// While an open run is older, the shard is behind and opens no other. Batches then wait for their
/// commit, so that the delivery window limits them.
/// That window is the number of deliveries that a sending node may have in flight.
const LATE_AGE: Duration = Duration::from_secs(1);

/// Maximum number of messages in a run, and of its deliveries.
const RUN_MESSAGES_MAX: usize = 64;
const RUN_DELIVERIES_MAX: usize = 4_096;
/// Maximum number of users in all runs. Senders limit the bytes.
const USERS_MAX: usize = 16_384;
/// While the released runs have this many users, no other is released for its age. So sends wait behind
/// few writes.
const RELEASED_USERS_MAX: usize = 512;
/// A delivery for which some users wait is divided only if this many others do not. The buffered part
/// costs a second command.
const SEPARATED_USERS_MIN: usize = 8;

/// A shard is quiet, and opens no run, with one message in this time and bursts of [`QUIET_BURST`].
const QUIET_INTERVAL: Duration = Duration::from_millis(100);
const QUIET_BURST: u32 = 50;

struct OpenRun {
    command: DeliverRun,
    messages: Vec<Bytes>,
    opened_at: Instant,
}

impl OpenRun {
    /// Whether a delivery continues this run: it has the next seq and the same users, and fits.
    fn takes(&self, deliver: &Deliver, users: &[UserId]) -> bool {
        let length = self.messages.len() + 1;
        self.command.end() == deliver.seq
            && self.command.users == users
            && length <= RUN_MESSAGES_MAX
            && length * users.len() <= RUN_DELIVERIES_MAX
    }
}

/// A run that must enter the queue before anything else does.
pub struct ReleasedRun {
    /// For [`DeliveryBuffer::on_run_outcome`].
    pub number: RunNumber,
    /// The encoded [`DeliverRun`].
    pub command: Bytes,
    /// The envelope and the encoded `v1.Message` of each message.
    pub messages: Vec<Bytes>,
}

/// What the buffer has done with a delivery.
pub enum Offered {
    /// It has moved users of the delivery into this run. Any others wait for it.
    Buffered(RunNumber),
    /// It has not changed the delivery, which must follow this run.
    Passed(Option<ReleasedRun>),
}

/// The runs of a shard that are not applied yet.
pub struct DeliveryBuffer {
    id: BufferId,
    next_number: RunNumber,
    open: BTreeMap<RunNumber, OpenRun>,
    open_numbers: HashMap<ConversationId, RunNumber>,
    /// The hashes of the users of each released run, and their number in all.
    released: BTreeMap<RunNumber, Vec<u64>>,
    released_users: usize,
    /// The open and released runs, by the hash of each user. A collision only releases a run early.
    by_user: BTreeSet<(u64, RunNumber)>,
    /// When the recent messages would end if each took [`QUIET_INTERVAL`].
    busy_until: Option<Instant>,
}

impl Default for DeliveryBuffer {
    fn default() -> Self {
        Self {
            id: BufferId(rand::random()),
            next_number: RunNumber::default(),
            open: BTreeMap::new(),
            open_numbers: HashMap::new(),
            released: BTreeMap::new(),
            released_users: 0,
            by_user: BTreeSet::new(),
            busy_until: None,
        }
    }
}

impl DeliveryBuffer {
    /// Changes whenever runs are lost.
    pub fn id(&self) -> BufferId {
        self.id
    }

    /// The answer to a batch with deliveries in runs through `last_run`. All runs before
    /// `first_pending` are applied, so the sender can drop the batches that it has kept for them.
    pub fn answer(&self, last_run: Option<RunNumber>) -> BatchAnswer {
        let firsts = [self.open.keys().next(), self.released.keys().next()];
        let first = firsts.into_iter().flatten().min();
        BatchAnswer::Accepted {
            buffer: self.id,
            last_run,
            first_pending: *first.unwrap_or(&self.next_number),
        }
    }

    /// Takes the users of a delivery who do not wait for it, if that saves work.
    /// A user `waits` if one of their streams or calls could learn of the message only from this
    /// delivery. `message` is the envelope, followed by the encoded `v1.Message`.
    pub fn offer(
        &mut self,
        deliver: &mut Deliver,
        message: &[u8],
        waits: impl Fn(&UserId) -> bool,
        now: Instant,
    ) -> Offered {
        let open = self.open_numbers.get(&deliver.conversation).copied();
        match self.try_buffer(deliver, message, waits, open, now) {
            Some(number) => Offered::Buffered(number),
            None => Offered::Passed(open.and_then(|number| self.release(number))),
        }
    }

    /// Moves the users who do not wait into the conversation's `open` run, or into a new one.
    /// `None` means that the delivery is unchanged; the caller then releases the open run, so that
    /// the delivery cannot overtake it.
    fn try_buffer(
        &mut self,
        deliver: &mut Deliver,
        message: &[u8],
        waits: impl Fn(&UserId) -> bool,
        open: Option<RunNumber>,
        now: Instant,
    ) -> Option<RunNumber> {
        // A run can only count messages, so one with a mention, for example, is not ordinary. A
        // quiet shard has too few messages to join.
        if !deliver.is_ordinary() || !self.count_message(now) || deliver.users.iter().all(&waits) {
            return None;
        }
        let (waiting, others): (Vec<_>, Vec<_>) = deliver.users.iter().cloned().partition(waits);
        if !waiting.is_empty() && others.len() < SEPARATED_USERS_MIN {
            return None;
        }

        let message = marked_as_buffered(message)?;
        let number = match open {
            Some(number) => self.open[&number]
                .takes(deliver, &others)
                .then_some(number)?,
            None => self.open_run(deliver, others, now)?,
        };

        let run = self.open.get_mut(&number)?;
        run.command
            .messages
            .push((deliver.at, deliver.sender.clone()));
        run.messages.push(message);
        deliver.users = waiting;
        Some(number)
    }

    /// Counts a message, and returns whether the shard is busy: its messages exceed the quiet rate.
    fn count_message(&mut self, now: Instant) -> bool {
        let burst = QUIET_INTERVAL * QUIET_BURST;
        let before = self.busy_until.unwrap_or(now);
        // The upper bound makes the shard quiet again about a second after its load has ended.
        let until = before.clamp(now, now + burst + LATE_AGE) + QUIET_INTERVAL;
        *self.busy_until.insert(until) > now + burst
    }

    /// Opens an empty run; `None` if the shard is behind, or the buffer is full.
    fn open_run(&mut self, first: &Deliver, users: Vec<UserId>, now: Instant) -> Option<RunNumber> {
        let oldest = self.open.values().next();
        if oldest.is_some_and(|run| now > run.opened_at + LATE_AGE)
            || self.by_user.len() + users.len() > USERS_MAX
        {
            return None;
        }

        let number = self.next_number;
        self.next_number.0 += 1;
        self.by_user
            .extend(users.iter().map(|user| (hash(user), number)));
        debug_assert!(
            !self.open_numbers.contains_key(&first.conversation),
            "a conversation has at most one open run"
        );
        self.open_numbers.insert(first.conversation.clone(), number);
        let command = DeliverRun {
            conversation: first.conversation.clone(),
            first: first.seq,
            messages: Vec::new(),
            users,
        };
        let run = OpenRun {
            command,
            messages: Vec::new(),
            opened_at: now,
        };
        self.open.insert(number, run);
        Some(number)
    }

    /// The runs of a user that are not applied.
    /// The shard releases them before a command or a query that needs the user's inbox.
    pub fn runs_of(&self, user: &UserId) -> impl Iterator<Item = RunNumber> {
        let hash = hash(user);
        let runs = self
            .by_user
            .range((hash, RunNumber(0))..(hash, self.next_number));
        runs.map(|(_, number)| *number)
    }

    /// Whether a released run has not ended.
    pub fn is_released(&self, number: RunNumber) -> bool {
        self.released.contains_key(&number)
    }

    /// Whether a log entry will follow within a second.
    pub fn has_open_runs(&self) -> bool {
        !self.open.is_empty()
    }

    /// Releases a run, if it is open.
    pub fn release(&mut self, number: RunNumber) -> Option<ReleasedRun> {
        let OpenRun {
            command, messages, ..
        } = self.open.remove(&number)?;
        self.open_numbers.remove(&command.conversation);
        debug_assert!(
            !messages.is_empty() && messages.len() == command.messages.len(),
            "a run has an encoded message for each of its entries"
        );

        self.released_users += command.users.len();
        self.released
            .insert(number, command.users.iter().map(hash).collect());
        Some(ReleasedRun {
            number,
            command: command.encoded(),
            messages,
        })
    }

    /// Releases the oldest run, if it may join a log entry.
    pub fn release_ready(&mut self, now: Instant) -> Option<ReleasedRun> {
        let (number, opened_at) = self.next_by_age()?;
        (now >= opened_at + READY_AGE).then(|| self.release(number))?
    }

    /// When a run needs a log entry; `None` until another run opens or ends.
    pub fn due_at(&self) -> Option<Instant> {
        self.next_by_age().map(|(_, opened_at)| opened_at + DUE_AGE)
    }

    /// The oldest open run and its start, unless too many users are in released runs.
    fn next_by_age(&self) -> Option<(RunNumber, Instant)> {
        let (number, run) = self.open.first_key_value()?;
        (self.released_users < RELEASED_USERS_MAX).then_some((*number, run.opened_at))
    }

    /// Handles the outcome of a released run.
    pub fn on_run_outcome(&mut self, number: RunNumber, is_applied: bool) {
        match self.released.remove(&number) {
            Some(users) if is_applied => {
                self.released_users -= users.len();
                for user in users {
                    self.by_user.remove(&(user, number));
                }
            }
            // Later runs must not pass the failed one, so the senders must repeat all of them.
            Some(_) => self.clear(),
            // The run is from before a `clear`.
            None => {}
        }
    }

    /// Loses all runs.
    pub fn clear(&mut self) {
        *self = Self {
            // Released runs still report their outcome, so no new run may get their numbers.
            next_number: self.next_number,
            ..Self::default()
        };
    }
}

fn hash(user: &UserId) -> u64 {
    xxh3_64(user.as_bytes())
}

/// A copy of a message whose envelope says that it was buffered. Its age then does not count as
/// delivery latency. `None` if it has no valid envelope.
fn marked_as_buffered(message: &[u8]) -> Option<Bytes> {
    let (mut envelope, message) = Envelope::open(message)?;
    envelope.was_buffered = true;
    Some([&envelope.encoded(), message].concat().into())
}

#[cfg(test)]
mod tests;
