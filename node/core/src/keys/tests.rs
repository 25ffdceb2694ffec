//! Tests the layout and the order of keys, and that the parsers invert the builders.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::annotations::{Reaction, Revision};
use crate::ids::{ClientMessageId, ConversationId, DeviceId, InboxSeq, Seq, UserId};
use crate::support::SupportState;
use crate::timers::Timer;
use crate::webhooks::{EventId, TimelineId};

fn user(id: &str) -> UserId {
    UserId::copied(id).expect("a valid user id")
}

fn group(id: &str) -> ConversationId {
    ConversationId::copied(id).expect("a valid conversation id")
}

fn within(range: &KeyRange, key: &Key) -> bool {
    range.from[..] <= key[..] && key[..] < range.to[..]
}

/// Checks the slot, the kind and the rest of a key. In `rest`, `#` stands for the seven zero bytes
/// with which a small `u64` begins.
#[track_caller]
fn assert_layout(key: &[u8], slot: Slot, kind: u8, rest: &str) {
    let rest = rest.replace('#', &"\0".repeat(7));
    let expected = [&slot.0.to_be_bytes()[..], &[kind], rest.as_bytes()].concat();
    assert_eq!(key, expected, "kind {kind}");
    assert_eq!((slot_of(key), kind_of(key)), (Some(slot), Some(kind)));
}

#[test]
fn conversation_keys_keep_their_stored_bytes() {
    let (team, al, seq, at) = (group("team"), user("al"), Seq(7), TimestampMs(9));
    let id = ClientMessageId::copied("m1").expect("valid");
    let reaction = Reaction::parse("+1").expect("valid");
    let keys = ConversationKeys::new(&team);
    let check = |key: &[u8], kind, rest| assert_layout(key, team.slot(), kind, rest);
    check(&keys.info(), 1, "team\0");
    check(&keys.head(), 2, "team\0");
    check(&keys.member(&al), 3, "team\0al");
    check(&keys.message(seq), 4, "team\0#\x07");
    check(&keys.dedup(&al, &id), 5, "team\0al\0m1");
    check(&keys.outbox(), 6, "team\0");
    check(&keys.edit_record(seq, 3), 7, "team\0#\x07\0\0\0\x03");
    check(&keys.reader(&al), 8, "team\0al");
    check(&keys.hidden(&al, 2), 9, "team\0al\0#\x02");
    check(&keys.reaction(seq, &reaction, &al), 10, "team\0#\x07+1\0al");
    check(&keys.own_reactions(seq, &al), 10, "team\0#\x07\0al");
    check(&keys.pin(seq), 11, "team\0#\x07");
    check(&keys.timeline_only(2), 12, "team\0#\x02");
    check(&keys.timeline_only_sent(&al, 2), 13, "team\0al\0#\x02");
    let mentions = |user| keys.timeline_only_mentions(user, 2);
    check(&mentions(Some(&al)), 14, "team\0al\0#\x02");
    check(&mentions(None), 14, "team\0\0#\x02");
    check(&keys.relation(), 15, "team\0");
    check(&keys.webhook(), 26, "team\0");
    check(&keys.join_request(&al), 29, "team\0al");
    check(&keys.awaiting_reader(seq), 30, "team\0#\x07");
    check(&keys.expiring(at, seq), 32, "#\x09\x01team\0#\x07");
    check(&keys.trimming(at), 32, "#\x09\x02team\0");
    check(&keys.trimming(TimestampMs(-1)), 32, "#\0\x02team\0");
    check(&keys.purging(at, seq), 32, "#\x09\x05team\0#\x07");
    check(&keys.support(), 33, "team\0");
    let queued = keys.queued(SupportState::Open, at, &al);
    check(&queued, 34, "team\0\x02#\x09al");
    let event = EventId::parse("message_created/team/7").expect("an event");
    check(&dead_letter(at, &event), 37, "#\x09\x01team\0#\x07");
    check(&keys.offloaded(seq), 38, "team\0#\x07");
    check(&keys.annotations(seq), 39, "team\0#\x07");
    check(&keys.revision(Revision(7)), 40, "team\0#\x07");
    let deleted = keys.entry_class(EntryClass::Deleted, 2);
    check(&deleted, 41, "team\0\x03#\x02");
    check(&keys.invitation(&al), 43, "team\0al");
    check(&keys.departure(&al), 44, "team\0al");
    check(&keys.invite_code(), 45, "team\0");
}

#[test]
fn user_keys_keep_their_stored_bytes() {
    let (team, al, bo, at) = (group("team"), user("al"), user("bo"), TimestampMs(9));
    let id = ClientMessageId::copied("m1").expect("valid");
    let device = DeviceId::copied("d1").expect("valid");
    let keys = UserKeys::new(&al);
    let check = |key: &[u8], kind, rest| assert_layout(key, al.slot(), kind, rest);
    let block = |kind| keys.block(kind, &team, 2);
    check(&keys.inbox_head(), 16, "al\0");
    check(&keys.inbox(InboxSeq(7)), 17, "al\0#\x07");
    check(&keys.row(&team), 18, "al\0team");
    check(&keys.cursor(&device), 19, "al\0d1");
    check(&block(BlockKind::Discounted), 20, "al\0team\0#\x02");
    check(&block(BlockKind::Mentioned), 21, "al\0team\0#\x02");
    check(&keys.draft(&team), 22, "al\0team");
    check(&keys.large(&team), 23, "al\0team");
    check(&keys.contact(&bo), 24, "al\0bo");
    check(&keys.device(&device), 25, "al\0d1");
    check(&keys.webhook(), 27, "al\0");
    check(&keys.user(), 28, "al\0");
    check(&keys.scheduled(&id), 31, "al\0m1");
    check(&keys.sending(at, &id), 32, "#\x09\x03al\0m1");
    check(&keys.expiring(at, InboxSeq(7)), 32, "#\x09\x04al\0#\x07");
    check(&keys.expired(), 35, "al\0");
    check(&block(BlockKind::ExpiredUnread), 36, "al\0team\0#\x02");
    let event = EventId::parse("message_missed/al/7").expect("an event");
    check(&dead_letter(at, &event), 37, "#\x09\x02al\0#\x07");
    check(&keys.settings(), 42, "al\0");
    check(&keys.budget(), 46, "al\0");
    check(&keys.contacted(&bo), 47, "al\0bo");
    check(&keys.blocker(&bo), 48, "al\0bo");
    check(&keys.blocked(), 49, "al\0");
    check(&keys.upload_budget(), 50, "al\0");
}

#[test]
fn longest_keys_fit() {
    let (a, b) = (user(&"a".repeat(128)), user(&"b".repeat(128)));
    let direct = ConversationId::direct(&a, &b);
    let message = ClientMessageId::copied(&"m".repeat(64)).expect("valid");
    let keys = ConversationKeys::new(&direct);
    assert!(keys.dedup(&a, &message).len() <= KEY_BYTES_MAX);
    let reaction = Reaction::parse("r".repeat(REACTION_BYTES_MAX)).expect("valid");
    assert_eq!(keys.reaction(Seq(1), &reaction, &a).len(), KEY_BYTES_MAX);
    assert!(UserKeys::new(&a).row(&direct).len() <= KEY_BYTES_MAX);
    assert!(keys.members(Some(&b)).from.len() <= KEY_BYTES_MAX);
}

#[test]
fn long_keys_have_same_layout_and_order() {
    for length in [1, 20, 30, 40, 64, 128] {
        let (a, b) = (user(&"a".repeat(length)), user(&"b".repeat(length)));
        let direct = ConversationId::direct(&a, &b);
        let keys = ConversationKeys::new(&direct);
        let slot = direct.slot().0.to_be_bytes();
        let expected = [&slot[..], &[MEMBER], direct.as_bytes(), &[0], b.as_bytes()].concat();
        assert_eq!(keys.member(&b)[..], expected);
        assert!(within(&keys.members(None), &keys.member(&b)));
        let after = keys.members(Some(&a));
        assert!(!within(&after, &keys.member(&a)) && within(&after, &keys.member(&b)));
    }
}

#[test]
fn key_ranges_contain_exactly_their_keys() {
    let (team, team2) = (group("team"), group("team2"));
    let keys = ConversationKeys::new(&team);
    let (al, bo) = (user("al"), user("bo"));
    let all = keys.members(None);
    assert!(within(&all, &keys.member(&al)) && within(&all, &keys.member(&bo)));
    assert!(!within(&all, &ConversationKeys::new(&team2).member(&al)));
    let after = keys.members(Some(&al));
    assert!(!within(&after, &keys.member(&al)) && within(&after, &keys.member(&bo)));
    assert!(within(&after, &keys.member(&user("al-"))));

    let range = keys.messages(Seq(2), Seq(3));
    let inside = [1, 2, 3, 4].map(|seq| within(&range, &keys.message(Seq(seq))));
    assert_eq!(inside, [false, true, true, false]);
    let open = keys.messages(Seq(2), Seq(u64::MAX));
    assert!(within(&open, &keys.message(Seq(u64::MAX))));

    let range = keys.revisions_after(Revision(255));
    let revisions = [254, 255, 256, u64::MAX].map(Revision);
    let inside = revisions.map(|revision| within(&range, &keys.revision(revision)));
    assert_eq!(inside, [false, false, true, true]);
    let other = ConversationKeys::new(&team2).revision(Revision(256));
    assert!(!within(&range, &other));

    let user_keys = UserKeys::new(&al);
    let range = user_keys.inbox_after(InboxSeq(2));
    let inside = [1, 2, 3].map(|seq| within(&range, &user_keys.inbox(InboxSeq(seq))));
    assert_eq!(inside, [false, false, true]);

    let range = outbox_of_slot(team.slot(), None);
    assert!(within(&range, &keys.outbox()));
    let range = outbox_of_slot(team.slot(), Some(&team));
    assert!(!within(&range, &keys.outbox()));
}

#[test]
fn key_parsers_invert_key_builders() {
    let (team, al) = (group("direct:al,bo"), user("al"));
    let keys = ConversationKeys::new(&team);
    assert_eq!(parse_message(&keys.message(Seq(9))), Ok(Seq(9)));
    for key in [
        keys.message(Seq(9)),
        keys.edit_record(Seq(9), 3),
        keys.offloaded(Seq(9)),
    ] {
        assert_eq!(parse_message_position(&key), Ok((team.clone(), Seq(9))));
    }
    assert!(parse_message_position(&keys.head()).is_err());
    assert_eq!(parse_revision(&keys.revision(Revision(9))), Ok(Revision(9)));
    assert!(parse_revision(&keys.annotations(Seq(9))).is_err());
    assert_eq!(parse_head(&keys.head()), Ok(team.clone()));
    assert_eq!(parse_user(&UserKeys::new(&al).user()), Ok(al.clone()));
    assert_eq!(parse_member(&keys.member(&al)), Ok(al.clone()));
    assert_eq!(parse_outbox(&keys.outbox()), Ok(team.clone()));
    let user_keys = UserKeys::new(&al);
    let entry = user_keys.inbox(InboxSeq(5));
    assert_eq!(parse_inbox(&entry), Ok(InboxSeq(5)));
    let row = user_keys.row(&team);
    assert_eq!(parse_row(&row), Ok(team.as_bytes()));
    assert!(parse_inbox(&row).is_err());
    let timeline = TimelineId::Conversation(team.clone());
    assert_eq!(parse_webhook(&keys.webhook()), Ok(timeline));
    let timeline = TimelineId::Inbox(al.clone());
    assert_eq!(parse_webhook(&user_keys.webhook()), Ok(timeline));
    assert!(parse_webhook(&row).is_err());
    let (at, id) = (
        TimestampMs(7),
        ClientMessageId::copied("m1").expect("valid"),
    );
    let queued = keys.queued(SupportState::Waiting, at, &al);
    assert_eq!(parse_queued(&queued), Ok((at, al.clone())));
    let queue = |state, after| within(&keys.queue(state, after), &queued);
    assert!(queue(SupportState::Waiting, None) && !queue(SupportState::Open, None));
    assert!(!queue(SupportState::Waiting, Some(&(at, al.clone()))));
    let timers = [
        (
            keys.expiring(at, Seq(9)),
            Timer::Expire(team.clone(), Seq(9)),
        ),
        (
            keys.purging(at, Seq(9)),
            Timer::PurgeReactions(team.clone(), Seq(9)),
        ),
        (keys.trimming(at), Timer::Trim(team.clone())),
        (
            user_keys.sending(at, &id),
            Timer::Send(al.clone(), id.clone()),
        ),
        (
            user_keys.expiring(at, InboxSeq(9)),
            Timer::ExpireInbox(al.clone(), InboxSeq(9)),
        ),
    ];
    for (key, timer) in timers {
        assert!(within(&timers_of_slot(timer.slot(), None), &key));
        assert_eq!(parse_timer(&key), Ok((at, timer)));
        assert!((0..ID_AT + 11).all(|end| parse_timer(&key[..end]).is_err()));
    }
    assert_eq!(parse_scheduled(&user_keys.scheduled(&id)), Ok(id));
    assert_eq!(parse_join_request(&keys.join_request(&al)), Ok(al.clone()));
    assert!(parse_message(&[]).is_err());
    assert!(parse_member(&[0, 0, MEMBER, b'a']).is_err());
}

/// Short ids of characters that separate parts elsewhere. Keys without a proper separator would
/// soon collide.
fn any_user() -> impl Strategy<Value = UserId> {
    "[ab:|#@~!]{1,3}".prop_map(|id| user(&id))
}

proptest! {
    #[test]
    fn keys_keep_ids_apart_and_in_order(
        [a, b] in [any_user(), any_user()],
        [c, d] in [any_user(), any_user()],
    ) {
        let pair = |one: &UserId, other: &UserId| BTreeSet::from([one.clone(), other.clone()]);
        let (first, second) = (ConversationId::direct(&a, &b), ConversationId::direct(&c, &d));
        let is_same = pair(&a, &b) == pair(&c, &d);
        prop_assert_eq!(first == second, is_same);

        let row = UserKeys::new(&a).row(&first);
        prop_assert_eq!(row[..] == UserKeys::new(&c).row(&second)[..], is_same && a == c);
        prop_assert_eq!(parse_row(&row), Ok(first.as_bytes()));

        let keys = ConversationKeys::new(&first);
        let member = keys.member(&a);
        let other = ConversationKeys::new(&second).member(&c);
        prop_assert_eq!(member[..] == other[..], is_same && a == c);
        prop_assert_eq!(member[..].cmp(&keys.member(&c)[..]), a.cmp(&c));
        prop_assert_eq!(parse_member(&member), Ok(a.clone()));

        for timeline in [TimelineId::Conversation(first), TimelineId::Inbox(a)] {
            let (at, event) = (TimestampMs(7), EventId { timeline, seq: 9 });
            prop_assert_eq!(EventId::parse(&event.to_string()), Some(event.clone()));
            prop_assert_eq!(parse_dead_letter(&dead_letter(at, &event)), Ok((at, event)));
        }
    }
}
