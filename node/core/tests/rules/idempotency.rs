//! A call with an idempotency key takes effect once, at whichever nodes its attempts arrive.

use std::cell::Cell;

use carillon_core::command::{
    ChangeGroup, CloseIdempotencyKey, ModerateMessage, Numbered, UpdateConversationState,
    required_version,
};
use carillon_core::groups::settings::{GroupChange, Role};
use carillon_core::keys::SlotKeys;
use carillon_core::retries::idempotency::{IdempotencyKey, KEY_LIFETIME_MS};
use carillon_core::retries::numbering::{CommandAttempt, CommandId, CommandNumber, RouterId};
use carillon_core::retries::steps::Steps;
use carillon_core::version::ClusterVersion;
use carillon_core::*;

use crate::rules::chat::{Chat, START, conversation, rejected, user};
use crate::rules::merges::halves;

const MINUTE_MS: i64 = 60_000;

fn key(hash: u128, at: TimestampMs) -> IdempotencyKey {
    IdempotencyKey { at, hash }
}

fn set_role(role: Role) -> Command {
    let member = user("ben");
    Command::from(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Role { member, role },
    })
}

fn team() -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["ben"]);
    chat
}

/// The first command of a new attempt, with a number that its slot has not seen.
fn attempt(key: IdempotencyKey, command: Command) -> Command {
    thread_local!(static NEXT: Cell<u64> = const { Cell::new(1) });
    let slot = command.slot().expect("a slot");
    let (router, number) = (RouterId(1), CommandNumber(NEXT.replace(NEXT.get() + 1)));
    let attempt = CommandAttempt {
        id: CommandId { router, number },
        slot,
        is_resent: false,
        step: Steps::new(key).begin(slot, &command),
    };
    let command = Box::new(command);
    Command::Numbered(Numbered { attempt, command })
}

impl Chat {
    fn promote(&mut self, key: IdempotencyKey) -> Reply {
        let effects = self.apply(attempt(key, set_role(Role::Admin)));
        let is_rejected = matches!(effects.reply, Reply::Rejected(_));
        assert!(!is_rejected || effects.side_effect.is_none());
        effects.reply
    }

    fn close(&mut self, key: IdempotencyKey) -> Reply {
        let slot = conversation("team").slot();
        self.apply(CloseIdempotencyKey { slot, key }).reply
    }

    fn stored_steps(&self) -> usize {
        let keys = SlotKeys(conversation("team").slot());
        keys.steps().all().count(&self.view)
    }
}

fn is_accepted(reply: &Reply) -> bool {
    matches!(reply, Reply::GroupChanged(_))
}

fn is_repeat(reply: &Reply) -> bool {
    matches!(reply, Reply::Rejected(CommandError::AlreadyApplied { .. }))
}

#[test]
fn late_attempt_does_nothing_also_if_the_first_changed_nothing() {
    let mut chat = team();
    let (changing, unchanging) = (key(1, START), key(2, START));
    assert!(is_accepted(&chat.promote(changing)));
    assert!(is_accepted(&chat.promote(unchanging)));
    chat.apply(set_role(Role::Member));
    assert!(is_repeat(&chat.promote(changing)));
    assert!(is_repeat(&chat.promote(unchanging)));
    assert!(is_accepted(&chat.promote(key(3, START))));
}

#[test]
fn rejected_call_does_not_succeed_in_a_late_attempt() {
    let (mut chat, by_shard, by_node) = (Chat::new(), key(1, START), key(2, START));
    let not_found = rejected(CommandError::ConversationNotFound);
    assert_eq!(chat.promote(by_shard), not_found);
    assert_eq!(chat.close(by_node), Reply::Done);
    chat.create("team", "al", &["ben"]);
    assert_eq!(chat.promote(by_shard), not_found);
    assert_eq!(
        chat.promote(by_node),
        rejected(CommandError::AlreadyRejected)
    );
}

#[test]
fn key_is_not_closed_after_an_attempt_has_taken_effect() {
    let mut chat = team();
    assert!(is_accepted(&chat.promote(key(1, START))));
    assert!(is_repeat(&chat.close(key(1, START))));
    assert_eq!(chat.close(key(0, START)), Reply::Done);
}

#[test]
fn command_that_waits_for_a_delivery_keeps_its_step() {
    let (mut chat, key) = (team(), key(1, START));
    let update = Command::from(UpdateConversationState {
        user: user("ben"),
        conversation: conversation("team"),
        change: Default::default(),
    });
    let (mut steps, slot) = (Steps::new(key), user("ben").slot());
    let step = steps.begin(slot, &update);
    let reply = chat.apply(attempt(key, update.clone())).reply;
    assert_eq!(reply, rejected(CommandError::ConversationNotFound));
    steps.end(slot, &update, &reply);
    assert!(steps.is_empty());
    assert_eq!(steps.begin(slot, &update), step);
    chat.deliver_all("team");
    let reply = chat.apply(attempt(key, update)).reply;
    assert!(matches!(reply, Reply::ConversationState(_)), "{reply:?}");
}

#[test]
fn attempts_agree_on_their_steps_although_their_commands_differ() {
    let steps = |commands: &[Command]| {
        let mut steps = Steps::new(key(1, START));
        let ids = commands.iter().map(|command| steps.begin(Slot(7), command));
        Vec::from_iter(ids.map(|step| step.expect("a step").id))
    };
    let twice = steps(&[set_role(Role::Admin), set_role(Role::Admin)]);
    assert_ne!(twice[0], twice[1]);
    assert_eq!(steps(&[set_role(Role::Member)]), twice[..1]);
    // The second attempt finds only the message that the first one has not deleted.
    let delete = |seq| {
        Command::from(ModerateMessage {
            conversation: conversation("team"),
            seq: Seq(seq),
            reactor: None,
        })
    };
    assert_eq!(steps(&[delete(2)]), steps(&[delete(1), delete(2)])[1..]);
}

#[test]
fn key_is_rejected_outside_its_lifetime_and_stores_nothing() {
    let mut chat = team();
    let expired = rejected(CommandError::IdempotencyKeyExpired { now: START });
    for offset_ms in [
        -KEY_LIFETIME_MS - 1,
        KEY_LIFETIME_MS + 1,
        i64::MIN,
        i64::MAX,
    ] {
        assert_eq!(chat.promote(key(1, START.later(offset_ms))), expired);
        assert_eq!(chat.close(key(1, START.later(offset_ms))), expired);
    }
    assert_eq!(chat.stored_steps(), 0);
}

#[test]
fn steps_end_after_their_key_and_a_clock_that_returns_revives_no_call() {
    let mut chat = team();
    // More than one command deletes.
    for hash in 0..600 {
        chat.promote(key(hash, START));
    }
    chat.now = START.later(KEY_LIFETIME_MS);
    chat.run_timers();
    assert!(is_repeat(&chat.promote(key(0, START))));
    chat.now = START.later(KEY_LIFETIME_MS + MINUTE_MS);
    while chat.run_timers() > 0 {}
    assert_eq!(chat.stored_steps(), 0);
    chat.now = START;
    let expired = rejected(CommandError::IdempotencyKeyExpired { now: START });
    assert_eq!(chat.promote(key(0, START)), expired);
    assert!(is_accepted(&chat.promote(key(0, START.later(1)))));
}

#[test]
fn clock_that_was_days_ahead_does_not_stop_a_slot() {
    let mut chat = team();
    chat.now = START.later(2 * 24 * 60 * MINUTE_MS);
    chat.promote(key(1, chat.now));
    chat.now = chat.now.later(KEY_LIFETIME_MS + MINUTE_MS);
    chat.run_timers();
    assert_eq!(chat.stored_steps(), 0);
    chat.now = START;
    assert!(is_accepted(&chat.promote(key(2, START))));
}

#[test]
fn steps_follow_their_slot_to_another_shard() {
    let (mut chat, key) = (team(), key(1, START));
    chat.promote(key);
    let (left, right) = halves();
    let mut halves = [left, right].into_iter();
    let slots = halves.find(|slots| slots.contains(conversation("team").slot()));
    let mut cx = ApplyContext::new(ShardId(2), slots.expect("a half"), START, &mut chat.clock);
    let repeat = attempt(key, set_role(Role::Admin));
    assert!(is_repeat(&apply(&mut chat.view, &mut cx, repeat).reply));
}

#[test]
fn command_with_a_step_needs_version_2() {
    let command = attempt(key(1, START), set_role(Role::Admin));
    assert_eq!(required_version(&command.encoded()), ClusterVersion::V2);
}
