//! Tests of the matches of filters, and of changes of their list.

use carillon_proto::v1::filter::{Action, Pattern};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::*;
use crate::intake::visible_text::TextClass;

fn word(word: &str, action: Action) -> v1::Filter {
    v1::Filter {
        pattern: Some(Pattern::Word(word.to_owned())),
        action: action.into(),
    }
}

fn domain(domain: &str, action: Action) -> v1::Filter {
    v1::Filter {
        pattern: Some(Pattern::Domain(domain.to_owned())),
        action: action.into(),
    }
}

fn adding(filters: Vec<v1::Filter>) -> v1::UpdateFiltersRequest {
    v1::UpdateFiltersRequest {
        filters,
        ..Default::default()
    }
}

fn matcher(filters: Vec<v1::Filter>) -> Matcher {
    compile_change(&adding(filters)).expect("valid filters")
}

fn check(matcher: &Matcher, matching: &[&str], passing: &[&str]) {
    for text in matching {
        assert!(matcher.is_match(text), "{text:?} passes");
    }
    for text in passing {
        assert!(!matcher.is_match(text), "{text:?} matches");
    }
}

#[test]
fn padding_does_not_push_the_match_out_of_a_quote() {
    let matcher = matcher(vec![word("casino", Action::Report)]);
    let reported_by = matcher.judge("casino", TextClass::Prose).reported_by;
    let filter = reported_by.expect("a match");
    assert_eq!(matcher.quote("a casino", filter), "a casino");
    let quote = matcher.quote(&format!("{} CASINO here", "ü".repeat(2_000)), filter);
    assert!(
        quote.len() < 300 && quote.ends_with(" CASINO here"),
        "{quote}"
    );
}

#[test]
fn words_match_whole_or_in_scripts_without_spaces() {
    let words = [
        "ass",
        "привет",
        "赌博",
        "buy now",
        "Straße",
        "café",
        "바보",
        "バカ",
    ];
    let matcher = matcher(words.map(|one| word(one, Action::Reject)).to_vec());
    let matching = [
        "ass",
        "you ASS!",
        "_ass_",
        "ＡＳＳ",
        "𝐚𝐬𝐬",
        "a\u{200B}s\u{202E}s",
        "a\u{1}ss",
        "you\u{3164}ass",
        "ass™",
        "a\u{336}s\u{336}s\u{336}",
        "ass\u{332}",
        "你ass吧",
        "ПРИВЕТ",
        "去赌博吧",
        "a赌博b",
        "buy \n now",
        "buy  now",
        "STRASSE",
        "CAFE\u{301}",
        "\u{1107}\u{1161}\u{1107}\u{1169}",
        "おまえﾊﾞｶだ",
    ];
    let passing = [
        "",
        "class",
        "ＣＬＡＳＳ",
        "assess",
        "cl\u{200B}ass",
        "éass",
        "приветствие",
        "赌 博",
        "buy nowhere",
        "cafe",
        "100%",
    ];
    check(&matcher, &matching, &passing);
}

#[test]
fn domain_includes_its_subdomains_only() {
    let domains = ["Spam.example", "bücher.example"];
    let matcher = matcher(domains.map(|one| domain(one, Action::Reject)).to_vec());
    let matching = [
        "spam.example",
        "see https://www.SPAM.example/x.",
        "see spam.example.",
        "ann@spam.example",
        "-spam.example",
        "去spam。example吧",
        "https://sp%61m%2Eexample",
        "https://b%C3%BCcher.example",
        "BÜCHER.example",
        "xn--bcher-kva.example",
    ];
    let passing = [
        "nospam.example",
        "no-spam.example",
        "spam.examples",
        "spam.example.org",
        "spam example",
    ];
    check(&matcher, &matching, &passing);
}

#[test]
fn action_depends_on_the_class_of_the_text() {
    let matcher = matcher(vec![
        word("darn", Action::Mask),
        word("casino", Action::Report),
        domain("spam.example", Action::Mask),
    ]);
    let verdict = matcher.judge("😀 𝐝a\u{200B}rn casino", TextClass::Prose);
    assert_eq!(verdict.masked.as_deref(), Some("😀 ****** casino"));
    assert_eq!(verdict.reported_by, Some(&word("casino", Action::Report)));
    let is_rejected = |text, class| matcher.judge(text, class).is_rejected;
    assert!(!verdict.is_rejected && is_rejected("darn", TextClass::Label));
    assert!(is_rejected("https://sp\tam.example", TextClass::Link));
    assert!(!is_rejected("https://a.example/darn", TextClass::Link));
}

#[test]
fn masks_keep_the_length_of_any_text() {
    const SEED: u64 = 1;
    let parts = [
        "a", "s", "ss", " ", "\n", "%", "%61", "%C3", "%9F", "ß", "\u{301}", "\u{200B}", "𝐚", "ﷺ",
        "赌", "博", "😀", ".", "-", "a.a", "\u{1161}", "™",
    ];
    let words = ["ass", "a a", "赌博", "الله", "😀"];
    let mut filters = words.map(|one| word(one, Action::Mask)).to_vec();
    filters.push(domain("a.a", Action::Mask));
    let (matcher, mut random) = (matcher(filters), StdRng::seed_from_u64(SEED));
    let units = |text: &str| text.encode_utf16().count();
    for _ in 0..2_000 {
        let text = (0..8).filter_map(|_| parts.choose(&mut random).copied());
        let text: String = text.collect();
        let tested = matcher.test(text.clone());
        assert_eq!(units(&tested.text), units(&text), "seed {SEED}: {text:?}");
        let is_same = tested.text == text;
        assert_eq!(tested.matches.is_empty(), is_same, "seed {SEED}: {text:?}");
    }
}

#[test]
fn change_replaces_and_deletes_filters_in_any_spelling() {
    let first = adding(vec![word("b", Action::Mask), word("a", Action::Mask)]);
    let (stored, _) = FilterList::default().changed(&first).expect("valid");
    let change = |change: &v1::UpdateFiltersRequest| {
        let known = FilterList::decode(stored.clone()).expect("stored");
        list::decode(known.changed(change).expect("valid").0).expect("stored")
    };
    let mut next = adding(vec![word("Ｂ", Action::Reject)]);
    let expected = [word("a", Action::Mask), word("Ｂ", Action::Reject)];
    assert_eq!(change(&next), expected);
    next.deleted_filters = vec![word("A", Action::Unspecified)];
    assert_eq!(change(&next), expected[1..]);
    (next.deleted_filters, next.replace_all) = (Vec::new(), true);
    assert_eq!(change(&next), expected[1..]);
}

#[test]
fn invalid_filters_are_rejected() {
    let reason = |filters| compile_change(&adding(filters)).err().map(|why| why.reason);
    for filter in [
        v1::Filter::default(),
        word("a", Action::Unspecified),
        word(" \u{200B}", Action::Mask),
        domain("https://example.com", Action::Mask),
        domain("*.example.com", Action::Mask),
        domain("com", Action::Mask),
    ] {
        let found = reason(vec![filter.clone()]);
        assert_eq!(found, Some(Reason::InvalidRequest), "{filter:?}");
    }
    let long = word(&"a".repeat(257), Action::Mask);
    assert_eq!(reason(vec![long]), Some(Reason::TooLarge));
    let many = (0..=20_000).map(|number| word(&number.to_string(), Action::Mask));
    assert_eq!(reason(many.collect()), Some(Reason::QuotaReached));
}
