//! Dead letters: webhook events that the application backend rejected. Each slot stores the latest
//! ones, each once, until they are removed.

use carillon_core::apply::SideEffect;
use carillon_core::command::{AdvanceWebhooks, ChangeDeadLetter};
use carillon_core::read;
use carillon_core::webhooks::{
    DEAD_LETTERS_MAX, DeadLetterChange, EventId, TimelineId, WebhookPosition,
};
use carillon_core::*;

use crate::rules::chat::{Chat, conversation};
use crate::rules::webhooks::chat_with_webhooks;

const LIMIT: usize = 100;

fn event(id: &str) -> EventId {
    EventId::parse(id).expect("a valid event id")
}

impl Chat {
    /// Stores a rejected event as a dead letter. Returns the dead letters that were evicted for it.
    fn store_dead_letter(&mut self, id: &str, status: u16) -> Vec<String> {
        let (event, change) = (event(id), DeadLetterChange::Store { status });
        let effects = self.apply(ChangeDeadLetter { event, change });
        assert_eq!(effects.reply, Reply::Done);
        match effects.side_effect {
            Some(SideEffect::DeadLettersEvicted { events }) => {
                events.iter().map(EventId::to_string).collect()
            }
            None => Vec::new(),
            other => panic!("unexpected side effect of a dead letter: {other:?}"),
        }
    }

    fn remove_dead_letter(&mut self, id: &str) {
        let (event, change) = (event(id), DeadLetterChange::Remove);
        let effects = self.apply(ChangeDeadLetter { event, change });
        assert_eq!((effects.reply, effects.side_effect), (Reply::Done, None));
    }

    /// Returns all dead letters, read in pages.
    fn dead_letters(&self, slots: SlotRange, limit: usize) -> Vec<(String, u16)> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let page = read::dead_letters(&self.view, slots, after.as_ref(), limit);
            assert!(page.len() <= limit);
            let Some(last) = page.last() else {
                return all;
            };
            after = Some((last.at, last.id.clone()));
            all.extend(
                page.iter()
                    .map(|letter| (letter.id.to_string(), letter.status)),
            );
        }
    }

    fn rejected(&self) -> Vec<(String, u16)> {
        let all = self.dead_letters(SlotRange::ALL, LIMIT);
        for limit in [1, 2] {
            assert_eq!(self.dead_letters(SlotRange::ALL, limit), all);
        }
        all
    }
}

fn named(all: &[(&str, u16)]) -> Vec<(String, u16)> {
    let all = all.iter();
    all.map(|(id, status)| ((*id).to_owned(), *status))
        .collect()
}

#[test]
fn dead_letter_is_stored_once_until_removed() {
    let mut chat = chat_with_webhooks();
    chat.create("team", "ann", &["bob"]);
    chat.sent("team", "ann", "m1");
    chat.deliver_all("team");
    chat.store_dead_letter("message_created/team/2", 422);
    chat.now.0 += 1;
    chat.store_dead_letter("message_missed/bob/2", 400);
    // After a crash, the same event is sent again and rejected for another reason.
    chat.now.0 += 1;
    chat.store_dead_letter("message_created/team/2", 413);
    let both = named(&[
        ("message_created/team/2", 422),
        ("message_missed/bob/2", 400),
    ]);
    assert_eq!(chat.rejected(), both);
    for _ in 0..2 {
        chat.remove_dead_letter("message_created/team/2");
        assert_eq!(chat.rejected(), both[1..]);
    }
}

#[test]
fn late_dead_letter_is_ignored() {
    let mut chat = chat_with_webhooks();
    chat.create("team", "ann", &["bob"]);
    chat.sent("team", "ann", "m1");
    chat.store_dead_letter("message_created/team/1", 400);
    chat.remove_dead_letter("message_created/team/1");
    let timeline = TimelineId::Conversation(conversation("team"));
    for through in [1, 2] {
        let timeline = timeline.clone();
        let positions = vec![WebhookPosition { timeline, through }];
        chat.apply(AdvanceWebhooks { positions });
        chat.store_dead_letter("message_created/team/1", 400);
        assert_eq!(chat.rejected(), []);
    }
}

#[test]
fn oldest_dead_letters_are_evicted() {
    let mut chat = chat_with_webhooks();
    chat.create("team", "ann", &["bob"]);
    chat.create("other", "ann", &["bob"]);
    chat.store_dead_letter("message_created/other/1", 400);
    let id = |seq| format!("message_created/team/{seq}");
    let last: u64 = DEAD_LETTERS_MAX as u64 + 2;
    for seq in 1..=last {
        if seq > 1 {
            chat.sent("team", "ann", &format!("m{seq}"));
        }
        // The clock of a new leader may be behind the last one.
        chat.now.0 += if seq % 10 == 0 { -5 } else { 1 };
        let evicted = match seq.checked_sub(DEAD_LETTERS_MAX as u64) {
            Some(old @ 1..) => vec![id(old)],
            _ => Vec::new(),
        };
        assert_eq!(chat.store_dead_letter(&id(seq), 400), evicted);
    }
    let kept = chat.rejected();
    // Each slot has its own limit.
    assert_eq!(kept.len(), DEAD_LETTERS_MAX + 1);
    assert_eq!(kept[0].0, "message_created/other/1");
    assert_eq!(kept[1].0, id(3));
    assert_eq!(kept[DEAD_LETTERS_MAX].0, id(last));
}

#[test]
fn dead_letters_of_one_timeline_do_not_evict_those_of_another() {
    let slot = |group: &str| event(&format!("message_created/{group}/1")).slot();
    let mut groups = (0..1_000_000).map(|number| format!("g{number}"));
    let neighbour = groups.find(|group| slot(group) == slot("team"));
    let neighbour = neighbour.expect("a group in the same slot");
    let mut chat = chat_with_webhooks();
    chat.create("team", "ann", &["bob"]);
    chat.create(&neighbour, "eve", &["bob"]);
    chat.store_dead_letter("message_created/team/1", 400);
    for seq in 2..=DEAD_LETTERS_MAX + 3 {
        chat.now.0 += 1;
        chat.sent(&neighbour, "eve", &format!("m{seq}"));
        chat.store_dead_letter(&format!("message_created/{neighbour}/{seq}"), 400);
    }
    let kept = chat.rejected();
    assert_eq!(kept.len(), DEAD_LETTERS_MAX);
    assert_eq!(kept[0].0, "message_created/team/1");
}

#[test]
fn split_shards_keep_their_own_dead_letters() {
    let mut chat = chat_with_webhooks();
    let groups = ["team", "other"];
    for group in groups {
        chat.create(group, "ann", &["bob"]);
        chat.store_dead_letter(&format!("message_created/{group}/1"), 400);
    }
    let slot = |group: &str| conversation(group).slot();
    let at = slot(groups[0]).max(slot(groups[1]));
    let (before, after) = SlotRange::ALL.split(at).expect("the slots can be split");
    for group in groups {
        let id = format!("message_created/{group}/1");
        let (own, other) = if before.contains(slot(group)) {
            (before, after)
        } else {
            (after, before)
        };
        assert_eq!(chat.dead_letters(own, LIMIT), named(&[(&id, 400)]));
        let mut cx = ApplyContext::new(ShardId(1), other, chat.now, &mut chat.clock);
        let remove = ChangeDeadLetter {
            event: event(&id),
            change: DeadLetterChange::Remove,
        };
        let effects = apply(&mut chat.view, &mut cx, remove.into());
        assert_eq!((effects.reply, effects.side_effect), (Reply::Moved, None));
    }
}
