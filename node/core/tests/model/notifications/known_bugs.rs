//! Sequences from the bug reports of other chat products.

use carillon_core::Reply;
use carillon_core::command::{ChangeGroup, ChangeMessage, Command, RemoveMembers, RunTimer};
use carillon_core::groups::settings::{GroupChange, SettingsChange};
use carillon_core::notifications::EXPIRY_MS;
use carillon_core::records::ConversationKind::{Channel, Group};
use carillon_core::timeline::delivery::Mentions;
use carillon_core::users::settings::NotificationLevel;

use super::USERS;
use super::sequences::{DIRECT, MINUTE_MS, NOTHING, world};
use super::world::{World, id};
use crate::due::due_timers;

/// Enough for a pass over the members of a large group, and for the pause after it.
const PASS_MS: i64 = 2 * MINUTE_MS;

/// A world with a small group or a large channel `team`, whose messages all notify.
fn team(is_large: bool) -> World {
    let mut world = world();
    let kind = if is_large { Channel } else { Group };
    world.create("team", kind, is_large, &USERS);
    world
}

/// Applies a command that changes `team`, and delivers its entry.
fn change_team(world: &mut World, command: impl Into<Command>) {
    let reply = world.apply(command);
    assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
    world.fan_out(&id("team"));
}

fn by_owner(change: GroupChange) -> ChangeGroup {
    ChangeGroup {
        conversation: id("team"),
        actor: id("al"),
        change,
    }
}

fn expect_next_message_notifies(world: &mut World) {
    let seq = world.say("team", "al");
    assert_eq!(
        world.pass(PASS_MS),
        [format!("bo phone team Message {seq}")]
    );
}

/// <https://github.com/element-hq/element-web/issues/18437>
#[test]
fn each_end_of_a_membership_clears_the_notification_and_the_badge() {
    let removal = |actor: &str| {
        Command::from(RemoveMembers {
            conversation: id("team"),
            actor: id(actor),
            members: vec![id("bo")],
            banned_until: None,
        })
    };
    for is_large in [false, true] {
        let deletion = Command::from(by_owner(GroupChange::Delete));
        for end in [removal("bo"), removal("al"), deletion] {
            let case = format!("large: {is_large}, {end:?}");
            let mut world = team(is_large);
            expect_next_message_notifies(&mut world);
            world.say("team", "al");
            assert_eq!(world.badge(), 2, "{case}");
            change_team(&mut world, end);
            assert_eq!(world.pass(PASS_MS), ["bo phone team Clear"], "{case}");
            assert_eq!(world.badge(), 0, "{case}");
        }
    }
}

/// <https://github.com/matrix-org/synapse/issues/12880>
#[test]
fn trimming_clears_a_notification_and_later_messages_notify() {
    for is_large in [false, true] {
        let mut world = team(is_large);
        let settings = SettingsChange {
            retention_days: Some(1),
            ..SettingsChange::default()
        };
        change_team(&mut world, by_owner(GroupChange::Settings(settings)));
        let read = world.say("team", "al");
        world.read("team", "bo", read);
        expect_next_message_notifies(&mut world);
        assert_eq!(world.pass(2 * EXPIRY_MS), NOTHING, "large: {is_large}");
        let due = due_timers(&world.view, world.now, 100);
        for (at, timer) in due.timers {
            change_team(&mut world, RunTimer { at, timer });
        }
        assert_eq!(
            world.pass(PASS_MS),
            ["bo phone team Clear"],
            "large: {is_large}"
        );
        expect_next_message_notifies(&mut world);
    }
}

/// <https://github.com/RocketChat/Rocket.Chat/issues/17166>
#[test]
fn leader_sends_no_backlog_after_days_without_one() {
    let mut world = team(true);
    world.say(DIRECT, "al");
    world.mention("team", "al", &Mentions::Users(vec![id("bo")]));
    world.now.0 += 2 * EXPIRY_MS;
    world.change_leader();
    assert_eq!(world.pass(PASS_MS), NOTHING);
    expect_next_message_notifies(&mut world);
}

/// <https://github.com/element-hq/element-web/issues/10318>
#[test]
fn edit_that_keeps_or_adds_a_mention_notifies_no_user() {
    for is_large in [false, true] {
        let mut world = team(is_large);
        world.choose_level("team", "bo", NotificationLevel::Mentions);
        let mention = world.mention("team", "al", &Mentions::Users(vec![id("bo")]));
        let plain = world.say("team", "al");
        assert_eq!(
            world.pass(PASS_MS),
            [format!("bo phone team Mention {mention}")]
        );
        for seq in [mention, plain] {
            let edit = ChangeMessage {
                conversation: id("team"),
                actor: id("al"),
                seq,
                // The fields `text` and `mentioned_user_ids` of a `Content`.
                content: Some("\x0a\x02ho\x2a\x02bo".into()),
                window_ms: u64::MAX,
            };
            change_team(&mut world, edit);
            assert_eq!(world.pass(PASS_MS), NOTHING, "large: {is_large}, seq {seq}");
        }
    }
}

/// <https://github.com/mastodon/mastodon/issues/30103>
#[test]
fn phone_that_registers_repeatedly_gets_one_notification() {
    let mut world = world();
    for (device, token) in [
        ("phone", "token"),
        ("phone", "new"),
        ("phone", "new"),
        ("reinstalled", "new"),
    ] {
        world.register("bo", device, token);
    }
    world.say(DIRECT, "al");
    assert_eq!(
        world.pass(MINUTE_MS),
        ["bo reinstalled direct:al,bo Message 1"]
    );
}
