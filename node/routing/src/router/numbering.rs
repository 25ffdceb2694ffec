//! Gives commands their ids, with which shards skip resent ones ([`carillon_core::retries::numbering`]).
//!
//! Invariant: a command gets its id when it first leaves a lane, under the lane's lock, and keeps it.
//! So the commands of a slot leave in the order of their numbers, also across a handover.
//!
//! A router resends a command whose answer is lost. Each *slot*, a hash value of ids, stores the
//! last number of each router and skips all commands up to it. A *lane* is the ordered queue for
//! one shard, and a *handover* moves commands to another lane after a split or merge.

use std::sync::atomic::{AtomicU64, Ordering};

use carillon_core::command::{Numbered, is_bulk, is_repeatable};
use carillon_core::ids::Slot;
use carillon_core::retries::numbering::{CommandAttempt, CommandId, CommandNumber, RouterId};

use crate::operation::Payload;
use crate::router::lane::{Operation, OperationScope};

/// The source of the command ids of one process.
pub(super) struct Numbering {
    router: RouterId,
    /// Bulk commands are steps of long background work, and other commands overtake them. With the
    /// same router id, the shard would then skip them as old.
    bulk_router: RouterId,
    /// One counter for all slots and both router ids. A slot needs only ascending numbers, so gaps
    /// do no harm.
    next: AtomicU64,
}

impl Numbering {
    pub(super) fn new() -> Self {
        Self {
            // New ids in each process, so that the numbers need not survive a restart.
            router: RouterId(rand::random()),
            bulk_router: RouterId(rand::random()),
            next: AtomicU64::new(0),
        }
    }

    /// The numbered payload for the next attempt of an operation; `None` if it needs no number.
    pub(super) fn number(&self, operation: &mut Operation) -> Option<Payload> {
        let Payload::Command(command) = &operation.payload else {
            return None;
        };
        // A repeatable command, such as a send, makes a second attempt harmless without a number.
        // The meta group has no slots, so any slot serves there. Only queries and deliveries have
        // several slots.
        let slot = match operation.scope {
            OperationScope::Slot(slot) if !is_repeatable(command) => slot,
            OperationScope::Meta => Slot(0),
            OperationScope::Slot(_) | OperationScope::Slots { .. } => return None,
        };

        debug_assert!(
            operation.id.is_some() || !operation.may_be_applied,
            "a resent command keeps the id of its first attempt"
        );
        let attempt = CommandAttempt {
            id: *operation.id.get_or_insert_with(|| self.next_id(command)),
            slot,
            is_resent: operation.may_be_applied,
            step: operation.step.as_deref().copied(),
        };
        Some(Payload::Command(Numbered::wrap(attempt, command)))
    }

    fn next_id(&self, command: &[u8]) -> CommandId {
        // Numbers follow the clock, but never go back. A slot keeps a router's last number only for
        // a while, and then judges a resent command by the time in its number.
        let now = CommandNumber::first_at(carillon_clock::now());
        self.next.fetch_max(now.0, Ordering::Relaxed);
        let number = CommandNumber(self.next.fetch_add(1, Ordering::Relaxed));
        let router = if is_bulk(command) {
            self.bulk_router
        } else {
            self.router
        };
        CommandId { router, number }
    }
}
