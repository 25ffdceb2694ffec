//! The queries with which moderators find what a user has written. The model has the deletion.

use std::collections::BTreeSet;

use carillon_core::command::{
    AnnotateMessage, ChangeMessage, ChangeRelation, JoinGroup, ModerateMessage,
};
use carillon_core::contacts::RelationChange;
use carillon_core::groups::settings::{JoinRule, SettingsChange};
use carillon_core::keys::SlotKeys;
use carillon_core::text::Text;
use carillon_core::timeline::annotations::{Annotation, Reaction};
use carillon_core::{Reply, Seq, SlotRange, read};

use crate::rules::chat::{Chat, conversation, user};

const NEWEST: Seq = Seq(u64::MAX);

fn react(chat: &mut Chat, actor: &str, seq: u64) {
    let reply = chat
        .apply(AnnotateMessage {
            conversation: conversation("team"),
            actor: user(actor),
            seq: Seq(seq),
            annotation: Annotation::Reaction(Reaction::parse("+1").expect("a valid reaction")),
            is_set: true,
            reactor: None,
        })
        .reply;
    assert!(matches!(reply, Reply::MessageChanged(_)), "{reply:?}");
}

#[test]
fn moderator_deletes_direct_message_of_any_age() {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let mut chat = Chat::new();
    let (direct, eve) = (conversation("direct:bob,eve"), user("eve"));
    let sender = (&eve, chat.now);
    let seq = Seq(chat.sent("direct:bob,eve", "eve", "insult").0);
    let left = |chat: &Chat| read::sent_since(&chat.view, &direct, sender, NEWEST).0;
    chat.now = chat.now.later(YEAR_MS);
    assert_eq!(left(&chat), [seq].into());
    let deletion = ModerateMessage {
        conversation: direct.clone(),
        seq,
        reactor: None,
    };
    assert_eq!(chat.apply(deletion).reply, Reply::Done);
    assert!(left(&chat).is_empty());
}

#[test]
fn scans_find_what_sender_wrote_edited_or_reacted_to_since_a_time() {
    let mut chat = Chat::new();
    let (team, eve) = (conversation("team"), user("eve"));
    chat.create("team", "al", &["eve"]);
    let [_, edited] = ["kept", "edited"].map(|id| chat.sent("team", "eve", id).0);
    let [early, late] = ["early", "late"].map(|id| chat.sent("team", "al", id).0);
    react(&mut chat, "eve", early);
    chat.now = chat.now.later(1_000);
    let sender = (&eve, chat.now);
    react(&mut chat, "eve", late);
    react(&mut chat, "al", late);
    chat.apply(ChangeMessage {
        conversation: team.clone(),
        actor: eve.clone(),
        seq: Seq(edited),
        content: Some("spam".into()),
        window_ms: u64::MAX,
    });
    let mut expected = BTreeSet::from([Seq(edited)]);
    // More than a page of each.
    for number in 0..300 {
        expected.insert(Seq(chat.sent("team", "eve", &format!("spam{number}")).0));
        let (answer, _) = chat.sent("team", "al", &format!("answer{number}"));
        react(&mut chat, "al", answer);
    }
    let (mut found, mut before) = (BTreeSet::new(), NEWEST);
    while before > Seq(0) {
        let (page, next) = read::sent_since(&chat.view, &team, sender, before);
        found.extend(page);
        before = next;
    }
    assert_eq!(found, expected);
    let (first, next) = read::reacted_since(&chat.view, &team, sender, NEWEST);
    let rest = read::reacted_since(&chat.view, &team, sender, next);
    assert_eq!((first, rest), (vec![], (vec![Seq(late)], Seq(0))));

    chat.apply(ModerateMessage {
        conversation: team.clone(),
        seq: Seq(late),
        reactor: Some(eve.clone()),
    });
    let left = |of: &str| read::own_reactions(&chat.view, &team, Seq(late), &user(of)).len();
    assert_eq!((left("eve"), left("al")), (0, 1));
}

#[test]
fn conversation_is_found_before_its_delivery_and_after_sender_left() {
    let mut chat = Chat::new();
    let (team, eve) = (conversation("team"), user("eve"));
    let lists = |chat: &Chat| {
        let without =
            read::conversations_without_row(&chat.view, SlotRange::ALL, (&eve, chat.now), None);
        let with = read::conversations_with_row(&chat.view, &eve, None);
        (without.items, with.items)
    };
    chat.create("team", "al", &["eve"]);
    chat.sent("team", "eve", "m");
    chat.sent("direct:al,bo", "al", "m");
    chat.remove("team", "eve", &["eve"]);
    assert_eq!(lists(&chat), (vec![team.clone()], vec![]));
    chat.deliver_all("team");
    assert_eq!(lists(&chat), (vec![], vec![team]));
}

#[test]
fn moderator_finds_and_clears_the_texts_of_requests() {
    let mut chat = Chat::new();
    let (team, direct) = (conversation("team"), conversation("direct:al,eve"));
    let eve = user("eve");
    let sender = (&eve, chat.now);
    chat.create("team", "al", &["bo"]);
    let on_request = SettingsChange {
        join_rule: Some(JoinRule::OnRequest),
        ..SettingsChange::default()
    };
    chat.change_settings("team", on_request);
    chat.apply(JoinGroup {
        conversation: team.clone(),
        user: eve.clone(),
        message: Text::cut("an insult"),
        invite_code: Text::default(),
    });
    chat.deliver_all("team");
    chat.apply(ChangeRelation {
        conversation: direct.clone(),
        actor: eve.clone(),
        change: RelationChange::Request(Text::cut("an insult")),
    });
    let listed = read::conversations_without_row(&chat.view, SlotRange::ALL, sender, None);
    assert!(listed.items.contains(&team), "{listed:?}");
    for of in [team, direct] {
        let (found, _) = read::sent_since(&chat.view, &of, sender, NEWEST);
        assert_eq!(found.len(), 1, "{of:?}");
        // A repeated call succeeds, too.
        for &seq in found.iter().chain(&found) {
            let deletion = ModerateMessage {
                conversation: of.clone(),
                seq,
                reactor: None,
            };
            assert_eq!(chat.apply(deletion).reply, Reply::Done);
        }
        let (left, _) = read::sent_since(&chat.view, &of, sender, NEWEST);
        assert!(left.is_empty(), "{of:?}");
    }
    for (key, value) in chat.view.iter() {
        assert!(
            !String::from_utf8_lossy(value).contains("insult"),
            "{key:?}"
        );
    }
}

#[test]
fn activity_index_has_each_conversation_once_at_its_last_change() {
    let mut chat = Chat::new();
    let slot = conversation("group0").slot();
    let ids = (0_u32..).map(|number| format!("group{number}"));
    let mut ids = Vec::from_iter(ids.filter(|id| conversation(id).slot() == slot).take(3));
    ids.sort_unstable();
    for id in &ids {
        chat.create(id, "al", &["eve"]);
        chat.sent(id, "al", "old");
    }
    let active = |chat: &Chat, since| {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page =
                read::active_conversations(&chat.view, SlotRange::ALL, since, after.as_ref(), 1);
            found.extend(page.items.iter().map(|(id, _)| id.as_str().to_owned()));
            after = page.next;
            if after.is_none() {
                return found;
            }
        }
    };
    let start = chat.now;
    chat.now.0 += 7 * 24 * 60 * 60 * 1_000;
    let since = chat.now;
    assert!(active(&chat, since).is_empty());
    chat.sent(&ids[0], "eve", "new");
    chat.apply(AnnotateMessage {
        conversation: conversation(&ids[1]),
        actor: user("al"),
        seq: Seq(2),
        annotation: Annotation::Pin,
        is_set: true,
        reactor: None,
    });
    assert_eq!(active(&chat, since), ids[..2]);
    assert_eq!(active(&chat, start), ids);
    assert_eq!(SlotKeys(slot).active().all().count(&chat.view), ids.len());
}
