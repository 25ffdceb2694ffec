//! Pages of hits while messages arrive.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};

use carillon_search_index::{Document, HITS_MAX, Options, Order, Page, Scope, SearchError, open};
use rand::RngExt;

use crate::{index_of, message, query, random};

/// Consecutive numbers that [`some`] gives one `seq`, so that messages of a conversation may replace
/// each other. A replaced message can have another relevance, and so be on another page: what is written
/// while a search runs must begin and end at a multiple of this.
const NUMBERS_PER_SEQ: u64 = 4;

/// Returns messages of many conversations, several of them with the same time.
fn some(random: &mut impl RngExt, seqs: std::ops::Range<u64>) -> Vec<Document> {
    let mut messages = Vec::new();
    for seq in seqs {
        let conversation = format!("c{}", random.random_range(0..20));
        let text = "word ".repeat(random.random_range(1..5));
        let mut message = message(&conversation, seq / NUMBERS_PER_SEQ, &text);
        message.sent_at_ms = i64::try_from(seq / 40).expect("small");
        messages.push(message);
    }
    messages
}

#[test]
fn each_hit_is_on_exactly_one_page() {
    let mut random = random("each_hit_is_on_exactly_one_page");
    for order in [Order::Newest, Order::Relevant] {
        let directory = tempfile::tempdir().expect("free disk space");
        let mut opened = open(directory.path(), &Options::default()).expect("a new index");
        let first = some(&mut random, 0..1_000);
        opened.writer.put(&first).expect("free disk space");
        opened.writer.commit(b"").expect("free disk space");
        let expected: HashSet<_> = first
            .iter()
            .map(|message| (message.conversation.clone(), message.seq))
            .collect();
        let mut page = Page {
            order,
            limit: random.random_range(30..100),
            ..Page::default()
        };
        let mut found = HashSet::new();
        let mut next_seq = 1_000;
        loop {
            let searched = opened
                .index
                .search(&query("word"), &Scope::everything(), &page);
            let searched = searched.expect("an intact index");
            assert!(searched.hits.len() <= page.limit);
            for hit in searched.hits {
                let is_new = found.insert((hit.conversation.clone(), hit.seq));
                assert!(is_new, "{order:?}: {hit:?} was on two pages");
            }
            // New messages arrive between two pages, and some of the messages already found are
            // written again.
            let end = next_seq + 13 * NUMBERS_PER_SEQ;
            let more = some(&mut random, next_seq..end);
            next_seq = end;
            opened.writer.put(&more).expect("free disk space");
            let again = &first[..3 * NUMBERS_PER_SEQ as usize];
            opened.writer.put(again).expect("free disk space");
            opened.writer.commit(b"").expect("free disk space");
            page.after = searched.next;
            if page.after.is_none() {
                break;
            }
        }
        let missing = expected.difference(&found).count();
        assert_eq!(missing, 0, "{order:?}");
    }
}

#[test]
fn page_size_is_limited_and_foreign_page_token_is_rejected() {
    let directory = tempfile::tempdir().expect("free disk space");
    let messages: Vec<_> = (1..1_000).map(|seq| message("a", seq, "word")).collect();
    let index = crate::index_of(directory.path(), &messages);
    let all = Scope::everything();
    let search = |limit, order, after: Option<&str>| {
        let after = after.map(str::to_owned);
        let page = Page {
            limit,
            order,
            after,
            ..Page::default()
        };
        index.search(&query("word"), &all, &page)
    };
    let found = search(usize::MAX, Order::Newest, None).expect("an intact index");
    assert_eq!((found.hits.len(), found.total), (HITS_MAX, 999));
    let scored = search(1, Order::Relevant, None).expect("an intact index");
    let scored = scored.next.expect("there are more");
    for other in ["", "é", "AAAA", &"A".repeat(60), &scored] {
        let rejected = search(1, Order::Newest, Some(other));
        assert!(matches!(rejected, Err(SearchError::Cursor)), "{other}");
    }
    let other = found.next.expect("there are more");
    let rejected = search(1, Order::Relevant, Some(&other));
    assert!(matches!(rejected, Err(SearchError::Cursor)));
}

#[test]
fn searches_are_correct_during_writes() {
    let directory = tempfile::tempdir().expect("free disk space");
    let mut opened = open(directory.path(), &Options::default()).expect("a new index");
    let (index, writer) = (&opened.index, &mut opened.writer);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        threads.spawn(|| {
            let scope = Scope::conversations([("a", 0), ("b", 0)]);
            let mut total = 0;
            while !is_done.load(Ordering::Relaxed) {
                let found = index.search(&query("word -nothing"), &scope, &Page::default());
                let found = found.expect("an intact index");
                // Merges of segments run at the same time. No message may be counted twice or be
                // missing.
                assert!(found.total >= total && found.total % 20 == 0, "{found:?}");
                total = found.total;
            }
        });
        for seq in (0..400).step_by(10) {
            let messages = (seq..seq + 10).flat_map(|seq| ["a", "b"].map(|id| (id, seq)));
            let messages = messages.map(|(id, seq)| message(id, seq + 1, "word"));
            let messages: Vec<_> = messages.collect();
            writer.put(&messages).expect("free disk space");
            writer.commit(b"").expect("free disk space");
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert_eq!(crate::search(index, "word").total, 800);
}

/// A search finds all messages with these consecutive characters. Messages in which they form a
/// word come first.
#[test]
fn whole_words_rank_first() {
    let rows = [
        // "University", and students of a university with a short name.
        ("大学", "我的大学很好", "北大学生很好"),
        (
            "大学",
            "今天下午我和以前的老师一起回到了我们毕业的那所大学，大家都很高兴，还拍了很多照片",
            "北大学生",
        ),
        // Kyoto, and Tokyo prefecture.
        ("京都", "京都が好き", "東京都が好き"),
        // A country, and two words of which one ends and the next begins with its letters.
        ("ลาว", "คนลาวมา", "ปลาวาฬมา"),
    ];
    for (typed, whole, parts) in rows {
        let directory = tempfile::tempdir().expect("free disk space");
        let texts = [message("a", 1, whole), message("a", 2, parts)];
        let index = index_of(directory.path(), &texts);
        for (order, expected) in [(Order::Newest, [2, 1]), (Order::Relevant, [1, 2])] {
            let page = Page {
                order,
                ..Page::default()
            };
            let found = index.search(&query(typed), &Scope::everything(), &page);
            let found = found.expect("an intact index").hits;
            let found: Vec<u64> = found.iter().map(|hit| hit.seq).collect();
            assert_eq!(found, expected, "{typed} by {order:?}");
        }
    }
}
