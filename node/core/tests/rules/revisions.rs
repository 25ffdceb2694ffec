//! Revisions: the changes that a device can ask for, and pages that cost the same after many.

use carillon_core::annotations::{REVISIONS_MAX, Revision};
use carillon_core::read::{Membership, PageLimit, PageQuery, PageStart, VisibleTimeline};
use carillon_core::records::SEQ_BLOCK;
use carillon_core::*;

use crate::chat::{ChangingView, Chat, conversation, user};
use crate::counting::CountingView;

const LIMIT: PageLimit = PageLimit {
    messages: 50,
    bytes: usize::MAX,
};

/// Returns the messages that changed after a revision; none if the device must read all again.
pub fn changes(view: &impl ReadView, of: &str, after: u64) -> Option<Vec<u64>> {
    let changes = read::changes(view, &conversation(of), Revision(after), LIMIT, |_| true)?;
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
    let Membership::Member(member) = read::membership(&view, &team, &bo) else {
        panic!("bo is not a member");
    };
    let query = PageQuery {
        start,
        limit: LIMIT,
        min_seq: Seq(0),
        without_deleted,
    };
    let page = VisibleTimeline::of(&view, &team, &bo, &member).page(&query);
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
fn changes_are_reset_after_ten_thousand_revisions() {
    let mut chat = team(2);
    assert_eq!(changes(&chat.view, "team", 0), Some(vec![]));
    assert_eq!(
        changes(&chat.view, "team", 1),
        None,
        "the revision is beyond the last one"
    );
    chat.react("team", "bo", 2, "👍");
    chat.toggle("team", 3, 9_999);
    assert_eq!(changes(&chat.view, "team", 0), Some(vec![2, 3]));
    chat.react("team", "bo", 3, "👍");
    assert_eq!(changes(&chat.view, "team", 0), None);
    assert_eq!(changes(&chat.view, "team", 1), Some(vec![3]));
    // A message whose last change is too old comes back with its next one.
    chat.react("team", "bo", 2, "🎉");
    assert_eq!(changes(&chat.view, "team", 2), Some(vec![3, 2]));
    assert_eq!(chat.keys_of(keys::REVISION), 2);
}

/// A query reads several keys while commands are applied. It must return each changed message
/// once, or tell the device to read all again.
#[test]
fn no_change_is_lost_while_messages_change_again() {
    for later_revisions in [1, REVISIONS_MAX] {
        let mut chat = team(2);
        chat.react("team", "bo", 2, "👍");
        chat.react("team", "bo", 3, "👍");
        let before = chat.view.clone();
        chat.toggle("team", 2, later_revisions);
        for reads in 0..8 {
            let view = ChangingView {
                before: &before,
                after: &chat.view,
                reads_left: reads.into(),
            };
            let first = read::changes(&view, &conversation("team"), Revision(0), LIMIT, |_| true);
            let Some(first) = first else {
                assert_eq!(later_revisions, REVISIONS_MAX);
                continue;
            };
            let mut seqs: Vec<_> = first.messages.iter().map(|(seq, _)| seq.0).collect();
            seqs.sort_unstable();
            assert_eq!(seqs, [2, 3], "after {reads} reads");
        }
    }
}
