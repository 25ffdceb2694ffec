//! Words find their other forms.

use carillon_search_index::{Document, Index, Language, Options, Order, Page, Query, Scope, open};
use proptest::prelude::*;

use crate::{index_of, message, query, search};

pub fn languages(names: &[&str]) -> Vec<Language> {
    let named = |name: &&str| Language::named(name).expect("a language with a stemmer");
    names.iter().map(named).collect()
}

/// Creates an index in which the seq of each text is its position.
fn index(directory: &std::path::Path, languages: &[Language], texts: &[&str]) -> Index {
    let mut options = Options::default();
    options.definition.languages = languages.to_vec();
    let mut opened = open(directory, &options).expect("a new directory");
    let messages = (0..).zip(texts).map(|(seq, text)| message("c", seq, text));
    let messages = Vec::from_iter(messages);
    opened.writer.put(&messages).expect("free disk space");
    opened.writer.commit(b"").expect("free disk space");
    opened.index
}

/// Returns the texts of the hits, the most relevant first.
fn found<'a>(index: &Index, query: &Query, texts: &[&'a str]) -> Vec<&'a str> {
    let page = Page {
        order: Order::Relevant,
        ..Page::default()
    };
    let results = index.search(query, &Scope::everything(), &page);
    let hits = results.expect("an intact index").hits;
    hits.iter().map(|hit| texts[hit.seq as usize]).collect()
}

#[test]
fn words_find_their_forms_in_the_configured_languages() {
    let pairs = [
        ("invoice", "invoices"),
        ("meetings", "meeting"),
        ("deploy", "deployed"),
        ("running", "runs"),
        ("company", "Companies"),
        ("Rechnung", "Rechnungen"),
        ("küche", "Küchen"),
        ("haus", "Ha\u{308}user"),
        ("réserver", "réservées"),
        ("книга", "книгой"),
        ("hablar", "hablando"),
    ];
    let texts = pairs.map(|(_, text)| text);
    let all = languages(&["english", "german", "french", "russian", "spanish"]);
    let directory = tempfile::tempdir().expect("free disk space");
    let index = index(directory.path(), &all, &texts);
    for (typed, text) in pairs {
        let with_forms = query(typed).with_word_forms(&all);
        assert_eq!(found(&index, &with_forms, &texts), [text], "{typed}");
        let shown = with_forms.highlight(&format!("a {text} b"), 100);
        let marked = shown.ranges.iter().map(|range| &shown.text[range.clone()]);
        assert_eq!(Vec::from_iter(marked), [text], "{typed}");
        let quoted = query(&format!("\"{typed}\"")).with_word_forms(&all);
        assert!(found(&index, &quoted, &texts).is_empty(), "{typed}");
        assert!(quoted.highlight(text, 100).ranges.is_empty(), "{typed}");
    }
    // The stems of a removed language are still in the index.
    let english = query("книга").with_word_forms(&all[..1]);
    assert!(found(&index, &english, &texts).is_empty());
}

#[test]
fn exact_forms_come_first_and_operators_keep_their_meaning() {
    let long = "the invoice for the work of last week is due at the end of this month";
    let texts = [long, "invoices due", "#invoiced", "due"];
    let english = languages(&["en"]);
    let directory = tempfile::tempdir().expect("free disk space");
    let index = index(directory.path(), &english, &texts);
    let rows: [(&str, &[&str]); 9] = [
        ("invoice", &[long, "#invoiced", "invoices due"]),
        ("invoices", &["invoices due", "#invoiced", long]),
        ("due -invoice", &["due"]),
        ("due -\"invoice\"", &["due", "invoices due"]),
        ("\"invoice due\"", &[]),
        ("\"invoices due\"", &["invoices due"]),
        ("invoices*", &["invoices due"]),
        ("invoi*", &["#invoiced", "invoices due", long]),
        ("#invoice", &[]),
    ];
    for (typed, expected) in rows {
        let query = query(typed).with_word_forms(&english);
        assert_eq!(found(&index, &query, &texts), expected, "{typed}");
    }
}

#[test]
fn punctuation_parts_words_in_scripts_without_spaces() {
    let texts = ["河南，京东", "去南京。", "南\n京", "タ、ワー", "서울. 맛집"];
    let directory = tempfile::tempdir().expect("free disk space");
    let index = index(directory.path(), &[], &texts);
    let rows: [(&str, &[usize]); 5] = [
        ("南京", &[1, 2]),
        ("京东", &[0]),
        ("\"河南，京东\"", &[0]),
        ("タワー", &[]),
        ("울맛", &[]),
    ];
    for (typed, expected) in rows {
        let mut found = found(&index, &query(typed), &texts);
        found.sort_by_key(|text| texts.iter().position(|known| known == text));
        let expected = Vec::from_iter(expected.iter().map(|at| texts[*at]));
        assert_eq!(found, expected, "{typed}");
    }
}

#[test]
fn phrase_with_punctuation_does_not_span_a_text_and_its_file_names() {
    let directory = tempfile::tempdir().expect("free disk space");
    let document = Document {
        file_names: vec!["京东".to_owned(), "大学".to_owned()],
        ..message("team", 1, "河南")
    };
    let index = index_of(directory.path(), &[document]);
    for (typed, total) in [("京东", 1), ("\"河南，京东\"", 0), ("\"京东，大学\"", 0)] {
        assert_eq!(search(&index, typed).total, total, "{typed}");
    }
}

#[test]
fn tag_matches_only_as_a_whole_in_each_script() {
    let texts = [
        "#東京",
        "#東京タワー",
        "東京",
        "＃東京2020👍",
        "#서울",
        "#서울맛집",
        "_#new_",
        "#new_york",
        "#new東",
    ];
    let directory = tempfile::tempdir().expect("free disk space");
    let index = index(directory.path(), &[], &texts);
    let rows: [(&str, &[usize]); 9] = [
        ("#東京", &[0]),
        ("#東京タワー", &[1]),
        ("#東京2020", &[3]),
        ("#東京*", &[0, 1, 3]),
        ("東京 -#東京", &[1, 2, 3]),
        ("#서울", &[4]),
        ("#new", &[6]),
        ("#new_y*", &[7]),
        ("york", &[7]),
    ];
    for (typed, expected) in rows {
        let mut found = found(&index, &query(typed), &texts);
        found.sort_by_key(|text| texts.iter().position(|known| known == text));
        assert_eq!(
            found,
            Vec::from_iter(expected.iter().map(|at| texts[*at])),
            "{typed}"
        );
    }
}

proptest! {
    /// A panic in a stemmer would stop the indexer.
    #[test]
    fn stemmers_accept_any_word(
        word in "[a-zà-ž]{1,9}|[α-ωά-ώ]{1,9}|[\u{430}-\u{45F}]{1,9}|[\u{5D0}-\u{5EA}]{1,9}|[\u{621}-\u{64A}]{1,9}|[\u{B85}-\u{BCD}]{1,9}|\\pL{1,6}",
    ) {
        let all = Vec::from_iter(Language::all());
        query(&word).with_word_forms(&all).highlight(&word, 100);
    }
}
