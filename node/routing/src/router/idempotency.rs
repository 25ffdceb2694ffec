//! Makes the commands of a client's call the steps of its key ([`carillon_core::retries::idempotency`]).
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

/// Runs one attempt of a call. Also returns whether it has ended without any step.
pub async fn with_key<F: Future>(key: IdempotencyKey, call: F) -> (F::Output, bool) {
    let attempt = async { (call.await, STEPS.with(|steps| steps.borrow().is_empty())) };
    STEPS.scope(RefCell::new(Steps::new(key)), attempt).await
}

/// The step of a command; `None` if it needs none, or its call has no key.
pub(super) fn begin_step(slot: Slot, command: &Bytes) -> Option<Step> {
    let begin = |steps: &RefCell<Steps>| {
        let command = Command::decode(command).ok()?;
        steps.borrow_mut().begin(slot, &command)
    };
    STEPS.try_with(begin).ok().flatten()
}

/// Notes the reply to a command for which [`begin_step`] has returned a step.
pub(super) fn end_step(slot: Slot, command: &Bytes, reply: &Reply) {
    if let Ok(command) = Command::decode(command) {
        STEPS.with(|steps| steps.borrow_mut().end(slot, &command, reply));
    }
}
