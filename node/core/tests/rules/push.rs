//! The cost of notifications. The model has their rules.

use carillon_core::command::Deliver;
use carillon_core::jobs::Priority;
use carillon_core::records::ConversationKind;
use carillon_core::timeline::delivery::DeliveryInfo;
use carillon_core::{SLOTS, Seq, TimestampMs, read};

use crate::rules::chat::{Chat, conversation, read_through, user, users};
use crate::rules::notifications::team;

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
        // A read mark looks at the inbox head once more.
        let reads = read.reads - usize::from(push_delay_ms.is_some());
        (delivery, reads, read.writes)
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn pass_tells_each_member_once_by_slot_and_each_page_has_all_shards() {
    let mut chat = team(ConversationKind::Channel, 1);
    let mut members = Vec::from_iter((0..9_000).map(|number| user(&format!("u{number}"))));
    for added in members.chunks(500) {
        chat.add("team", "al", added.to_vec());
    }
    chat.remove("team", "al", &["bo"]);
    chat.push_delay_ms = Some(0);
    chat.sent("team", "al", "post");
    chat.deliver_all("team");
    let (place, mut pages) = ((conversation("team").slot(), Priority::Bulk), Vec::new());
    while let Some(job) = read::due_jobs(&chat.view, place, chat.now, 1, |_| false)
        .jobs
        .pop()
    {
        let plan = read::job_plan(&chat.view, &job).expect("a plan");
        pages.push(plan.notify.expect("members").users);
        chat.apply(plan.advance);
    }
    assert_eq!(pages.len(), 2);
    for page in &pages {
        assert!((0..16).all(|shard| {
            page.iter()
                .any(|user| user.slot().0 / (SLOTS / 16) == shard)
        }));
    }
    let mut told = pages.concat();
    assert!(told.chunk_by(|one, next| one.slot() == next.slot()).count() <= usize::from(SLOTS));
    members.push(user("al"));
    members.sort();
    told.sort();
    assert!(told == members);
}
