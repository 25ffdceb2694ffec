//! Splits: both shards continue with the previous state, and reject commands for slots of the other
//! one.

use carillon_core::command::{AddMembers, AdvanceOutbox, Deliver, DeliverRun, Split};
use carillon_core::records::{Record, ShardClock};
use carillon_core::reply::MessageSent;
use carillon_core::*;

use crate::baseline;
use crate::rules::chat::{Chat, START, conversation, hello, read_through, user, users};
use crate::rules::merges::halves;

/// The ids of a group and of a user in the first shard after a split, and in the second one.
struct SplitIds {
    group: [String; 2],
    user: [String; 2],
}

fn named(at: Slot) -> SplitIds {
    let find = |prefix: &str, after: bool| {
        let mut ids = (0..10_000).map(|number| format!("{prefix}{number}"));
        ids.find(|id| (Slot::of(id.as_bytes()) >= at) == after)
            .expect("one of 10,000 ids is in this shard")
    };
    SplitIds {
        group: [find("g", false), find("g", true)],
        user: [find("u", false), find("u", true)],
    }
}

fn split(at: Slot) -> Command {
    Split {
        new_shard: ShardId(2),
        at,
        replicas: vec![Replica {
            replica_id: ReplicaId(9),
            node_id: NodeId(1),
        }],
    }
    .into()
}

fn apply_within(
    chat: &mut Chat,
    shard: u32,
    slots: SlotRange,
    command: impl Into<Command>,
) -> Effects {
    let command = command.into();
    let before = baseline::Shard {
        slots,
        ..baseline::Shard::whole(ShardId(shard), chat.clock)
    };
    baseline::record(
        &chat.view,
        before,
        (crate::newest_batch(), chat.now),
        &command,
    );
    let mut cx = ApplyContext::new(ShardId(shard), slots, chat.now, &mut chat.clock)
        .with_batch_context(crate::newest_batch());
    apply(&mut chat.view, &mut cx, command)
}

#[test]
fn split_shards_accept_only_their_own_slots() {
    let (before, after) = halves();
    let at = after.first;
    let names = named(at);
    let mut chat = Chat::new();
    for group in &names.group {
        chat.create(group, "al", &["bo"]);
        assert_eq!(chat.sent(group, "al", "m1").0, 2);
    }
    let effects = apply_within(&mut chat, 1, SlotRange::ALL, split(at));
    assert_eq!(effects.reply, Reply::Done);
    assert!(
        matches!(&effects.side_effect, Some(SideEffect::Split { new_shard, at: slot, replicas })
            if *new_shard == ShardId(2) && *slot == at && replicas.len() == 1)
    );
    // A leader that has not applied the split proposes it again. This has no effect.
    assert_eq!(
        apply_within(&mut chat, 1, before, split(at)).side_effect,
        None
    );

    let state = chat.view.clone();
    for (shard, slots, other) in [(1, before, 1), (2, after, 0)] {
        let deliver = |users: Vec<UserId>| Deliver {
            conversation: conversation("elsewhere"),
            seq: Seq(1),
            at: START,
            sender: user("al"),
            countable: true,
            delivery_info: Default::default(),
            users,
            leaving: Vec::new(),
        };
        for command in [
            Command::from(hello(&names.group[other], "al", "m2")),
            AddMembers {
                conversation: conversation(&names.group[other]),
                actor: user("al"),
                members: users(&["cy"]),
                consent: None,
            }
            .into(),
            read_through(&names.group[other], &names.user[other], 1, None).into(),
            deliver(vec![user(&names.user[other])]).into(),
        ] {
            let effects = apply_within(&mut chat, shard, slots, command);
            assert_eq!((effects.reply, effects.side_effect), (Reply::Moved, None));
        }
        // A late command for the outbox of a conversation that is in the other shard now.
        let late = AdvanceOutbox {
            items: vec![(conversation(&names.group[other]), Seq(2))],
        };
        assert_eq!(
            apply_within(&mut chat, shard, slots, late).reply,
            Reply::Done
        );
        assert!(
            chat.view == state,
            "shard {shard} changed keys of the other shard"
        );
    }
}

#[test]
fn split_shards_continue_with_the_previous_state() {
    let (before, after) = halves();
    let names = named(after.first);
    let mut chat = Chat::new();
    for group in &names.group {
        chat.create(group, "al", &["bo"]);
        chat.sent(group, "al", "m1");
    }
    let clock = ShardClock::decode(&chat.clock.encoded()).expect("the encoded clock decodes");
    let mut ids = Vec::new();
    for (shard, slots, group) in [(1, before, &names.group[0]), (2, after, &names.group[1])] {
        // Each shard starts with a copy of the clock.
        chat.clock = clock;
        let again = apply_within(&mut chat, shard, slots, hello(group, "al", "m1")).reply;
        assert!(matches!(
            again,
            Reply::Sent(MessageSent {
                seq: Seq(2),
                duplicate: true,
                ..
            })
        ));
        match apply_within(&mut chat, shard, slots, hello(group, "al", "m2")).reply {
            Reply::Sent(MessageSent {
                seq: Seq(3),
                message_id,
                duplicate: false,
                ..
            }) => ids.push(message_id),
            other => panic!("the message was not sent: {other:?}"),
        }
    }
    assert_ne!(ids[0], ids[1], "both shards assigned the same message id");
}

#[test]
fn delivery_to_both_sides_of_a_split_is_not_overtaken() {
    let (slots, after) = halves();
    let names = named(after.first);
    let [stays, moved] = [0, 1].map(|side| user(&names.user[side]));
    let (mut chat, both) = (Chat::new(), vec![stays.clone(), moved]);
    let deliver = |seq, users| Deliver {
        conversation: conversation("elsewhere"),
        seq: Seq(seq),
        at: START,
        sender: user("al"),
        countable: true,
        delivery_info: Default::default(),
        users,
        leaving: Vec::new(),
    };
    let run = DeliverRun {
        conversation: conversation("elsewhere"),
        first: Seq(2),
        messages: vec![(START, user("al")); 2],
        users: both.clone(),
    };
    for command in [Command::from(deliver(1, both)), run.into()] {
        assert_eq!(
            apply_within(&mut chat, 1, slots, command).reply,
            Reply::Moved
        );
    }
    // The other user has left the conversation.
    let effects = apply_within(&mut chat, 1, slots, deliver(4, vec![stays]));
    assert!(
        matches!(&effects.side_effect, Some(SideEffect::Delivered { deliveries, .. }) if deliveries[0].unread == 4),
        "{effects:?}"
    );
}
