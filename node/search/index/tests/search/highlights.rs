//! Excerpts of messages.

use crate::query;

/// Returns the excerpt with matches in brackets, and dots where text is missing.
fn shown(typed: &str, text: &str, characters_max: usize) -> String {
    let snippet = query(typed).highlight(text, characters_max);
    let mut shown = snippet.text.clone();
    for range in snippet.ranges.iter().rev() {
        shown.insert(range.end, ']');
        shown.insert(range.start, '[');
    }
    let dots = |is_cut| if is_cut { "…" } else { "" };
    let (before, after) = (dots(snippet.is_cut_before), dots(snippet.is_cut_after));
    format!("{before}{shown}{after}")
}

#[test]
fn highlight_marks_matches() {
    let rows = [
        (
            "cafe",
            "Das Café, das cafe\u{301}!",
            "Das [Café], das [cafe\u{301}]!",
        ),
        ("\"b c\"", "a b c b", "a [b c] b"),
        ("\"b c\" OR c", "a b c b", "a [b c] b"),
        ("wor*", "Hello World, word", "Hello [World], [word]"),
        ("a.wor*", "a world", "[a world]"),
        ("京都", "東京都", "東[京都]"),
        ("#東京", "#東京都 #東京", "#東京都 #[東京]"),
        ("#tag", "tag #tag", "tag #[tag]"),
        ("tag", "tag #tag", "[tag] #[tag]"),
        ("a -b", "a b", "[a] b"),
        ("from:ann", "a b", "a b"),
        ("한", "한국", "[한]국"),
        ("👍", "ok 👍🏽", "ok [👍🏽]"),
        ("ss", "ß", "[ß]"),
        ("x", "", ""),
    ];
    for (typed, text, expected) in rows {
        assert_eq!(shown(typed, text, 100), expected, "{typed} in {text}");
    }
}

#[test]
fn excerpt_contains_most_matches() {
    let text = "one two three four five six seven eight nine ten";
    let rows = [
        ("one", 13, "[one] two three…"),
        ("seven", 16, "…six [seven] eight …"),
        ("one OR eight OR nine", 16, "…[eight] [nine] ten"),
        ("nothing", 7, "one two…"),
    ];
    for (typed, characters_max, expected) in rows {
        assert_eq!(shown(typed, text, characters_max), expected, "{typed}");
    }
}

/// With quadratic cost, this test would take an hour.
#[test]
fn long_texts_are_highlighted_in_linear_time() {
    let text = "的".repeat(60_000);
    let snippet = query(&"的".repeat(64)).highlight(&text, 200);
    assert_eq!(snippet.ranges.len(), 1);
    assert_eq!(snippet.ranges[0], 0..snippet.text.len());
}
