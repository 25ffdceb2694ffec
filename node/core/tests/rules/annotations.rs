//! Reactions and pins: their cost, and their records after deletion, erasure and retention.

use carillon_core::apply::MEMBERS_CHANGED_MAX;
use carillon_core::command::{AnnotateMessage, EraseMessage};
use carillon_core::groups::settings::SettingsChange;
use carillon_core::timeline::annotations::{Annotation, OWN_REACTIONS_MAX, Reaction};
use carillon_core::*;

use crate::rules::chat::{Chat, changed, conversation, rejected, unchanged, user};

const DAY_MS: i64 = 24 * 3_600_000;
/// A number of reactions that takes several timers to delete.
const MANY: usize = 2_500;
/// The records of a member's only reaction to a message: the reaction, and the list of own ones.
const RECORDS: usize = 2;

/// Returns a command that pins a message.
pub fn pin(of: &str, actor: &str, seq: u64) -> AnnotateMessage {
    AnnotateMessage {
        conversation: conversation(of),
        actor: user(actor),
        seq: Seq(seq),
        annotation: Annotation::Pin,
        is_set: true,
        reactor: None,
    }
}

/// Returns a command that adds a reaction.
pub fn reaction(of: &str, actor: &str, seq: u64, text: &str) -> AnnotateMessage {
    let reaction = Reaction::parse(text.to_owned()).expect("a valid reaction");
    AnnotateMessage {
        annotation: Annotation::Reaction(reaction),
        ..pin(of, actor, seq)
    }
}

fn member(number: usize) -> String {
    format!("u{number}")
}

impl Chat {
    pub fn react(&mut self, of: &str, actor: &str, seq: u64, text: &str) -> Reply {
        self.apply(reaction(of, actor, seq, text)).reply
    }

    /// Adds and deletes a reaction in turn, for this number of revisions.
    pub fn toggle(&mut self, of: &str, seq: u64, revisions: u64) {
        for turn in 0..revisions {
            let is_set = turn.is_multiple_of(2);
            self.apply(AnnotateMessage {
                is_set,
                ..reaction(of, "al", seq, "🔁")
            });
        }
    }

    /// Returns the number of keys of a kind.
    pub fn keys_of(&self, kind: u8) -> usize {
        let keys = self.view.iter();
        keys.filter(|(key, _)| keys::kind_of(key) == Some(kind))
            .count()
    }

    fn counts(&self, seq: u64) -> Vec<u32> {
        let annotations = read::annotations(&self.view, &conversation("team"), Seq(seq));
        let reactions = annotations.unwrap_or_default().reactions;
        reactions.into_iter().map(|(_, count)| count).collect()
    }

    /// Runs timers until none is due. Returns their number.
    fn purge(&mut self) -> usize {
        let rounds = std::iter::repeat_with(|| self.run_timers());
        rounds.take_while(|timers| *timers > 0).sum()
    }
}

/// Creates a group of `al` and the members from `u1` on. Returns it with the seq of a message of
/// `al`.
fn group(members: usize) -> (Chat, u64) {
    let mut chat = Chat::new();
    chat.create("team", "al", &[]);
    let others: Vec<_> = (1..members).map(|number| user(&member(number))).collect();
    for some in others.chunks(MEMBERS_CHANGED_MAX as usize) {
        chat.add("team", "al", some.to_vec());
    }
    let (seq, _) = chat.sent("team", "al", "m");
    (chat, seq)
}

/// Creates a group in which all members have reacted to a pinned message.
fn popular_message() -> (Chat, u64) {
    let (mut chat, seq) = group(MANY + 1);
    for number in 1..=MANY {
        chat.react("team", &member(number), seq, ["👍", "🎉"][number % 2]);
    }
    chat.apply(pin("team", "al", seq));
    assert_eq!(chat.counts(seq), [MANY as u32 / 2; 2]);
    assert_eq!(chat.keys_of(keys::REACTION), MANY * RECORDS);
    (chat, seq)
}

#[test]
fn reaction_costs_the_same_in_groups_of_any_size() {
    let costs = [10, 500, 100_000].map(|members| {
        let (mut chat, seq) = group(members);
        let team = conversation("team");
        let end = Seq(seq);
        chat.apply(command::AdvanceOutbox {
            items: vec![(team.clone(), end)],
        });
        let first = reaction("team", "u1", seq, "👍");
        let second = reaction("team", "u2", seq, "👍");
        let deletion = AnnotateMessage {
            is_set: false,
            ..first.clone()
        };
        let costs = [first, second, deletion, pin("team", "al", seq)].map(|command| {
            let (effects, cost) = chat.apply_counted(command);
            assert!(matches!(
                effects.side_effect,
                Some(SideEffect::Revised { .. })
            ));
            assert!(cost.writes <= 7, "{cost:?} with {members} members");
            cost
        });
        let summary = read::conversation(&chat.view, &team).expect("the group exists");
        assert_eq!(
            (summary.member_count as usize, summary.last_seq),
            (members, end)
        );
        assert_eq!(
            read::outbox_marker(&chat.view, &team),
            None,
            "nothing must be delivered"
        );
        assert_eq!(chat.keys_of(keys::INBOX), 0);
        costs
    });
    assert_eq!(costs, [costs[0]; 3]);
}

#[test]
fn repeated_reaction_writes_nothing() {
    let (mut chat, seq) = group(10);
    assert_eq!(chat.react("team", "u1", seq, "👍"), changed(1));
    let (effects, cost) = chat.apply_counted(reaction("team", "u1", seq, "👍"));
    assert_eq!(
        (effects.reply, effects.side_effect, cost.writes),
        (unchanged(1), None, 0)
    );
}

#[test]
fn timers_purge_many_reactions_of_a_deleted_message() {
    let (mut chat, seq) = popular_message();
    let (other, _) = chat.sent("team", "al", "other");
    chat.react("team", "u1", other, "👍");
    chat.delete("team", "al", seq);
    assert_eq!(chat.counts(seq), []);
    assert!(
        chat.keys_of(keys::REACTION) > MANY * RECORDS - 100,
        "the deletion itself does little work"
    );
    assert!(chat.purge() > 1);
    assert_eq!(
        (chat.counts(other), chat.keys_of(keys::REACTION)),
        (vec![1], RECORDS)
    );
    // The one job prunes the dedup records.
    assert_eq!(
        [keys::PIN, keys::JOB].map(|kind| chat.keys_of(kind)),
        [0, 1]
    );
}

#[test]
fn timers_purge_many_reactions_of_a_trimmed_message() {
    let (mut chat, seq) = popular_message();
    chat.change_settings(
        "team",
        SettingsChange {
            retention_days: Some(1),
            ..SettingsChange::default()
        },
    );
    chat.deliver_all("team");
    chat.now.0 += 2 * DAY_MS;
    assert!(chat.purge() > 2);
    assert!(read::trimmed_through(&chat.view, &conversation("team")) >= Seq(seq));
    let kinds = [keys::REACTION, keys::ANNOTATIONS, keys::PIN];
    assert_eq!(kinds.map(|kind| chat.keys_of(kind)), [0; 3]);
}

#[test]
fn erasure_deletes_only_the_reactions_of_its_user() {
    let (mut chat, seq) = group(10);
    chat.sent("team", "al", "other");
    for (actor, text) in [("u1", "🎉"), ("u1", "👍"), ("u2", "👍")] {
        chat.react("team", actor, seq, text);
    }
    chat.remove("team", "u1", &["u1"]);
    let team = conversation("team");
    let found = |chat: &Chat| {
        read::unrestricted::messages_by_sender(&chat.view, team.slot(), &[user("u1")], None).reacted
    };
    assert_eq!(found(&chat), [(user("u1"), (team.clone(), Seq(seq)))]);
    chat.apply(EraseMessage {
        conversation: team.clone(),
        sender: user("u1"),
        seq: Seq(seq),
    });
    assert_eq!(found(&chat), []);
    assert_eq!(
        (chat.counts(seq), chat.keys_of(keys::REACTION)),
        (vec![1], RECORDS)
    );
    assert_eq!(chat.react("team", "u2", seq, "👍"), unchanged(4));
}

#[test]
fn one_user_cannot_take_all_places_for_reactions() {
    let (mut chat, seq) = group(3);
    for number in 0..OWN_REACTIONS_MAX {
        chat.react("team", "u1", seq, &format!("spam {number}"));
    }
    let max = OWN_REACTIONS_MAX as u32;
    assert_eq!(
        chat.react("team", "u1", seq, "👍"),
        rejected(CommandError::OwnReactionsLimit { max })
    );
    chat.react("team", "u2", seq, "👍");
    chat.react("team", "u1", seq, "👍");
    assert_eq!(chat.counts(seq)[OWN_REACTIONS_MAX..], [2]);
}

#[test]
fn only_moderators_delete_reactions_of_others() {
    let (mut chat, seq) = group(3);
    chat.react("team", "u1", seq, "spam");
    chat.remove("team", "al", &["u1"]);
    let of_other = |actor, is_set| AnnotateMessage {
        is_set,
        reactor: Some(user("u1")),
        ..reaction("team", actor, seq, "spam")
    };
    assert_eq!(
        chat.apply(of_other("u2", false)).reply,
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.apply(of_other("al", false)).reply, changed(2));
    assert_eq!(
        (chat.counts(seq), chat.keys_of(keys::REACTION)),
        (vec![], 0)
    );
    chat.apply(of_other("al", true));
    let own = read::own_reactions(&chat.view, &conversation("team"), Seq(seq), &user("u1"));
    assert!(own.is_empty(), "no user adds a reaction for another");
}

#[test]
fn pin_ends_when_it_is_removed_or_its_message_is_deleted() {
    let (mut chat, seq) = group(2);
    for is_set in [true, false, true] {
        chat.apply(AnnotateMessage {
            is_set,
            ..pin("team", "al", seq)
        });
        assert_eq!(chat.keys_of(keys::PIN), usize::from(is_set));
    }
    chat.delete("team", "al", seq);
    assert_eq!(chat.keys_of(keys::PIN), 0);
}

/// Unlike the tests with [`MANY`] reactions, this one fits into a baseline log.
#[test]
fn one_timer_purges_the_reactions_that_a_deletion_leaves() {
    let (mut chat, seq) = group(21);
    for number in 1..=20 {
        chat.react("team", &member(number), seq, "👍");
    }
    chat.delete("team", "al", seq);
    assert!(chat.keys_of(keys::REACTION) > 0);
    assert_eq!((chat.purge(), chat.keys_of(keys::REACTION)), (1, 0));
}
