//! The cost of notifications. The model has their rules.

use carillon_core::command::Deliver;
use carillon_core::delivery::DeliveryInfo;
use carillon_core::{Seq, TimestampMs};

use crate::chat::{Chat, conversation, read_through, user, users};

#[test]
fn users_without_push_targets_cost_no_read_and_no_write() {
    let costs = [None, Some(3_000)].map(|push_delay_ms| {
        let mut chat = Chat {
            push_delay_ms,
            ..Chat::new()
        };
        chat.create("team", "al", &["bo"]);
        chat.deliver_all("team");
        let (_, delivery) = chat.apply_counted(Deliver {
            conversation: conversation("team"),
            seq: Seq(2),
            at: TimestampMs(chat.now.0 + 1),
            sender: user("al"),
            countable: true,
            delivery_info: DeliveryInfo::default(),
            users: users(&["al", "bo"]),
            leaving: Vec::new(),
        });
        let (_, read) = chat.apply_counted(read_through("team", "bo", 2, None));
        (delivery, read)
    });
    assert_eq!(costs[0], costs[1]);
}
