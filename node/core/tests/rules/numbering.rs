//! A numbered command takes effect once, however often and however late it is resent.

use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    AdvanceWebhooks, ChangeGroup, CompleteNotifications, Numbered, Offload, TypedCommand as _,
    UpdateReceipt, encode_batch, is_bulk, is_deferrable, offloaded,
};
use carillon_core::groups::settings::{GroupChange, Role};
use carillon_core::keys::SlotKeys;
use carillon_core::retries::numbering::{
    CommandAttempt, CommandId, CommandNumber, NUMBER_KEPT_MS, ROUTERS_KEPT_MAX, RouterId,
};
use carillon_core::tiers::{SegmentId, SegmentLocation};
use carillon_core::*;

use crate::rules::chat::{Chat, START, conversation, rejected, user};
use crate::rules::merges::halves;

/// The first attempt of a command for the group "team", which a router sends at this time.
fn attempt(router: u64, at: TimestampMs) -> CommandAttempt {
    CommandAttempt {
        id: CommandId {
            router: RouterId(router),
            number: CommandNumber::first_at(at),
        },
        slot: conversation("team").slot(),
        is_resent: false,
        step: None,
    }
}

fn resent(first: CommandAttempt) -> CommandAttempt {
    CommandAttempt {
        is_resent: true,
        ..first
    }
}

/// A numbered command, encoded as by a router and decoded as by a replica.
fn numbered(attempt: CommandAttempt, command: impl Into<Command>) -> Command {
    let bytes = Numbered::wrap(attempt, &command.into().encoded());
    Command::decode(&bytes).expect("a valid command")
}

fn set_role(attempt: CommandAttempt, role: Role) -> Command {
    let member = user("ben");
    let change = ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Role { member, role },
    };
    numbered(attempt, change)
}

fn team() -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["ben"]);
    chat
}

#[track_caller]
fn assert_applied(chat: &mut Chat, attempt: CommandAttempt, role: Role) {
    let reply = chat.apply(set_role(attempt, role)).reply;
    assert!(matches!(reply, Reply::GroupChanged(_)), "{reply:?}");
}

#[track_caller]
fn assert_skipped(chat: &mut Chat, attempt: CommandAttempt) {
    let before = chat.view.clone();
    let effects = chat.apply(set_role(attempt, Role::Admin));
    assert_eq!((effects.reply, effects.side_effect), (Reply::Skipped, None));
    assert!(chat.view == before);
}

#[test]
fn resent_command_is_applied_only_if_no_attempt_was() {
    let mut chat = team();
    let promotion = attempt(1, START);
    assert_applied(&mut chat, promotion, Role::Admin);
    // The first attempt of this one was lost, and its router's clock is behind.
    assert_applied(&mut chat, resent(attempt(2, START.later(-5))), Role::Member);
    assert_skipped(&mut chat, resent(promotion));
    assert_skipped(&mut chat, promotion);
    // A command whose call has timed out does not overtake the router's next one.
    assert_applied(&mut chat, attempt(1, START.later(2)), Role::Member);
    assert_skipped(&mut chat, attempt(1, START.later(1)));
}

#[test]
fn rejected_command_does_not_succeed_when_it_is_resent() {
    let (mut chat, promotion) = (Chat::new(), attempt(1, START));
    let reply = chat.apply(set_role(promotion, Role::Admin)).reply;
    assert_eq!(reply, rejected(CommandError::ConversationNotFound));
    chat.create("team", "al", &["ben"]);
    assert_skipped(&mut chat, resent(promotion));
}

#[test]
fn resent_command_is_skipped_after_its_number_is_forgotten() {
    let slot = SlotKeys(conversation("team").slot());
    let kept = |chat: &Chat| slot.last_commands().get(&chat.view).expect("a record").ids;
    let crowd = ROUTERS_KEPT_MAX as u64;
    for (later_ms, routers) in [(NUMBER_KEPT_MS + 1, 1), (1, crowd)] {
        let (mut chat, promotion) = (team(), attempt(0, START));
        assert_applied(&mut chat, promotion, Role::Admin);
        let later = START.later(later_ms);
        chat.now = later;
        for router in 1..=routers {
            assert_applied(&mut chat, attempt(router, later), Role::Member);
        }
        assert_eq!(kept(&chat).len() as u64, routers);
        // The leader's clock goes back.
        chat.now = START;
        assert_skipped(&mut chat, resent(promotion));
        // A router with a late clock still writes, and revives nothing.
        assert_applied(&mut chat, attempt(0, START.later(-1)), Role::Member);
        assert_skipped(&mut chat, resent(promotion));
        assert_applied(&mut chat, resent(attempt(0, later.later(1))), Role::Member);
    }
}

#[test]
fn numbers_follow_their_slot_to_another_shard() {
    let (mut chat, promotion) = (team(), attempt(1, START));
    assert_applied(&mut chat, promotion, Role::Admin);
    // This command does not name its slot itself.
    let (advance, positions) = (attempt(2, START), Vec::new());
    let advance = numbered(advance, AdvanceWebhooks { positions });
    assert_eq!(chat.apply(advance.clone()).reply, Reply::Done);
    let (left, right) = halves();
    for slots in [left, right] {
        for command in [set_role(resent(promotion), Role::Admin), advance.clone()] {
            let mut cx = ApplyContext::new(ShardId(2), slots, chat.now, &mut chat.clock);
            let reply = apply(&mut chat.view, &mut cx, command).reply;
            let expected = if slots.contains(promotion.slot) {
                Reply::Skipped
            } else {
                Reply::Moved
            };
            assert_eq!(reply, expected);
        }
    }
}

/// Leaders and the log archive read these from the bytes of a command.
#[test]
fn numbered_command_keeps_its_properties() {
    let wrap = |command: &[u8]| Numbered::wrap(attempt(u64::MAX, START), command);
    let receipt = UpdateReceipt {
        conversation: conversation("team"),
        user: user("al"),
        seq: Seq(1),
        is_private: false,
    };
    assert!(is_deferrable(&wrap(&receipt.encoded())));
    let reports = Vec::new();
    assert!(is_bulk(&wrap(&CompleteNotifications { reports }.encoded())));
    let offload = Offload {
        conversation: conversation("team"),
        first: Seq(1),
        last: Seq(2),
        checksum: 3,
        location: SegmentLocation {
            segment: SegmentId(4),
            at: 5,
            blocks: Vec::new(),
        },
    };
    let batch = encode_batch(BatchContext::default(), START, &[wrap(&offload.encoded())]);
    assert_eq!(offloaded(batch), Ok(vec![SegmentId(4)]));
    let next = command::required_version(&wrap(&command::NextVersion.encoded()));
    assert_eq!(next, version::ClusterVersion::MAX.next());
}
