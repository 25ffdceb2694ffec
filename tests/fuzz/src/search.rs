//! Search queries, the texts in which they are highlighted, and cursors.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use carillon_search_index::{
    Calendar, ContentKind, Document, Index, Options, Order, Page, Query, Scope, SearchError,
    WORD_BYTES_MAX, open, words,
};

use crate::input::split_at_byte;

const NOW_MS: i64 = 1_772_323_200_000;
const SNIPPET_CHARACTERS_MAX: usize = 24;
const TEXTS: [&str; 3] = [
    "Lunch at the café? #food @ann don't be late, it's 12:30",
    "明天在东京见面 ภาษาไทย 한국어 ｶﾞ",
    "Straße İstanbul ﬁ ½ e\u{301} 👍🏽 https://a.example/b",
];

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    // The index keeps its files open, so the directory may be deleted.
    let directory = tempfile::tempdir().expect("a directory");
    let mut opened = open(directory.path(), &Options::default()).expect("an index");
    let document = |(seq, text): (u64, &str)| Document {
        conversation: "team".to_owned(),
        seq,
        sender: "ann".to_owned(),
        sent_at_ms: NOW_MS,
        text: text.to_owned(),
        has: vec![ContentKind::Image],
        attributes: vec![("order".to_owned(), "42".to_owned())],
        ..Document::default()
    };
    let documents: Vec<_> = (1..).zip(TEXTS).map(document).collect();
    opened.writer.put(&documents).expect("valid documents");
    opened.writer.commit(b"").expect("a commit");
    opened.writer.close().expect("no merges");
    opened.index
});

/// Each accepted query can be searched, and its highlights are whole characters of the snippet.
/// The input has three lines: a query, the text of a message, and the bytes of a cursor.
pub fn run(input: &[u8]) -> bool {
    let (query, rest) = split_at_byte(input, b'\n');
    let (text, cursor) = split_at_byte(rest, b'\n');
    let (query, text) = (
        String::from_utf8_lossy(query),
        String::from_utf8_lossy(text),
    );
    for word in words(&text) {
        assert!(text.get(word.start..word.end).is_some(), "{word:?}");
        // One byte is for `#` or `@`.
        assert!(
            (1..=WORD_BYTES_MAX + 1).contains(&word.text.len()),
            "{word:?}"
        );
    }
    let calendar = Calendar::new("Europe/Berlin", NOW_MS).expect("a time zone");
    let Ok(query) = Query::parse(&query, |text| calendar.period(text)) else {
        return false;
    };
    let snippet = query.highlight(&text, SNIPPET_CHARACTERS_MAX);
    assert!(
        snippet.text.chars().count() <= SNIPPET_CHARACTERS_MAX,
        "{snippet:?}"
    );
    let mut end = 0;
    for range in &snippet.ranges {
        assert!(
            end <= range.start && snippet.text.get(range.clone()).is_some(),
            "{snippet:?}"
        );
        end = range.end;
    }
    let results = [Order::Newest, Order::Relevant].map(|order| {
        let after = (!cursor.is_empty()).then(|| BASE64.encode(cursor));
        let page = Page {
            order,
            after,
            ..Page::default()
        };
        INDEX.search(&query, &Scope::everything(), &page)
    });
    for result in &results {
        assert!(
            matches!(result, Ok(_) | Err(SearchError::Cursor)),
            "{result:?}"
        );
    }
    results.iter().any(Result::is_ok)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let queries = [
        "\"at the\" caf* -dinner (#food OR @ann) AND NOT -(a b)",
        "东京 ไทย from:ann in:team has:image attr:order=42",
        "strasse 👍 before:2026-03-02 after:2025 on:today on:yesterday",
    ];
    let seed = |(query, text)| format!("{query}\n{text}").into_bytes();
    let mut seeds: Vec<_> = queries.into_iter().zip(TEXTS).map(seed).collect();
    let query = Query::parse("lunch", |_| None).expect("a query");
    for order in [Order::Newest, Order::Relevant] {
        let page = Page {
            order,
            ..Page::default()
        };
        let results = INDEX
            .search(&query, &Scope::everything(), &page)
            .expect("results");
        let cursor = BASE64.decode(&results.hits[0].after).expect("a cursor");
        seeds.push([&b"lunch\n\n"[..], &cursor].concat());
    }
    seeds
}
