//! The budget of uploads.

use carillon_core::command::SpendBudget;
use carillon_core::contacts::consent::BUDGET_PERIOD_MS;
use carillon_core::users::budget::Expense;
use carillon_core::{CommandError, Reply, TimestampMs};

use crate::rules::chat::{Chat, rejected, user};

const BUDGET_BYTES: u64 = 100;

fn spend(chat: &mut Chat, uploader: &str, upload: u128, size_bytes: u64) -> Reply {
    let command = SpendBudget {
        user: user(uploader),
        expense: Expense::Upload {
            id: upload,
            size_bytes,
        },
        per_day: BUDGET_BYTES,
    };
    chat.apply(command).reply
}

#[test]
fn user_uploads_at_most_the_budget_in_a_day() {
    let mut chat = Chat::new();
    let until = TimestampMs(chat.now.0 + BUDGET_PERIOD_MS);
    let spent = rejected(CommandError::UploadsLimit {
        max: BUDGET_BYTES,
        until,
    });
    assert_eq!(spend(&mut chat, "al", 1, 60), Reply::Done);
    assert_eq!(spend(&mut chat, "al", 1, 60), Reply::Done, "a retry");
    chat.now = TimestampMs(until.0 - 1);
    assert_eq!(spend(&mut chat, "al", 2, 41), spent);
    assert_eq!(spend(&mut chat, "al", 3, u64::MAX), spent);
    assert_eq!(spend(&mut chat, "al", 4, 40), Reply::Done);
    assert_eq!(spend(&mut chat, "al", 5, 1), spent);
    assert_eq!(spend(&mut chat, "bo", 6, BUDGET_BYTES), Reply::Done);
    chat.now = until;
    assert_eq!(spend(&mut chat, "al", 7, BUDGET_BYTES), Reply::Done);
}
