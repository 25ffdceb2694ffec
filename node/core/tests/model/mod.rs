//! Compares the core with a model: a simple chat in memory. Each test applies random commands of a
//! few users in a few conversations, and compares both after every command. A simulated fan-out
//! crashes, restarts from the outbox and repeats deliveries. Simulated devices apply the changes of
//! messages and of conversation lists. A busy group has its own test, and so have support
//! conversations, rooms and broadcasts, consent, the rules of groups, feeds, threads, and
//! notifications.
//!
//! If a test fails, proptest prints the smallest failing case and its seed.

mod annotations;
mod checks;
mod consent;
mod contacts;
mod conversation_state;
mod driver;
mod feeds;
mod group_rules;
mod groups;
mod lists;
mod messages;
mod notifications;
mod offloading;
mod oracle;
mod pages;
mod rooms_and_broadcasts;
mod support;
mod threads;
mod timers;

use std::ops::Range;

use carillon_core::contacts::BlockMode;
use carillon_core::users::settings::NotificationLevel;
use contacts::Relate;
use conversation_state::{Choice, PreferenceChange};
use driver::{Driver, Op, SENDER};
use proptest::prelude::*;
use rooms_and_broadcasts::PublicDriver;
use support::{CUSTOMERS, Help, Step, TEAM};

const USERS: u8 = 5;
/// The number of conversations without the support team and its customers.
const CONVERSATIONS: u8 = 6;
/// The owner of the support team.
const TEAM_LEAD: u8 = 2;

fn any_choice() -> impl Strategy<Value = Choice> {
    let level = prop_oneof![
        Just(NotificationLevel::None),
        Just(NotificationLevel::Mentions),
        Just(NotificationLevel::All),
    ];
    prop::option::weighted(0.8, (level, prop::option::of(1i64..100_000)))
}

fn any_preference_change() -> impl Strategy<Value = PreferenceChange> {
    prop_oneof![
        any::<bool>().prop_map(PreferenceChange::Pinned),
        any::<bool>().prop_map(PreferenceChange::Archived),
        any::<bool>().prop_map(PreferenceChange::MarkedUnread),
        any_choice().prop_map(PreferenceChange::Notifications),
        prop::option::of(0u8..3).prop_map(PreferenceChange::Draft),
    ]
}

fn any_relate() -> impl Strategy<Value = Relate> {
    prop_oneof![
        4 => Just(Relate::Request),
        1 => Just(Relate::Delete),
        2 => Just(Relate::Block(None)),
        1 => Just(Relate::Block(Some(BlockMode::Reject))),
        1 => Just(Relate::Block(Some(BlockMode::Shadow))),
    ]
}

fn any_op(conversation: Range<u8>) -> impl Strategy<Value = Op> {
    let user = 0..USERS;
    let mask = 0u8..(1 << USERS);
    prop_oneof![
        8 => (user.clone(), conversation.clone(), 0u8..12)
            .prop_map(|(sender, conversation, message)| Op::Send { sender, conversation, message }),
        2 => (user.clone(), 0u8..2, mask.clone(), 0u8..2)
            .prop_map(|(creator, group, members, request)| Op::Create { creator, group, members, request }),
        3 => (user.clone(), conversation.clone(), mask.clone())
            .prop_map(|(actor, conversation, members)| Op::Add { actor, conversation, members }),
        3 => (user.clone(), conversation.clone(), mask)
            .prop_map(|(actor, conversation, members)| Op::Remove { actor, conversation, members }),
        1 => (user.clone(), conversation.clone())
            .prop_map(|(actor, conversation)| Op::Leave { actor, conversation }),
        6 => (conversation.clone(), 1u8..6, any::<bool>())
            .prop_map(|(conversation, entries, crash)| Op::FanOut { conversation, entries, crash }),
        2 => (any::<u16>()).prop_map(|which| Op::Redeliver { which }),
        2 => conversation.clone().prop_map(|conversation| Op::Advance { conversation }),
        1 => (conversation.clone(), 0u8..8)
            .prop_map(|(conversation, through)| Op::AdvanceLate { conversation, through }),
        4 => (user.clone(), conversation.clone(), 0u8..20, any::<bool>())
            .prop_map(|(user, conversation, seq, verified)| {
                Op::MarkRead { user, conversation, seq, verified }
            }),
        4 => (user.clone(), conversation.clone(), any_preference_change())
            .prop_map(|(user, conversation, what)| Op::PreferenceChange { user, conversation, what }),
        2 => (user.clone(), conversation.clone(), prop::collection::vec(0u8..20, 1..3), any::<bool>())
            .prop_map(|(user, conversation, seqs, crash)| Op::Hide { user, conversation, seqs, crash }),
        1 => (user.clone(), conversation.clone(), prop::option::of(0u8..20), any::<bool>())
            .prop_map(|(user, conversation, through, crash)| {
                Op::HideThrough { user, conversation, through, crash }
            }),
        4 => (user.clone(), conversation.clone(), 0u8..20, prop::option::of(0u8..3), any::<bool>())
            .prop_map(|(actor, conversation, seq, reaction, is_set)| {
                Op::Annotation { actor, conversation, seq, reaction, is_set }
            }),
        1 => (user.clone(), 0u8..2, 0u8..30)
            .prop_map(|(user, device, inbox_seq)| Op::Ack { user, device, inbox_seq }),
        3 => prop_oneof![
            3 => 0i64..50,
            3 => 0i64..(30 * 3_600_000),
            1 => 0i64..(9 * 24 * 3_600_000),
            3 => -3_600_000i64..0,
        ]
            .prop_map(|ms| Op::Tick { ms }),
        5 => (user.clone(), conversation.clone(), 0u8..20, prop::option::of(0u8..3))
            .prop_map(|(actor, conversation, seq, content)| Op::Change { actor, conversation, seq, content }),
        1 => (user.clone(), conversation.clone(), 0u8..20)
            .prop_map(|(sender, conversation, seq)| Op::Erase { sender, conversation, seq }),
        1 => (conversation.clone(), 0u8..20)
            .prop_map(|(conversation, seq)| Op::Moderate { conversation, seq }),
        2 => (user.clone(), 0u8..60).prop_map(|(user, before)| Op::ExpireInbox { user, before }),
        1 => Just(Op::RunTimers),
        4 => (conversation.clone(), prop_oneof![Just(0), 0i64..(60 * 3_600_000)], any::<bool>())
            .prop_map(|(conversation, age_ms, after_a_week)| {
                Op::Offload { conversation, age_ms, after_a_week }
            }),
        4 => Just(Op::RunTimers),
        2 => (user.clone(), 0u8..2, 0u8..3, 0u8..6)
            .prop_map(|(actor, conversation, days, entries)| {
                Op::Retain { actor, conversation, days, entries }
            }),
        4 => (user.clone(), 2u8..CONVERSATIONS, any_relate(), any::<bool>())
            .prop_map(|(actor, conversation, what, crash)| Op::Relate { actor, conversation, what, crash }),
        1 => any::<u16>().prop_map(|which| Op::UpdateContactAgain { which }),
        2 => (user.clone(), conversation.clone(), user.clone(), 0u8..3)
            .prop_map(|(actor, conversation, member, role)| Op::Role { actor, conversation, member, role }),
        2 => (user.clone(), conversation.clone(), user.clone(), prop_oneof![Just(0), 1u64..100_000])
            .prop_map(|(actor, conversation, member, for_ms)| Op::Mute { actor, conversation, member, for_ms }),
        1 => (user.clone(), conversation.clone(), any::<bool>(), any::<bool>())
            .prop_map(|(actor, conversation, send_permission, add_members_permission)| Op::Rules { actor, conversation, send_permission, add_members_permission }),
        3 => (user.clone(), conversation.clone(), 0u8..6)
            .prop_map(|(actor, conversation, large_group_threshold)| Op::Resize { actor, conversation, large_group_threshold }),
        1 => (user.clone(), conversation.clone(), any::<bool>())
            .prop_map(|(actor, conversation, from_start)| Op::History { actor, conversation, from_start }),
        1 => (user.clone(), any_choice()).prop_map(|(user, choice)| Op::LimitNotifications { user, choice }),
        // Deletions are rare, so that most runs keep both groups.
        1 => (user.clone(), conversation.clone(), 0u8..6)
            .prop_map(|(actor, conversation, die)| match die {
                0 => Op::DeleteGroup { actor, conversation },
                _ => Op::Leave { actor, conversation },
            }),
    ]
}

/// Generates steps in the first group, most of which are allowed: its owner changes members and
/// settings, and senders change their recent messages.
fn any_op_of_busy_group() -> impl Strategy<Value = Op> {
    let (actor, conversation) = (0, 0);
    let (user, other, recent) = (0..USERS, 1..USERS, 8u8..14);
    let reaction = prop::option::weighted(0.8, 0u8..3);
    prop_oneof![
        8 => any_op(0..1),
        12 => (user.clone(), 0u8..30)
            .prop_map(move |(sender, message)| Op::Send { sender, conversation, message }),
        8 => (recent.clone(), prop::option::weighted(0.6, 0u8..3))
            .prop_map(move |(seq, content)| Op::Change { actor: SENDER, conversation, seq, content }),
        12 => (user.clone(), recent.clone(), reaction, prop::bool::weighted(0.8))
            .prop_map(move |(actor, seq, reaction, is_set)| {
                Op::Annotation { actor, conversation, seq, reaction, is_set }
            }),
        2 => (prop_oneof![Just(SENDER), user.clone()], recent.clone())
            .prop_map(move |(sender, seq)| Op::Erase { sender, conversation, seq }),
        1 => recent.clone().prop_map(move |seq| Op::Moderate { conversation, seq }),
        2 => (user, recent).prop_map(move |(user, seq)| {
            Op::Hide { user, conversation, seqs: vec![seq], crash: false }
        }),
        2 => other.clone().prop_map(move |actor| Op::Leave { actor, conversation }),
        1 => other.clone().prop_map(move |member| Op::Role { actor, conversation, member, role: 1 }),
        2 => (other.clone(), 0u64..50_000)
            .prop_map(move |(member, for_ms)| Op::Mute { actor, conversation, member, for_ms }),
        4 => other.prop_map(move |member| Op::Add { actor, conversation, members: 1 << member }),
        1 => (2u8..6).prop_map(move |large_group_threshold| {
            Op::Resize { actor, conversation, large_group_threshold }
        }),
        1 => any::<bool>().prop_map(move |from_start| Op::History { actor, conversation, from_start }),
        1 => (0u8..2, prop_oneof![Just(0), 4u8..12])
            .prop_map(move |(days, entries)| Op::Retain { actor, conversation, days, entries }),
        8 => Just(Op::FanOut { conversation, entries: 9, crash: false }),
        4 => Just(Op::Advance { conversation }),
        2 => prop_oneof![3 => 0i64..70_000, 1 => Just(25 * 3_600_000)].prop_map(|ms| Op::Tick { ms }),
        3 => Just(Op::RunTimers),
    ]
}

/// Generates steps of a support team. Its customers are no members of the team at first.
fn any_step_of_team() -> impl Strategy<Value = Step> {
    let (user, agent, message) = (0..USERS, TEAM_LEAD..USERS, 0u8..12);
    let help = prop_oneof![
        4 => prop::option::weighted(0.8, agent.clone()).prop_map(Help::Assign),
        1 => prop::option::of(user.clone()).prop_map(Help::Assign),
        1 => Just(Help::Close),
        1 => (1u8..6).prop_map(Help::Rate),
    ];
    let (actor, conversation) = (TEAM_LEAD, TEAM);
    prop_oneof![
        6 => any_op(TEAM..CUSTOMERS.end).prop_map(Step::Chat),
        4 => (CUSTOMERS, message.clone()).prop_map(|(conversation, message)| {
            let sender = conversation - CUSTOMERS.start;
            Step::Chat(Op::Send { sender, conversation, message })
        }),
        2 => (agent.clone(), CUSTOMERS, message).prop_map(|(sender, conversation, message)| {
            Step::Chat(Op::Send { sender, conversation, message })
        }),
        3 => (agent, CUSTOMERS, help.clone())
            .prop_map(|(actor, customer, what)| Step::Help { actor, customer, what }),
        1 => (user.clone(), CUSTOMERS, help)
            .prop_map(|(actor, customer, what)| Step::Help { actor, customer, what }),
        1 => (0u8..(1 << USERS)).prop_map(move |members| {
            Step::Chat(Op::Add { actor, conversation, members })
        }),
        2 => user.prop_map(move |member| {
            Step::Chat(Op::Remove { actor, conversation, members: 1 << member })
        }),
    ]
}

fn any_public_op() -> impl Strategy<Value = rooms_and_broadcasts::Op> {
    use rooms_and_broadcasts::Op;
    let (user, place) = (0..USERS, 0u8..3);
    let entry = (user.clone(), place.clone(), 0u8..5);
    prop_oneof![
        8 => (user.clone(), place, 0u8..9).prop_map(|(who, to, message)| Op::Say(who, to, message)),
        2 => entry.clone().prop_map(|(who, of, back)| Op::DeleteMessage(who, of, back)),
        4 => entry.clone().prop_map(|(who, of, back)| Op::Read(who, of, back)),
        2 => entry.prop_map(|(who, of, back)| Op::Hide(who, of, back)),
        1 => user.clone().prop_map(Op::Add),
        1 => user.clone().prop_map(Op::Remove),
        1 => user.clone().prop_map(Op::Leave),
        2 => (user, prop_oneof![Just(0), 1i64..100_000])
            .prop_map(|(who, for_ms)| Op::Mute(who, for_ms)),
        4 => Just(Op::Deliver),
        3 => prop_oneof![0i64..100_000, 0i64..(20 * 24 * 3_600_000)].prop_map(Op::Tick),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn core_matches_model(
        ops in prop::collection::vec(any_op(0..CONVERSATIONS), 1..160),
        boundaries in prop::collection::vec(1usize..9, 1..20),
        large_group_threshold in 0u8..6,
    ) {
        let mut driver = Driver::new();
        // Two groups exist from the start, so `Op::Create` also names existing groups.
        driver.step(&Op::Create { creator: 0, group: 0, members: 0b00110, request: 0 });
        driver.step(&Op::Create { creator: 1, group: 1, members: 0b11001, request: 0 });
        driver.step(&Op::Resize { actor: 1, conversation: 1, large_group_threshold });
        for op in &ops {
            driver.step(op);
            driver.check_step();
        }
        driver.check_end(&boundaries);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 30, ..ProptestConfig::default() })]

    #[test]
    fn busy_group_matches_model(
        ops in prop::collection::vec(any_op_of_busy_group(), 1..160),
        boundaries in prop::collection::vec(1usize..9, 1..20),
        large_group_threshold in 2u8..7,
    ) {
        let mut driver = Driver::new();
        driver.step(&Op::Create { creator: 0, group: 0, members: 0b01110, request: 0 });
        driver.step(&Op::Resize { actor: 0, conversation: 0, large_group_threshold });
        for op in &ops {
            driver.step(op);
            driver.check_step();
        }
        driver.check_end(&boundaries);
    }

    #[test]
    fn support_conversations_match_model(
        steps in prop::collection::vec(any_step_of_team(), 1..160),
        boundaries in prop::collection::vec(1usize..9, 1..20),
    ) {
        let mut driver = Driver::new();
        driver.step(&Op::Create { creator: TEAM_LEAD, group: TEAM, members: 0b11000, request: 0 });
        for step in &steps {
            driver.step_of_team(step);
            driver.check_step();
            driver.check_queue();
        }
        driver.check_end(&boundaries);
    }

    #[test]
    fn rooms_and_broadcasts_match_model(
        ops in prop::collection::vec(any_public_op(), 1..160),
        boundaries in prop::collection::vec(1usize..9, 1..20),
    ) {
        let mut public = PublicDriver::new();
        for op in &ops {
            public.step(op);
            public.check();
        }
        public.deliver();
        public.check_end();
        public.driver.check_replay(&boundaries);
    }
}
