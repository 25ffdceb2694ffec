//! Revisions: the changes that a device can ask for, and pages that cost the same after many.

use carillon_core::read::{PageLimit, PageQuery, PageStart};
use carillon_core::records::SEQ_BLOCK;
use carillon_core::timeline::annotations::{CHANGED_MESSAGES_MAX, Revision};
use carillon_core::*;

use crate::rules::annotations::reaction;
use crate::rules::chat::{ChangingView, Chat, conversation, user};
use crate::rules::counting::CountingView;

const CHANGED: u64 = CHANGED_MESSAGES_MAX as u64;
const LIMIT: PageLimit = PageLimit {
    messages: 50,
    bytes: usize::MAX,
};

/// Returns the messages that changed after a revision; none if the device must read all again.
pub fn changes(view: &impl ReadView, of: &str, after: u64) -> Option<Vec<u64>> {
    let changes =
        read::unrestricted::changes(view, &conversation(of), Revision(after), LIMIT, |_| true)?;
    Some(changes.messages.iter().map(|(seq, _)| seq.0).collect())
}

/// Creates a group with this number of messages, from entry 2 on.
fn team(messages: u64) -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    for number in 0..messages {
        chat.sent("team", "al", &format!("m{number}"));
    }
    chat
}

/// Reads a page for `bo`, with its annotations. Returns its seqs and the number of keys read.
fn page(chat: &mut Chat, start: PageStart, without_deleted: bool) -> (Vec<u64>, usize) {
    let (view, team, bo) = (
        CountingView::new(&mut chat.view),
        conversation("team"),
        user("bo"),
    );
    let query = PageQuery {
        start,
        limit: LIMIT,
        min_seq: Seq(0),
        without_deleted,
    };
    let page = crate::reader(&view, &team, &bo)
        .timeline()
        .expect("a member")
        .page(&query);
    let mut seqs = Vec::new();
    for (seq, _) in page.messages {
        read::annotations(&view, &team, seq);
        seqs.push(seq.0);
    }
    (seqs, view.cost().reads)
}

#[test]
fn page_reads_the_same_keys_after_many_reactions() {
    let mut chat = team(100);
    let starts = [
        PageStart::Before(Seq(u64::MAX)),
        PageStart::After(Seq(0)),
        PageStart::Around(Seq(50)),
    ];
    let before = starts.map(|start| page(&mut chat, start, false));
    for seq in 2..=101 {
        chat.toggle("team", seq, 1_001);
    }
    assert_eq!(
        read::revision(&chat.view, &conversation("team")),
        Revision(100_100)
    );
    assert_eq!(starts.map(|start| page(&mut chat, start, false)), before);
}

#[test]
fn page_skips_thousands_of_deletions_with_few_reads() {
    const MESSAGES: u64 = 3_000;
    let mut chat = team(MESSAGES);
    let newest = PageStart::Before(Seq(u64::MAX));
    let (_, reads_before) = page(&mut chat, newest, true);
    let kept = |seq: &u64| seq.is_multiple_of(100) || *seq < 40;
    for seq in (2..=MESSAGES + 1).filter(|seq| !kept(seq)) {
        chat.delete("team", "al", seq);
    }
    let all: Vec<u64> = (1..=MESSAGES + 1).filter(kept).collect();
    let (seqs, reads) = page(&mut chat, newest, true);
    assert!(seqs.iter().eq(all.iter().rev().take(50)), "{seqs:?}");
    // Each block has two bitmaps.
    let blocks = (2 * MESSAGES).div_ceil(SEQ_BLOCK) as usize;
    assert!(
        reads <= reads_before + 2 * blocks,
        "{reads} reads, {reads_before} before"
    );
    assert_eq!(page(&mut chat, PageStart::After(Seq(0)), true).0, all[..50]);
    let (seqs, _) = page(&mut chat, newest, false);
    assert!(seqs.into_iter().eq((1..=MESSAGES + 1).rev().take(50)));
}

#[test]
fn many_changes_of_one_message_cause_no_reset() {
    let mut chat = team(2);
    assert_eq!(changes(&chat.view, "team", 0), Some(vec![]));
    assert_eq!(
        changes(&chat.view, "team", 1),
        None,
        "the revision is beyond the last one"
    );
    chat.react("team", "bo", 2, "👍");
    chat.toggle("team", 3, CHANGED + 1);
    assert_eq!(changes(&chat.view, "team", 0), Some(vec![2, 3]));
    assert_eq!(chat.keys_of(keys::REVISION), 2);
}

#[test]
fn changes_are_reset_after_ten_thousand_changed_messages() {
    let mut chat = team(CHANGED + 1);
    // The first message gets the revisions 1 to 3, and the second one 4.
    chat.toggle("team", 2, 3);
    for seq in 3..=CHANGED + 1 {
        chat.react("team", "bo", seq, "👍");
    }
    let first = |chat: &Chat, after| changes(&chat.view, "team", after).map(|seqs| seqs[0]);
    assert_eq!(first(&chat, 0), Some(2));
    let before = chat.view.clone();
    let (_, cost) = chat.apply_counted(reaction("team", "bo", CHANGED + 2, "👍"));
    assert!(cost.writes <= 7, "{cost:?}");
    assert_eq!((first(&chat, 2), first(&chat, 3)), (None, Some(3)));
    // A query that runs meanwhile has the evicted message, or tells the device to read all again.
    for reads in 0..4 {
        let view = ChangingView {
            before: &before,
            after: &chat.view,
            reads_left: reads.into(),
        };
        let seqs = changes(&view, "team", 0);
        assert!(seqs.is_none_or(|seqs| seqs[0] == 2), "after {reads} reads");
    }
    // An evicted message comes back with its next change.
    chat.react("team", "bo", 2, "🎉");
    assert_eq!((first(&chat, 3), first(&chat, 4)), (None, Some(4)));
    assert_eq!(first(&chat, CHANGED + 3), Some(2));
    assert_eq!(chat.keys_of(keys::REVISION) as u64, CHANGED);
}

/// A query reads several keys while commands are applied. It must return each changed message once.
#[test]
fn no_change_is_lost_while_messages_change_again() {
    let mut chat = team(2);
    chat.react("team", "bo", 2, "👍");
    chat.react("team", "bo", 3, "👍");
    let before = chat.view.clone();
    chat.toggle("team", 2, 1);
    for reads in 0..8 {
        let view = ChangingView {
            before: &before,
            after: &chat.view,
            reads_left: reads.into(),
        };
        let mut seqs = changes(&view, "team", 0).expect("no reset");
        seqs.sort_unstable();
        assert_eq!(seqs, [2, 3], "after {reads} reads");
    }
}
