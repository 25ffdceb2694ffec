//! Queries that users may type, and their error messages.

use carillon_search_index::{
    Order, Page, QUERY_CHARACTERS_MAX, QUERY_DEPTH_MAX, QUERY_WORDS_MAX, QueryLimitError, Scope,
};
use proptest::prelude::*;
use rand::RngExt;

use crate::{index_of, message, ms, parse, query, random, search};

#[test]
fn long_queries_are_rejected() {
    let characters = QueryLimitError::Characters {
        actual: QUERY_CHARACTERS_MAX + 1,
    };
    let words = QueryLimitError::Words {
        actual: QUERY_WORDS_MAX + 1,
    };
    let rows = [
        ("é".repeat(QUERY_CHARACTERS_MAX + 1), characters),
        ("a ".repeat(QUERY_WORDS_MAX + 1), words),
        ("北".repeat(QUERY_WORDS_MAX + 1), words),
        ("-x ".repeat(QUERY_WORDS_MAX + 1), words),
        ("in:a ".repeat(QUERY_WORDS_MAX) + "(x)", words),
    ];
    for (text, expected) in rows {
        assert_eq!(parse(&text), Err(expected.into()), "{text}");
    }
    assert_eq!(words.to_string(), "the query has 65 words; type at most 64");
    query(&"é".repeat(QUERY_CHARACTERS_MAX));
    query(&"a ".repeat(QUERY_WORDS_MAX));
}

#[test]
fn pasted_message_finds_itself() {
    let texts = [
        "see you :)",
        "why?! :-( :-/ ;-P",
        "5\" of rain, \"maybe",
        "-5 outside, -5.5 °C at night",
        "we <3 it",
        "f(x) = [a, b(",
        "a) first b) second",
        "¯\\_(ツ)_/¯",
        "C++ & C#, and/or: --verbose -> ok",
        "on: sale from: here",
        "on:sale has:cats before:2026-02-30 attr: order",
        "TO BE OR",
        "AND THEN NOT",
        "a* **bold**",
    ];
    let directory = tempfile::tempdir().expect("free disk space");
    let messages: Vec<_> = (1..)
        .zip(texts)
        .map(|(seq, text)| message("team", seq, text))
        .collect();
    let index = index_of(directory.path(), &messages);
    for (seq, text) in (1..).zip(texts) {
        let found = search(&index, text).hits;
        assert!(found.iter().any(|hit| hit.seq == seq), "{text}: {found:?}");
    }
}

#[test]
fn query_without_words_finds_nothing() {
    let directory = tempfile::tempdir().expect("free disk space");
    let index = index_of(directory.path(), &[message("a", 1, "a :-) ()")]);
    for text in ["", "  ", "!?", ":-)", "()", "-", "\"\"", "\"", "-(!)", "*"] {
        for order in [Order::Newest, Order::Relevant] {
            let page = Page {
                order,
                ..Page::default()
            };
            let found = index.search(&query(text), &Scope::everything(), &page);
            assert_eq!(found.expect("an intact index").total, 0, "{text}");
        }
    }
}

#[test]
fn equivalent_queries_find_same_messages() {
    let nested = "(".repeat(QUERY_DEPTH_MAX + 1) + "a" + &")".repeat(QUERY_DEPTH_MAX + 1);
    let rows = [
        ("a b", "a AND b"),
        ("a b", "  a   b ! "),
        ("a b", "(a) (b)"),
        ("a NOT b", "a -b"),
        ("a -\"b c\"", "a -b.c"),
        ("a -(b OR c)", "a NOT (b OR c)"),
        ("\"b c\"", "“b c”"),
        ("from:ann", "FROM:@ann"),
        ("from:\"ann\"", "from:ann"),
        ("in:team", "in:#team"),
        ("on:2026-03-10", "on:today"),
        ("on:2026-03-09", "on:yesterday"),
        ("北京*", "北京"),
        ("--verbose", "verbose"),
        // Operators without a counterpart or a value are punctuation or words.
        ("a (b", "a b"),
        ("a b) c", "a b c"),
        ("a -!", "a"),
        ("a ()", "a"),
        ("b(c)", "b c"),
        ("\"b c", "b c"),
        ("a b*", "a b"),
        ("(a OR b) AND c", "c (a OR b)"),
        (nested.as_str(), "a"),
    ];
    // Words store their position in the query text, so the test compares the hits.
    let directory = tempfile::tempdir().expect("free disk space");
    let texts = ["a b", "a", "a c", "b c a", "北京", "verbose", "c b"];
    let mut messages = Vec::new();
    for (seq, text) in (1..).zip(texts) {
        let mut message = message("team", seq, text);
        message.sent_at_ms =
            ms("2026-03-08T12:00:00+01:00") + i64::try_from(seq).expect("small") * 43_200_000;
        messages.push(message);
    }
    let index = index_of(directory.path(), &messages);
    for (one, other) in rows {
        let found = search(&index, one);
        assert_eq!(found, search(&index, other), "{one} {other}");
        assert!(found.total > 0, "{one}");
    }
}

#[test]
fn date_filters_use_time_zone_of_user() {
    let directory = tempfile::tempdir().expect("free disk space");
    // The clocks change on 29 March. The search is in winter.
    let times = [
        "2026-02-28T23:59:59+01:00",
        "2026-03-01T00:00:00+01:00",
        "2026-03-31T23:59:59+02:00",
        "2026-04-01T00:00:00+02:00",
    ];
    let mut messages = Vec::new();
    for (seq, time) in (1..).zip(times) {
        let mut message = message("a", seq, "x");
        message.sent_at_ms = ms(time);
        messages.push(message);
    }
    let index = index_of(directory.path(), &messages);
    let rows: [(&str, &[u64]); 6] = [
        ("on:2026-03", &[3, 2]),
        ("before:2026-03", &[1]),
        ("after:2026-03", &[4]),
        ("on:2026-03-01", &[2]),
        ("after:2026-02-28 before:2026-04-01", &[3, 2]),
        ("on:2026 -on:2026-03", &[4, 1]),
    ];
    for (text, expected) in rows {
        let found = search(&index, text).hits;
        let found: Vec<_> = found.iter().map(|hit| hit.seq).collect();
        assert_eq!(found, expected, "{text}");
    }
}

/// Operators, parts of them, and other text.
const PIECES: [&str; 32] = [
    "a", "b", "é", "北", "京", "#", "@", "*", "\"", "(", ")", "-", " ", " ", " OR ", " NOT ",
    "from:", "in:", "attr:", "has:link", "on:2026", ":", "=", "”", "\u{301}", "ab*", "👍", "ㅠ",
    "\u{200D}", "ﷺ", "\0", "\n",
];

/// Parses a query. Only a condition on an attribute may be invalid.
fn unless_invalid_attribute(text: &str) -> Option<carillon_search_index::Query> {
    if text.contains("attr:") {
        parse(text).ok()
    } else {
        Some(query(text))
    }
}

#[test]
fn random_queries_never_fail() {
    let mut random = random("random_queries_never_fail");
    let directory = tempfile::tempdir().expect("free disk space");
    let index = index_of(directory.path(), &[message("a", 1, "a b 北京 #x é*")]);
    for _ in 0..2_500 {
        let count = random.random_range(0..12);
        let text: String = (0..count)
            .map(|_| PIECES[random.random_range(0..PIECES.len())])
            .collect();
        let Some(query) = unless_invalid_attribute(&text) else {
            continue;
        };
        let found = index.search(&query, &Scope::everything(), &Page::default());
        assert!(found.is_ok(), "{text}: {found:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10_000, ..ProptestConfig::default() })]

    #[test]
    fn no_query_fails_for_its_syntax(
        pieces in proptest::collection::vec(
            prop_oneof![proptest::sample::select(PIECES.to_vec()).prop_map(str::to_owned), "\\PC"],
            0..12,
        ),
        length in 0..20_usize,
    ) {
        let text = pieces.concat();
        if let Some(query) = unless_invalid_attribute(&text) {
            query.highlight(&text, length);
        }
    }
}
