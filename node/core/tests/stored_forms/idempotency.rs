//! The commands and the records of idempotency keys.

use carillon_core::command::{CloseIdempotencyKey, Command};
use carillon_core::ids::{Slot, TimestampMs};
use carillon_core::records::ExpiredSteps;
use carillon_core::reply::{Reply, StepRecord};
use carillon_core::retries::idempotency::{IdempotencyKey, Step};
use carillon_core::retries::numbering::{CommandAttempt, CommandId, CommandNumber, RouterId};

use crate::stored_forms::fixture::Forms;

const KEY: IdempotencyKey = IdempotencyKey {
    at: TimestampMs(400),
    hash: 7,
};

pub const COMMAND: CommandId = CommandId {
    router: RouterId(300),
    number: CommandNumber(301),
};

pub fn commands() -> Vec<Command> {
    let (slot, key) = (Slot(302), KEY);
    vec![Command::from(CloseIdempotencyKey { slot, key })]
}

pub fn add(forms: &mut Forms) {
    forms.add(&CommandAttempt {
        id: COMMAND,
        slot: Slot(302),
        is_resent: false,
        step: Some(Step { key: KEY, id: 9 }),
    });
    forms.add(&StepRecord { reply: Reply::Done });
    forms.add(&ExpiredSteps {
        through: TimestampMs(400),
    });
}
