//! Makes the commands of a client's call the steps of its key ([`carillon_core::retries::idempotency`]).
//!
//! A client sends the same idempotency key with each attempt of a call. One call may cause several
//! commands, so each gets a *step*: the key, and an id that is the same in each attempt. The shard
//! stores the reply under the step, and answers a repeated step without applying it again. The
//! router calls [`begin_step`] before a command, and [`end_step`] after its reply. Commands of a
//! task that the call spawns get no step.
//!
//! Owner of the state: the task that runs the call. So no handler has to pass the key on.

use std::cell::RefCell;

use bytes::Bytes;
use carillon_core::command::Command;
use carillon_core::ids::Slot;
use carillon_core::reply::Reply;
use carillon_core::retries::idempotency::{IdempotencyKey, Step};
use carillon_core::retries::steps::Steps;

tokio::task_local! {
    /// The steps of the call that this task runs.
    static STEPS: RefCell<Steps>;
}

/// Runs one attempt of a call. Also returns whether it has ended without any step. No shard knows
/// the key then, so after a rejection the caller must keep a late attempt from succeeding.
pub async fn with_key<F: Future>(key: IdempotencyKey, call: F) -> (F::Output, bool) {
    let attempt = async { (call.await, STEPS.with(|steps| steps.borrow().is_empty())) };
    STEPS.scope(RefCell::new(Steps::new(key)), attempt).await
}

/// The step of a command; `None` if it needs none, or its call has no key.
pub(super) fn begin_step(slot: Slot, command: &Bytes) -> Option<Step> {
    let begin = |steps: &RefCell<Steps>| {
        // Only calls with a key pay for the decoding. The shard rejects a command that fails here.
        let command = Command::decode(command).ok()?;
        steps.borrow_mut().begin(slot, &command)
    };
    STEPS.try_with(begin).ok().flatten()
}

/// Notes the reply to a command. After a temporary rejection, its repetition gets the same step.
/// Call it only if [`begin_step`] has returned a step: it panics outside of [`with_key`].
pub(super) fn end_step(slot: Slot, command: &Bytes, reply: &Reply) {
    if let Ok(command) = Command::decode(command) {
        STEPS.with(|steps| steps.borrow_mut().end(slot, &command, reply));
    }
}
