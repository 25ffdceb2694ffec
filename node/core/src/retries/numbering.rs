//! The numbers of commands, with which a command takes effect once although a router resends it.
//!
//! A router numbers its commands, and those for one slot reach the log in the order of their
//! numbers. So a slot needs only the last number of each router, and skips all commands up to it. The
//! meta group does the same.
//!
//! A *router* is the part of a node that sends commands to the leaders of shards. A slot cannot
//! keep all routers, so it evicts old ones, and keeps only the largest evicted number. A resent
//! command at or below that number may have been applied, so the slot skips it.
//!
//! Invariant: a resent command is applied only if no earlier attempt was, whatever the clocks show.
//! A wrong clock only makes a slot skip resent commands that it could have applied.

use carillon_codec::{Decode, Encode};

use crate::ids::{Slot, TimestampMs};
use crate::retries::idempotency::Step;

/// The time for which a slot keeps a router's last number, in milliseconds. It is as long as the
/// longest deadline of a client's call.
pub const NUMBER_KEPT_MS: i64 = 60_000;
/// The maximum number of routers whose last numbers a slot keeps. It bounds the slot's record. With
/// more routers, the slot skips some resent commands that it could have applied.
pub const ROUTERS_KEPT_MAX: usize = 128;
/// A router's numbers stay near the time while it sends fewer commands than this in a millisecond.
const NUMBERS_PER_MS: u64 = 1_000;

/// Identifies a router's series of numbers. It is random, and ends with the router's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub struct RouterId(pub u64);

/// The number of a command. It is larger than the router's earlier ones, and at least
/// [`CommandNumber::first_at`] the present time. So a slot can tell which numbers are old.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct CommandNumber(pub u64);

impl CommandNumber {
    /// The smallest number of a command that is first sent at this time.
    pub fn first_at(at: TimestampMs) -> CommandNumber {
        CommandNumber(at.0.max(0).unsigned_abs().saturating_mul(NUMBERS_PER_MS))
    }
}

/// Identifies a command in all its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub struct CommandId {
    /// The router that sends the command.
    pub router: RouterId,
    /// The command's number.
    pub number: CommandNumber,
}

/// One attempt to get a command into the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CommandAttempt {
    /// The command.
    pub id: CommandId,
    /// The slot for which the router sends the command. The meta group ignores it.
    pub slot: Slot,
    /// Whether an earlier attempt may have been applied.
    pub is_resent: bool,
    /// Identifies the command in the attempts of its client, too, if its call has a key.
    pub step: Option<Step>,
}

/// The last command of each router that has recently written to a slot, or to the meta group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct LastCommands {
    /// One for each router, in the order of their numbers; at most [`ROUTERS_KEPT_MAX`].
    pub ids: Vec<CommandId>,
    /// The largest number that was removed from `ids` with its router.
    pub evicted_through: CommandNumber,
}

impl LastCommands {
    /// Records a command in a log entry of this time. Returns false, and changes nothing, if the
    /// command must be skipped.
    ///
    /// An evicted number does not stop a first attempt, or a node with a late clock could not write.
    /// That is safe only because a first attempt never reaches the log after its resends. The links
    /// between nodes and the leaders ensure that order.
    #[must_use]
    pub fn admit(&mut self, attempt: CommandAttempt, now: TimestampMs) -> bool {
        let CommandId { router, number } = attempt.id;
        let is_passed = |last: &CommandId| last.router == router && last.number >= number;
        let may_be_evicted = attempt.is_resent && number <= self.evicted_through;
        if may_be_evicted || self.ids.iter().any(is_passed) {
            return false;
        }

        // Evict the routers whose last command is old, and further ones if the list is full.
        self.ids.retain(|last| last.router != router);
        let oldest_kept = CommandNumber::first_at(now.later(-NUMBER_KEPT_MS));
        let old = self.ids.partition_point(|last| last.number < oldest_kept);
        let surplus = (self.ids.len() + 1).saturating_sub(ROUTERS_KEPT_MAX);
        for evicted in self.ids.drain(..old.max(surplus)) {
            self.evicted_through = self.evicted_through.max(evicted.number);
        }

        let place = self.ids.partition_point(|last| last.number < number);
        self.ids.insert(place, attempt.id);
        true
    }
}
