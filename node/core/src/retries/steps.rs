//! Decides which commands of a call are the steps of its [idempotency key](crate::retries::idempotency).
//!
//! A slot stores the reply to a *step*, so a retry of the call does not apply that command again. The
//! retry must give each command the same step id, which [`Steps`] computes.
//!
//! A *slot* is the part of a shard's data that a command addresses. A command is *late* if its
//! attempt has timed out, and it arrives after the retry or after a later call.
//!
//! Example: a call adds members to the group `hikers` with two commands. Their ids are the hash of
//! the kind and `hikers`, plus 1 and plus 2. The retry may run on another node and release, so the
//! hash must stay the same.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::command::{Command, UpdateContact};
use crate::contacts::ContactChange;
use crate::error::CommandError;
use crate::ids::Slot;
use crate::reply::Reply;
use crate::retries::idempotency::{IdempotencyKey, Step};

/// Gives the commands of one attempt their steps.
///
/// Attempts may differ in the times and random values of a command, and in what they have read. So a
/// step depends only on the kind of its command, on its subject, and on the number of such commands
/// before it.
#[derive(Debug)]
pub struct Steps {
    key: IdempotencyKey,
    /// The number of commands for each slot, and each hash of a kind and a subject.
    counts: BTreeMap<(Slot, u64), u64>,
}

impl Steps {
    /// The steps of an attempt that begins.
    pub fn new(key: IdempotencyKey) -> Self {
        let counts = BTreeMap::new();
        Self { key, counts }
    }

    /// The step of the next command; none if it needs none. Commands with the same kind and subject
    /// must begin in the same order in each attempt, because only their count tells them apart.
    pub fn begin(&mut self, slot: Slot, command: &Command) -> Option<Step> {
        if is_harmless_when_late(command) {
            return None;
        }
        let subject = subject_hash(command);
        let count = self.counts.entry((slot, subject)).or_default();
        *count += 1;
        // No command may have the id `CLOSED`, under which a slot stores that it rejects the key.
        // Only the few steps of one key in one slot must differ, so 64 bits make a collision
        // negligible.
        let id = subject.wrapping_add(*count).max(Step::CLOSED + 1);
        Some(Step { key: self.key, id })
    }

    /// Notes the reply to a command. If the slot has not stored its step, the next such command gets
    /// the same one.
    pub fn end(&mut self, slot: Slot, command: &Command, reply: &Reply) {
        // A command without a step has no count, so `get_mut` finds none for it.
        if is_temporary(reply, waits_for_row(command))
            && let Some(count) = self.counts.get_mut(&(slot, subject_hash(command)))
        {
            *count -= 1;
        }
    }

    /// Whether no slot can have a step of this attempt.
    pub fn is_empty(&self) -> bool {
        self.counts.values().all(|count| *count == 0)
    }
}

/// A hash of what identifies a command in all attempts: its kind, and its conversation or user.
fn subject_hash(command: &Command) -> u64 {
    let encoded = command.encoded();
    // A call may find these messages and followers in a list, which is shorter in its next attempt.
    // A count would then give one item the step of another, and skip it. So the whole command
    // identifies them, and it must have no time or random value.
    if let Command::ModerateMessage(_) | Command::ChangeFollowers(_) = command {
        return xxh3_64(&encoded);
    }
    let conversation = command.conversation().map(|id| id.as_bytes());
    let subject = conversation.or(command.user().map(|id| id.as_bytes()));
    // The first byte of an encoded command is its tag, which names its kind.
    xxh3_64(&[&encoded[..1], subject.unwrap_or_default()].concat())
}

/// Whether a command needs no step, because a repeated or late attempt cannot undo a later change.
/// Each new command is a step unless it is listed here.
fn is_harmless_when_late(command: &Command) -> bool {
    matches!(
        command,
        // The conversation recognises their repetition, by the message's id or its `seq`.
        Command::SendMessage(_)
            | Command::BeginThread(_)
            | Command::ImportMessage(_)
            // These pay for a change. With a step, a client could repeat a key to avoid paying.
            | Command::SpendBudget(_)
            | Command::CountInvitations(_)
            | Command::ReserveMembership(_)
            // These follow from the present state, or have a version.
            | Command::UpdateContact(UpdateContact { change: ContactChange::Status(_), .. })
            | Command::UpdateFollow(_)
            | Command::EndGrants(_)
            | Command::CompleteNotifications(_)
            // These name a file or an event, whose id never returns.
            | Command::ChangeFile(_)
            | Command::RunTimer(_)
            | Command::ChangeDeadLetter(_)
    )
}

/// Whether a node repeats a command until a delivery has created the user's *row*, their own record
/// of the conversation. Until then, the user's shard answers `ConversationNotFound`.
pub(crate) fn waits_for_row(command: &Command) -> bool {
    matches!(
        command,
        Command::UpdateConversationState(_) | Command::NotifyHidden(_)
    )
}

/// Whether a node or a client removes the cause of this reply, and then repeats the command. A slot
/// must not store the reply, or the repetition would get it again.
pub(crate) fn is_temporary(reply: &Reply, waits_for_row: bool) -> bool {
    match reply {
        Reply::Rejected(CommandError::ConversationNotFound) => waits_for_row,
        Reply::Rejected(
            CommandError::NotDeliveredYet
            // The client repeats the call with a new token. A late attempt has the old token, so it
            // fails again without a stored reply.
            | CommandError::CredentialRevoked
            | CommandError::Offloaded { .. }
            | CommandError::CopiesUnpaid { .. },
        ) => true,
        _ => false,
    }
}
