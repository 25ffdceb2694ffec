//! Tests the layout and the order of keys, and that the parsers invert the builders.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::files::FileTimer;
use crate::ids::{ClientMessageId, ConversationId, DeviceId, InboxSeq, MessageId, Seq, UserId};
use crate::jobs::timers::Timer;
use crate::jobs::{Due, Job, Priority};
use crate::moderation::reports::{ReportId, ReportState};
use crate::names::{Term, UserList};
use crate::notifications::Subject;
use crate::notifications::push::TokenHash;
use crate::support::SupportState;
use crate::tenants::Tenancy;
use crate::timeline::annotations::{REACTION_BYTES_MAX, Reaction, Revision};
use crate::webhooks::{EventId, TimelineId};

fn user(id: &str) -> UserId {
    UserId::copied(id).expect("a valid user id")
}

fn group(id: &str) -> ConversationId {
    ConversationId::copied(id).expect("a valid conversation id")
}

fn within<I, R>(range: &KeyRange<I, R>, key: &Key<R>) -> bool {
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
    check(&keys.members().key(&al), 3, "team\0al");
    check(&keys.messages().key(seq), 4, "team\0#\x07");
    check(&keys.dedups(&al).key(&id), 5, "team\0al\0m1");
    check(&keys.outbox(), 6, "team\0");
    check(
        &keys.edit_records().key((seq, 3)),
        7,
        "team\0#\x07\0\0\0\x03",
    );
    check(&keys.readers().key(&al), 8, "team\0al");
    check(&keys.hidden(&al).key(2), 9, "team\0al\0#\x02");
    check(
        &keys.reactions(seq, &reaction).key(&al),
        10,
        "team\0#\x07+1\0al",
    );
    check(&keys.own_reactions(seq).key(&al), 10, "team\0#\x07\0al");
    check(&keys.pins().key(seq), 11, "team\0#\x07");
    check(&keys.timeline_only().key(2), 12, "team\0#\x02");
    check(&keys.timeline_only_sent(&al).key(2), 13, "team\0al\0#\x02");
    let mentions = |user| keys.timeline_only_mentions(user).key(2);
    check(&mentions(Some(&al)), 14, "team\0al\0#\x02");
    check(&mentions(None), 14, "team\0\0#\x02");
    check(&keys.relation(), 15, "team\0");
    check(&keys.webhook(), 26, "team\0");
    check(&keys.join_requests().key(&al), 29, "team\0al");
    check(&keys.awaiting_readers().key(seq), 30, "team\0#\x07");
    check(&keys.expiring(at, seq), 55, "\x04#\x09\x05\x01team\0#\x07");
    check(&keys.trimming(at), 55, "\x04#\x09\x05\x02team\0");
    check(&keys.trimming(TimestampMs(-1)), 55, "\x04#\0\x05\x02team\0");
    check(&keys.purging(at, seq), 55, "\x04#\x09\x05\x05team\0#\x07");
    check(&keys.support(), 33, "team\0");
    let queued = keys.queue(SupportState::Open).key((at, al.clone()));
    check(&queued, 34, "team\0\x02#\x09al");
    let event = EventId::parse("message_created/team/7").expect("an event");
    check(
        &SlotKeys(team.slot()).dead_letters().key((at, event)),
        37,
        "#\x09\x01team\0#\x07",
    );
    let (slot, kind) = (
        SlotKeys(team.slot()),
        crate::records::ConversationKind::Group,
    );
    check(
        &slot.offload_timers().key((kind, (at, team.clone()))),
        126,
        "\x02#\x09team",
    );
    check(
        &slot.segment_uses().key(crate::tiers::SegmentId(7)),
        127,
        "#\0#\x07",
    );
    check(&keys.offloaded().key(seq), 38, "team\0#\x07");
    check(&keys.annotations().key(seq), 39, "team\0#\x07");
    check(&keys.revisions().key(Revision(7)), 40, "team\0#\x07");
    let deleted = keys.entry_class(EntryClass::Deleted).key(2);
    check(&deleted, 41, "team\0\x03#\x02");
    check(&keys.invitations().key(&al), 43, "team\0al");
    check(&keys.departures().key(&al), 44, "team\0al");
    check(&keys.invite_code(), 45, "team\0");
    check(&keys.owner(), 82, "team\0");
    let post = keys.feed_messages().key((crate::MessageId(9), seq));
    check(&post, 101, "team\0#\x09#\x07");
    check(&keys.members_marker(), 54, "team\0");
    check(&keys.threads().key(seq), 130, "team\0#\x07");
    check(&keys.joined_threads(&al).key(seq), 131, "team\0al\0#\x07");
    check(&keys.guests().key(&al), 132, "team\0al");
    let thread = group("thread:7,team");
    check(&ConversationKeys::new(&thread).head(), 2, "thread:7,team\0");
    let slot = SlotKeys(team.slot());
    check(&slot.active().key((7, team.clone())), 120, "\0\0\0\x07team");
    check(&slot.last_erasure(), 121, "");
    let acme = crate::tenants::TenantId::from_prefix("acme.").expect("valid");
    check(&slot.tenants().key(&acme), 160, "acme.");
    check(&slot.tenant_walks().key((at, acme)), 161, "#\x09acme.");
    check(&slot.last_commands(), 123, "");
    let step = slot.steps().key((TimestampMs(9), (7_u128, 8_u64)));
    check(&step, 124, "#\x09#\0#\x07#\x08");
    check(&slot.expired_steps(), 125, "");
}

#[test]
fn user_keys_keep_their_stored_bytes() {
    let (team, al, bo, at) = (group("team"), user("al"), user("bo"), TimestampMs(9));
    let id = ClientMessageId::copied("m1").expect("valid");
    let device = DeviceId::copied("d1").expect("valid");
    let keys = UserKeys::new(&al);
    let check = |key: &[u8], kind, rest| assert_layout(key, al.slot(), kind, rest);
    let block = |kind| keys.blocks(kind, &team).key(2);
    check(&keys.inbox_head(), 16, "al\0");
    check(&keys.inbox().key(7), 17, "al\0#\x07");
    check(&keys.rows().key(&team), 18, "al\0team");
    check(&keys.cursors().key(&device), 19, "al\0d1");
    check(&block(BlockKind::Discounted), 20, "al\0team\0#\x02");
    check(&block(BlockKind::Mentioned), 21, "al\0team\0#\x02");
    check(&keys.drafts().key(&team), 22, "al\0team");
    check(&keys.large().key(&team), 23, "al\0team");
    check(&keys.channels().key(&team), 100, "al\0team");
    check(&keys.follows().key(&bo), 95, "al\0bo");
    check(&keys.follow_counts(), 96, "al\0");
    let newest = keys.newest_posts().key((crate::MessageId(9), bo.clone()));
    check(&newest, 97, "al\0#\x09bo");
    check(&keys.popular().key(&bo), 98, "al\0bo");
    check(&keys.indexed_groups().key(&team), 110, "al\0team");
    check(&keys.group_count(), 113, "al\0");
    check(&keys.indexed_group_count(), 111, "al\0");
    let (slot, term) = (SlotKeys(al.slot()), || Term("jo".to_owned()));
    let tenancy = Tenancy::with_separator('.').expect("a separator");
    let tenant = tenancy.index_of("t.al");
    let indexed = |list| slot.user_terms(list).key((term(), al.clone()));
    check(&indexed(UserList::Accounts), 108, "\x01\0jo\0al");
    check(
        &indexed(UserList::Searchable(tenant)),
        108,
        "\x02t.\0jo\0al",
    );
    check(&indexed(UserList::Undecided(tenant)), 108, "\x03t.\0jo\0al");
    check(&indexed(UserList::Members(&team)), 108, "\x04team\0jo\0al");
    check(
        &slot.group_terms(tenant).key((term(), team.clone())),
        109,
        "t.\0jo\0team",
    );
    check(&keys.contacts().key(&bo), 24, "al\0bo");
    check(&keys.devices().key(&device), 25, "al\0d1");
    check(&keys.webhook(), 27, "al\0");
    check(&keys.user(), 28, "al\0");
    check(&keys.ledger_position(), 144, "al\0");
    check(&keys.scheduled().key(&id), 31, "al\0m1");
    check(&keys.sending(at, &id), 55, "\x04#\x09\x05\x03al\0m1");
    check(
        &keys.expiring(at, InboxSeq(7)),
        55,
        "\x04#\x09\x05\x04al\0#\x07",
    );
    check(&block(BlockKind::ExpiredUnread), 36, "al\0team\0#\x02");
    let event = EventId::parse("message_missed/al/7").expect("an event");
    check(
        &SlotKeys(al.slot()).dead_letters().key((at, event)),
        37,
        "#\x09\x02al\0#\x07",
    );
    check(&keys.settings(), 42, "al\0");
    check(&keys.budgets().key(2_u8), 46, "al\0\x02");
    check(&keys.contacted().key(&bo), 47, "al\0bo");
    check(&keys.recent_mentions(), 133, "al\0");
    check(&keys.blockers().key(&bo), 48, "al\0bo");
    check(&keys.blocked(), 49, "al\0");
    check(&keys.push_devices(), 51, "al\0");
    check(&keys.push_targets().key(&device), 52, "al\0d1");
    let subject = Subject::Conversation(team);
    check(&keys.notifications().key(subject), 53, "al\0\x01team");
}

#[test]
fn shard_keys_keep_their_stored_bytes() {
    let keys = SlotKeys(Slot(300));
    let check = |key: &[u8], kind, rest| assert_layout(key, Slot(300), kind, rest);
    check(&keys.token_owners().key(TokenHash(7)), 56, "#\0#\x07");
    let custom = Subject::Custom("n1".parse().expect("valid"));
    let (priority, at) = (Priority::Group, TimestampMs(9));
    for (job, rest) in [
        (Job::Notify(user("al"), custom), "\x02#\x09\x01al\0\x02n1"),
        (Job::Members(group("team")), "\x02#\x09\x02team"),
        (
            Job::Mentions(group("team"), Seq(7)),
            "\x02#\x09\x03team\0#\x07",
        ),
        (
            Job::Release(TokenHash(7), MessageId(8)),
            "\x02#\x09\x04#\0#\x07#\x08",
        ),
    ] {
        let key = keys.job(Due { priority, at }, &job);
        check(&key, 55, rest);
        assert_eq!(keys.jobs(priority).parse(&key), Ok((at, job)));
    }
    check(&keys.audit_records().key((at, 7_u64)), 90, "#\x09#\x07");
    let timer = Timer::ExpireAuditRecord(Slot(300), (TimestampMs(8), 7));
    let key = timer.clone().key(at);
    check(&key, 55, "\x04#\x09\x05\x10\0\0\x01\x2c#\x08#\x07");
    assert_eq!(
        keys.jobs(Priority::Timer).parse(&key),
        Ok((at, Job::Timer(timer)))
    );
    let timer = Timer::ExpireSteps(Slot(300));
    let key = timer.clone().key(at);
    check(&key, 55, "\x04#\x09\x05\x14\0\0\x01\x2c");
    let parsed = keys.jobs(Priority::Timer).parse(&key);
    assert_eq!(parsed, Ok((at, Job::Timer(timer))));
    check(&keys.role(), 60, "");
    check(&keys.source_role(), 61, "");
    check(&keys.filters(), 80, "");
    check(&keys.source_shard(), 62, "");
    check(&keys.staged(5).key(7_u64), 63, "\0\0\0\x05#\x07");
}

#[test]
fn timers_of_threads_keep_their_stored_bytes() {
    let (team, thread, al) = (group("team"), group("thread:7,team"), user("al"));
    let check = |user| Timer::CheckThreads(team.clone(), Seq(7), user);
    for (timer, rest) in [
        (check(None), "\x11team\0#\x07"),
        (check(Some(al.clone())), "\x11team\0#\x07al"),
        (Timer::AddMentioned(thread.clone()), "\x12thread:7,team"),
        (
            Timer::CheckGuests(thread.clone(), None),
            "\x15thread:7,team\0",
        ),
        (Timer::ExpireRow(al, thread), "\x13al\0thread:7,team"),
    ] {
        let (slot, at) = (timer.slot(), TimestampMs(9));
        let key = timer.clone().key(at);
        assert_layout(&key, slot, 55, &format!("\x04#\x09\x05{rest}"));
        let jobs = SlotKeys(slot).jobs(Priority::Timer);
        assert_eq!(jobs.parse(&key), Ok((at, Job::Timer(timer))));
    }
}

#[test]
fn thread_has_one_id_in_the_slot_of_its_parent() {
    for parent in ["team", "direct:al,bo", "posts:al", "posts:thread:1"].map(group) {
        let thread = ConversationId::thread(&parent, Seq(42)).expect("a thread");
        assert_eq!(thread, group(&format!("thread:42,{parent}")));
        assert_eq!(thread.slot(), parent.slot());
        assert_eq!(thread.root(), Some((parent, Seq(42))));
    }
    let roots = ["", "0", "01", "+1", "-1", "1a", "10000000000000000"];
    let parents = [
        "",
        "thread:1,team",
        "support:team,al",
        "broadcast:all",
        "direct:bo,al",
    ];
    let roots = roots.map(|root| format!("thread:{root},team"));
    let parents = parents.map(|parent| format!("thread:1,{parent}"));
    for id in roots.iter().chain(&parents) {
        assert!(ConversationId::copied(id).is_err(), "{id}");
    }
}

#[test]
fn report_keys_keep_their_stored_bytes() {
    let (slot, number, at, al) = (Slot(5), MessageId(7), TimestampMs(9), user("al"));
    let (keys, report) = (SlotKeys(slot), ReportId { number, slot });
    let check = |key: &[u8], kind, rest| assert_layout(key, slot, kind, rest);
    check(
        &keys.reports(ReportState::Resolved).key(number),
        72,
        "\x02#\x07",
    );
    check(
        &keys.reported_messages(number).key(Seq(3)),
        73,
        "#\x07#\x03",
    );
    check(
        &keys.reported_originals(number).key(Seq(3)),
        134,
        "#\x07#\x03",
    );
    check(&keys.reporters(number).key(&al), 74, "#\x07al");
    check(&keys.statements(number).key(3_u32), 75, "#\x07\0\0\0\x03");
    check(&keys.reports_about(3).key(number), 76, "#\x03#\x07");
    check(&keys.report_webhooks().key(number), 77, "#\x07");
    let timer = Timer::DeleteReport(report);
    let key = timer.clone().key(at);
    check(&key, 55, "\x04#\x09\x05\x0c\0\0\0\x05#\x07");
    assert_eq!(
        keys.jobs(Priority::Timer).parse(&key),
        Ok((at, Job::Timer(timer)))
    );
    let letter = (
        at,
        EventId::parse("report_created/5-7/1").expect("an event"),
    );
    let key = keys.dead_letters().key(&letter);
    check(&key, 37, "#\x09\x03\0\0\0\x05#\x07#\x01");
    assert_eq!(keys.dead_letters().parse(&key), Ok(letter));
}

#[test]
fn file_keys_keep_their_stored_bytes() {
    use crate::files::{FileUse, Holder, MediaId};

    let (keys, file) = (SlotKeys(Slot(300)), MediaId(7));
    let check = |key: &[u8], kind, rest| assert_layout(key, Slot(300), kind, rest);
    let team = Holder::Conversation(group("team"));
    check(&keys.files().key(file), 64, "#\0#\x07");
    check(
        &keys.file_references(file).key(&team),
        65,
        "#\0#\x07\x01team",
    );
    let ranked = keys.file_audiences(file).key((2, team.clone()));
    check(&ranked, 68, "#\0#\x07\x02\x01team");
    check(&keys.uploads(&user("al")).key(file), 66, "al\0#\0#\x07");
    let used = keys.file_uses(&team).key((file, FileUse::Message(Seq(9))));
    check(&used, 67, "\x01team\0#\0#\x07\x02#\x09");
}

#[test]
fn longest_keys_fit() {
    let (a, b) = (user(&"a".repeat(128)), user(&"b".repeat(128)));
    let direct = ConversationId::direct(&a, &b);
    let thread = ConversationId::thread(&direct, Seq(10_u64.pow(16) - 1)).expect("a thread");
    let message = ClientMessageId::copied(&"m".repeat(64)).expect("valid");
    let keys = ConversationKeys::new(&thread);
    assert!(keys.dedups(&a).key(&message).len() <= KEY_BYTES_MAX);
    let reaction = Reaction::parse("r".repeat(REACTION_BYTES_MAX)).expect("valid");
    assert_eq!(
        keys.reactions(Seq(1), &reaction).key(&a).len(),
        KEY_BYTES_MAX
    );
    assert!(UserKeys::new(&a).rows().key(&thread).len() <= KEY_BYTES_MAX);
    assert!(keys.members().after(Some(&b)).from.len() <= KEY_BYTES_MAX);
}

#[test]
fn long_keys_have_same_layout_and_order() {
    for length in [1, 20, 30, 40, 64, 128] {
        let (a, b) = (user(&"a".repeat(length)), user(&"b".repeat(length)));
        let direct = ConversationId::direct(&a, &b);
        let keys = ConversationKeys::new(&direct);
        let slot = direct.slot().0.to_be_bytes();
        let expected = [&slot[..], &[MEMBER], direct.as_bytes(), &[0], b.as_bytes()].concat();
        assert_eq!(keys.members().key(&b)[..], expected);
        assert!(within(&keys.members().all(), &keys.members().key(&b)));
        let after = keys.members().after(Some(&a));
        assert!(
            !within(&after, &keys.members().key(&a)) && within(&after, &keys.members().key(&b))
        );
    }
}

#[test]
fn key_ranges_contain_exactly_their_keys() {
    let (team, team2) = (group("team"), group("team2"));
    let keys = ConversationKeys::new(&team);
    let (al, bo) = (user("al"), user("bo"));
    let all = keys.members().all();
    assert!(within(&all, &keys.members().key(&al)) && within(&all, &keys.members().key(&bo)));
    assert!(!within(
        &all,
        &ConversationKeys::new(&team2).members().key(&al)
    ));
    let after = keys.members().after(Some(&al));
    assert!(!within(&after, &keys.members().key(&al)) && within(&after, &keys.members().key(&bo)));
    assert!(within(&after, &keys.members().key(user("al-"))));

    let range = keys.messages().between(Seq(2), Seq(3));
    let inside = [1, 2, 3, 4].map(|seq| within(&range, &keys.messages().key(Seq(seq))));
    assert_eq!(inside, [false, true, true, false]);
    let open = keys.messages().between(Seq(2), Seq(u64::MAX));
    assert!(within(&open, &keys.messages().key(Seq(u64::MAX))));

    let range = keys.revisions().after(Some(&Revision(255)));
    let revisions = [254, 255, 256, u64::MAX].map(Revision);
    let inside = revisions.map(|revision| within(&range, &keys.revisions().key(revision)));
    assert_eq!(inside, [false, false, true, true]);
    let other = ConversationKeys::new(&team2).revisions().key(Revision(256));
    assert!(!within(&range, &other));

    let user_keys = UserKeys::new(&al);
    let range = user_keys.inbox().after(Some(&2));
    let inside = [1, 2, 3].map(|page: u64| within(&range, &user_keys.inbox().key(page)));
    assert_eq!(inside, [false, false, true]);

    let markers = || ConversationKeys::in_slot(team.slot(), ConversationKeys::outbox);
    assert!(within(&markers().all(), &keys.outbox()));
    assert!(!within(
        &markers().after(Some(&(team.clone(), ()))),
        &keys.outbox()
    ));
}

#[test]
fn range_ends_after_a_number_whose_last_byte_overflows() {
    let (team, al) = (group("team"), user("al"));
    let keys = ConversationKeys::new(&team);
    let range = keys.reactions_to(Seq(255));
    let inside = [254, 255, 256].map(|seq| {
        let key = keys.own_reactions(Seq(seq)).key(&al);
        (&range.from[..]..&range.to[..]).contains(&&key[..])
    });
    assert_eq!(inside, [false, true, false]);
}

#[test]
fn only_small_and_often_read_kinds_are_cached() {
    let cached = Vec::from_iter((0..=u8::MAX).filter(|kind| is_cached(&[0, 0, *kind])));
    let expected = [
        CONVERSATION_INFO,
        CONVERSATION_HEAD,
        MEMBER,
        OUTBOX,
        READER,
        RELATION,
        INBOX_HEAD,
        CONVERSATION_ROW,
        CURSOR,
        DISCOUNTED,
        MENTIONED,
        WEBHOOK,
        WEBHOOK_INBOX,
        USER,
        USER_SETTINGS,
        BLOCKED,
        PUSH_DEVICES,
        PUSH_TARGET,
        NOTIFICATION,
        ROLE,
        FOLLOW,
        LAST_COMMANDS,
        THREAD,
        JOINED_THREAD,
    ];
    assert_eq!(cached, expected);
    assert!(!is_cached(&[0, 0]));
}

#[test]
fn dead_letter_keys_are_ordered_by_time() {
    for id in ["message_created/direct:ann,bob/7", "message_missed/bob/256"] {
        let event = EventId::parse(id).expect("an event");
        let keys = SlotKeys(event.timeline.slot());
        let key_at = |at| keys.dead_letters().key((TimestampMs(at), event.clone()));
        let (table, key) = (keys.dead_letters(), key_at(9));
        assert_eq!(table.parse(&key), Ok((TimestampMs(9), event.clone())));
        assert!((0..key.len()).all(|end| table.parse(&key[..end]).is_err()));
        let is_since = |at| within(&keys.dead_letters_since(TimestampMs(at)), &key);
        assert_eq!([0, 9, 10].map(is_since), [true, true, false]);
        assert!(key[..] < key_at(256)[..]);
    }
}

#[test]
fn key_parsers_invert_key_builders() {
    let (team, al) = (group("direct:al,bo"), user("al"));
    let keys = ConversationKeys::new(&team);
    let user_keys = UserKeys::new(&al);
    let (message, row) = (keys.messages().key(Seq(9)), user_keys.rows().key(&team));
    assert_eq!(keys.messages().parse(&message), Ok(Seq(9)));
    let messages = ConversationKeys::in_slot(team.slot(), ConversationKeys::messages);
    assert_eq!(messages.parse(&message), Ok((team.clone(), Seq(9))));
    assert!(messages.parse(&keys.head()).is_err());
    let edits = ConversationKeys::in_slot(team.slot(), ConversationKeys::edit_records);
    assert_eq!(
        edits.parse(&keys.edit_records().key((Seq(9), 3))),
        Ok((team.clone(), (Seq(9), 3)))
    );
    assert_eq!(
        keys.revisions().parse(&keys.revisions().key(Revision(9))),
        Ok(Revision(9))
    );
    assert!(
        keys.revisions()
            .parse(&keys.annotations().key(Seq(9)))
            .is_err()
    );
    let heads = ConversationKeys::in_slot(team.slot(), ConversationKeys::head);
    assert_eq!(heads.parse(&keys.head()), Ok((team.clone(), ())));
    assert!(heads.parse(&[&keys.head()[..], b"x"].concat()).is_err());
    let users = UserKeys::in_slot(al.slot(), UserKeys::user);
    assert_eq!(users.parse(&user_keys.user()), Ok((al.clone(), ())));
    assert_eq!(
        keys.members().parse(&keys.members().key(&al)),
        Ok(al.clone())
    );
    assert_eq!(user_keys.inbox().parse(&user_keys.inbox().key(5)), Ok(5));
    assert_eq!(user_keys.rows().parse(&row), Ok(team.clone()));
    assert!(user_keys.inbox().parse(&row).is_err());
    let (at, id) = (
        TimestampMs(7),
        ClientMessageId::copied("m1").expect("valid"),
    );
    let (waiting, position) = (|| keys.queue(SupportState::Waiting), (at, al.clone()));
    let queued = waiting().key(&position);
    assert_eq!(waiting().parse(&queued).as_ref(), Ok(&position));
    assert!(within(&waiting().all(), &queued));
    assert!(!within(&keys.queue(SupportState::Open).all(), &queued));
    assert!(!within(&waiting().after(Some(&position)), &queued));
    let of_file = FileTimer::ReleaseAll(team.clone());
    let timers = [
        (of_file.clone().key(at), Timer::File(of_file)),
        (
            keys.expiring(at, Seq(9)),
            Timer::Expire(team.clone(), Seq(9)),
        ),
        (
            keys.purging(at, Seq(9)),
            Timer::PurgeReactions(team.clone(), Seq(9)),
        ),
        (
            keys.pruning(at, Seq(9)),
            Timer::PruneDedups(team.clone(), Seq(9)),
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
        let slot = timer.slot();
        let priority = match timer {
            Timer::File(_) => Priority::File,
            _ => Priority::Timer,
        };
        let due = Due { priority, at };
        assert_eq!(wakeup_of(&key), Some(Wakeup { slot, due }));
        assert_eq!(timer.clone().key(at)[..], key[..]);
        let jobs = || SlotKeys(slot).jobs(priority);
        assert!(within(&jobs().all(), &key));
        assert_eq!(jobs().parse(&key), Ok((at, Job::Timer(timer))));
        assert!((0..16).all(|end| jobs().parse(&key[..end]).is_err()));
    }
    assert_eq!(
        user_keys.scheduled().parse(&user_keys.scheduled().key(&id)),
        Ok(id)
    );
    assert!(keys.messages().parse(&[]).is_err());
    assert!(keys.members().parse(&[0, 0, MEMBER, b'a']).is_err());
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

        let row = UserKeys::new(&a).rows().key(&first);
        prop_assert_eq!(row[..] == UserKeys::new(&c).rows().key(&second)[..], is_same && a == c);
        prop_assert_eq!(UserKeys::new(&a).rows().parse(&row), Ok(first.clone()));

        let keys = ConversationKeys::new(&first);
        let member = keys.members().key(&a);
        let other = ConversationKeys::new(&second).members().key(&c);
        prop_assert_eq!(member[..] == other[..], is_same && a == c);
        prop_assert_eq!(member[..].cmp(&keys.members().key(&c)[..]), a.cmp(&c));
        prop_assert_eq!(keys.members().parse(&member), Ok(a.clone()));

        for timeline in [TimelineId::Conversation(first), TimelineId::Inbox(a)] {
            let (at, event) = (TimestampMs(7), EventId { timeline, seq: 9 });
            prop_assert_eq!(EventId::parse(&event.to_string()), Some(event.clone()));
            let keys = SlotKeys(event.slot());
            let key = keys.dead_letters().key((at, event.clone()));
            prop_assert_eq!(keys.dead_letters().parse(&key), Ok((at, event)));
        }
    }
}
