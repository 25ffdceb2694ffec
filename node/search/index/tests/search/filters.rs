//! Compares filters and orders by attribute with a naive scan.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use carillon_search_index::{
    AttributeType, Attributes, Calendar, Comparison, Document, FILTER_DEPTH_MAX, FILTER_PARTS_MAX,
    Filter, Hit, Index, OpenIndex, Options, Order, Page, Query, QueryError, QueryInput,
    QueryLimitError, Scope, SearchError, open,
};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::word_forms::languages;
use crate::{message, ms, random};

/// Ascending values of each type. The texts of a row are equal values. So the scan compares the
/// numbers of rows, and shares no code with the index.
type Rows = &'static [&'static [&'static str]];
const NUMBERS: Rows = &[
    &["-99999999999999999999.999999999999999999"],
    &["-9007199254740993"],
    &["-9007199254740992"],
    &["-10", "-1e1"],
    &["-9.5", "-9.50"],
    &["-0.000000000000000001", "-1e-18"],
    &["0", "-0", "0.000", "0e99"],
    &["0.3"],
    &["0.30000000000000004"],
    &["9", "+9", "009"],
    &["10", "1E+1", "100e-1"],
    &["9007199254740992"],
    &["9007199254740993"],
    &["18446744073709551615"],
];
const TIMES: Rows = &[
    &["-1", "1969-12-31T23:59:59.999Z"],
    &["0", "1970-01-01T01:00:00+01:00"],
    &["1772323200000", "2026-03-01T00:00:00Z"],
    &["2026-03-01T00:00:00.000001Z"],
    &["2026-02-28T20:00:00-05:00"],
];
const KEYWORDS: Rows = &[
    &[""],
    &["New"],
    &["New York"],
    &["Newark"],
    &["new"],
    &["Ünye"],
];
/// One name starts with another.
const ORDERED: [(&str, Rows); 4] = [
    ("price", NUMBERS),
    ("price2", NUMBERS),
    ("due", TIMES),
    ("city", KEYWORDS),
];
const WORDS: [&str; 3] = ["red", "bike", "lamp"];
const SENDERS: [&str; 2] = ["ann", "bob"];
/// One id starts with another.
const CONVERSATIONS: [&str; 4] = ["a", "ab", "b", "team"];
const SEQS: u64 = 60;

fn attributes() -> Attributes {
    let all = [
        ("price", AttributeType::Number),
        ("price2", AttributeType::Number),
        ("due", AttributeType::Time),
        ("city", AttributeType::Keyword),
        ("title", AttributeType::Text),
    ];
    let all = all.into_iter();
    all.map(|(name, kind)| (name.to_owned(), kind)).collect()
}

fn opened(directory: &std::path::Path) -> OpenIndex {
    let mut options = Options::default();
    options.definition.attributes = attributes();
    options.definition.languages = languages(&["english"]);
    open(directory, &options).expect("a new directory")
}

fn build(text: &str, filter: Option<&Filter>, by: Option<&str>) -> Result<Query, QueryError> {
    let calendar = Calendar::new("Europe/Berlin", ms("2026-03-10T12:00:00+01:00"));
    let calendar = calendar.expect("the time zone exists");
    let input = QueryInput {
        text,
        filter,
        order_attribute: by,
    };
    Query::new(input, &attributes(), |day| calendar.period(day))
}

fn one<T: Copy>(random: &mut StdRng, of: &[T]) -> T {
    of[random.random_range(0..of.len())]
}

fn value(random: &mut StdRng, rows: Rows) -> String {
    let row = one(random, rows);
    one(random, row).to_owned()
}

fn two_words(random: &mut StdRng) -> String {
    format!("{} {}", one(random, &WORDS), one(random, &WORDS))
}

fn random_message(random: &mut StdRng) -> Document {
    let (conversation, seq) = (one(random, &CONVERSATIONS), random.random_range(1..SEQS));
    let mut message = message(conversation, seq, &two_words(random));
    message.sender = one(random, &SENDERS).to_owned();
    message.sent_at_ms = random.random_range(-1..3);
    for (name, rows) in ORDERED {
        let value = match random.random_range(0..8) {
            0 => continue,
            // Too long for each type, as a message from before the declaration may be.
            1 => "New".repeat(100),
            _ => value(random, rows),
        };
        message.attributes.push((name.to_owned(), value));
    }
    if random.random_bool(0.7) {
        message.attributes.push(("title".into(), two_words(random)));
    }
    message
}

fn random_filter(random: &mut StdRng, depth: usize) -> Filter {
    let several = |random: &mut StdRng| -> Vec<Filter> {
        let count = random.random_range(1..4);
        let filters = (0..count).map(|_| random_filter(random, depth + 1));
        filters.collect()
    };
    let (name, rows) = one(random, &ORDERED);
    let on = |name: &str, comparison| Filter::Attribute(name.to_owned(), comparison);
    let bound = |random: &mut StdRng| match random.random_range(0..3) {
        0 => Bound::Unbounded,
        1 => Bound::Included(value(random, rows)),
        _ => Bound::Excluded(value(random, rows)),
    };
    match random.random_range(if depth < 3 { 0..16 } else { 6..16 }) {
        0 | 1 => Filter::AllOf(several(random)),
        2 | 3 => Filter::AnyOf(several(random)),
        4 | 5 => Filter::NoneOf(several(random)),
        6 => Filter::Query(one(random, &WORDS).to_owned()),
        7 => Filter::Sender(one(random, &SENDERS).to_owned()),
        8 => Filter::Sent(random.random_range(-1..2)..random.random_range(0..4)),
        9 => on("title", Comparison::Words(two_words(random))),
        10 => on("city", Comparison::Prefix(value(random, KEYWORDS))),
        11 => {
            let name = one(random, &[name, "title"]);
            on(name, Comparison::Exists(random.random()))
        }
        12 => on(name, Comparison::Equals(value(random, rows))),
        _ => on(name, Comparison::Range(bound(random), bound(random))),
    }
}

/// The row of a value, if it is valid for the attribute.
fn row_of(name: &str, value: &str) -> Option<usize> {
    let (_, rows) = ORDERED.iter().find(|(known, _)| *known == name)?;
    rows.iter().position(|row| row.contains(&value))
}

fn value_of<'a>(message: &'a Document, name: &str) -> Option<&'a str> {
    let (_, value) = message.attributes.iter().find(|(one, _)| one == name)?;
    (name == "title" || row_of(name, value).is_some()).then_some(value.as_str())
}

fn has_words(text: &str, words: &str) -> bool {
    let mut words = words.split(' ');
    words.all(|word| text.split(' ').any(|other| other == word))
}

fn matches(filter: &Filter, message: &Document) -> bool {
    match filter {
        Filter::AllOf(all) => all.iter().all(|one| matches(one, message)),
        Filter::AnyOf(any) => any.iter().any(|one| matches(one, message)),
        Filter::NoneOf(any) => !any.iter().any(|one| matches(one, message)),
        Filter::Query(word) => has_words(&message.text, word),
        Filter::Sender(sender) => message.sender == *sender,
        Filter::Sent(period) => period.contains(&message.sent_at_ms),
        Filter::Attribute(name, comparison) => {
            let row = |value: &str| row_of(name, value).expect("a valid value");
            let bound = |bound: &Bound<String>| bound.as_ref().map(|value| row(value));
            match (comparison, value_of(message, name)) {
                (Comparison::Exists(exists), value) => value.is_some() == *exists,
                (_, None) => false,
                (Comparison::Equals(other), Some(value)) => row(other) == row(value),
                (Comparison::Prefix(prefix), Some(value)) => value.starts_with(prefix.as_str()),
                (Comparison::Words(words), Some(value)) => has_words(value, words),
                (Comparison::Range(lower, upper), Some(value)) => {
                    (bound(lower), bound(upper)).contains(&row(value))
                }
            }
        }
    }
}

/// Reads all pages after a token, each from the next index, as after a change of the leader.
fn pages(indexes: &[Index], query: &Query, scope: &Scope, mut page: Page) -> Vec<Hit> {
    let mut hits = Vec::new();
    for index in indexes.iter().cycle() {
        let found = index.search(query, scope, &page).expect("an intact index");
        assert!(found.is_complete);
        hits.extend(found.hits);
        page.after = found.next;
        if page.after.is_none() {
            break;
        }
    }
    hits
}

fn ids(hits: &[Hit]) -> Vec<(&str, u64)> {
    let ids = hits.iter().map(|hit| (hit.conversation.as_str(), hit.seq));
    ids.collect()
}

fn compare_with_scan(random: &mut StdRng, indexes: &[Index], messages: &[Document]) {
    let filter = random_filter(random, 0);
    let text = one(random, &["", "", "red"]);
    let order = one(
        random,
        &[Order::Newest, Order::Ascending, Order::Descending],
    );
    let by = (order != Order::Newest).then(|| one(random, &["price", "price2", "due"]));
    let visible = [("a", 0), ("ab", 0), ("team", random.random_range(0..SEQS))];
    let is_backend: bool = random.random();
    let scope = if is_backend {
        Scope::everything()
    } else {
        Scope::conversations(visible)
    };
    let mut expected = Vec::new();
    for message in messages {
        let (id, seq) = (message.conversation.as_str(), message.seq);
        let is_visible = |(other, after): &(&str, u64)| *other == id && seq > *after;
        let row = by.map_or(Some(0), |by| row_of(by, value_of(message, by)?));
        if (is_backend || visible.iter().any(is_visible))
            && (text.is_empty() || has_words(&message.text, text))
            && matches(&filter, message)
            && row.is_some()
        {
            expected.push((row, message.sent_at_ms, seq, id));
        }
    }
    expected.sort_unstable();
    if order != Order::Ascending {
        expected.reverse();
    }
    let expected: Vec<_> = expected.into_iter().map(|hit| (hit.3, hit.2)).collect();
    let case = format!("{text:?} {filter:?} {order:?} by {by:?} in {scope:?}");
    let query = build(text, Some(&filter), by).unwrap_or_else(|error| panic!("{case}: {error}"));
    let mut page = Page {
        order,
        limit: random.random_range(10..80),
        time_max: std::time::Duration::MAX,
        ..Page::default()
    };
    let hits = pages(indexes, &query, &scope, page.clone());
    assert_eq!(ids(&hits), expected, "{case}");
    // The gateway merges the hits of shards by their keys.
    assert!(hits.is_sorted_by(|one, next| one.key > next.key), "{case}");
    if by.is_some() && !hits.is_empty() {
        let turn = random.random_range(0..hits.len());
        page.after = Some(hits[turn].after.clone());
        page.order = match order {
            Order::Ascending => Order::Descending,
            _ => Order::Ascending,
        };
        let mut before = pages(indexes, &query, &scope, page);
        before.reverse();
        assert_eq!(ids(&before), expected[..turn], "back from {turn}: {case}");
    }
}

#[test]
fn filters_and_orders_match_naive_scan() {
    let mut random = random("filters_and_orders_match_naive_scan");
    let directories = [(); 2].map(|()| tempfile::tempdir().expect("free disk space"));
    // The first index gets edits and removals in many segments, the second only the result.
    let mut edited = opened(directories[0].path());
    let mut present = BTreeMap::new();
    for _ in 0..10 {
        let batch: Vec<_> = (0..40).map(|_| random_message(&mut random)).collect();
        edited.writer.put(&batch).expect("free disk space");
        let with_id = |one: Document| ((one.conversation.clone(), one.seq), one);
        present.extend(batch.into_iter().map(with_id));
        let (id, seq) = (
            one(&mut random, &CONVERSATIONS),
            random.random_range(1..SEQS),
        );
        edited.writer.remove(id, seq).expect("free disk space");
        present.remove(&(id.to_owned(), seq));
        edited.writer.commit(b"").expect("free disk space");
    }
    let mut compaction = edited.writer.begin_compaction().expect("a readable index");
    let compacted = (edited.writer).compact(&mut compaction, std::time::Duration::MAX);
    assert!(compacted.expect("free disk space"));
    let messages: Vec<Document> = present.into_values().collect();
    let mut fresh = opened(directories[1].path());
    // Each index has segments with other values, and removed messages.
    for (index, part) in [(&mut fresh, &messages[..]), (&mut edited, &messages[..20])] {
        index.writer.put(part).expect("free disk space");
        index.writer.commit(b"").expect("free disk space");
    }
    let indexes = [edited.index.clone(), fresh.index.clone()];
    for _ in 0..400 {
        compare_with_scan(&mut random, &indexes, &messages);
    }
}

#[test]
fn values_of_other_types_are_not_rounded_but_rejected() {
    let numbers = "|-|1.|.5|1,5| 1|0x10|NaN|inf|1e|1e20|1e-19|1e99999|--1|100000000000000000000";
    for text in numbers.split('|').chain(["0.1234567890123456789"]) {
        assert!(!AttributeType::Number.accepts(text), "{text}");
    }
    for text in ["", "2026-03-01", "2026-03-01T09:30:00", "1.5", "soon"] {
        assert!(!AttributeType::Time.accepts(text), "{text}");
    }
}

#[test]
fn typed_conditions_on_attributes_find_messages() {
    let rows = [
        ["New York", "9.5", "2026-02-28T23:30:00Z", "Red bike"],
        ["Newark", "10", "2026-03-01T23:30:00Z", "red lamp"],
        ["a..b*", "-3", "0", "bike"],
    ];
    let messages = (1..).zip(rows).map(|(seq, values)| {
        let mut message = message("a", seq, "x");
        let names = ["city", "price", "due", "title", "other"];
        let pairs = names.into_iter().zip(values.into_iter().cycle());
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        message.attributes = pairs.collect();
        message
    });
    let directory = tempfile::tempdir().expect("free disk space");
    let mut opened = opened(directory.path());
    let messages: Vec<_> = messages.collect();
    opened.writer.put(&messages).expect("free disk space");
    opened.writer.commit(b"").expect("free disk space");
    let rows: [(&str, &[u64]); 23] = [
        ("attr:city=\"New York\"", &[1]),
        ("attr:other=“New York” x", &[1]),
        ("attr:\"other=New York\"", &[1]),
        ("attr:other=\"a..b*\"", &[3]),
        ("attr:city=New*", &[2, 1]),
        ("attr:city=\"New \"*", &[1]),
        ("attr:price=10.0", &[2]),
        ("attr:price>9.5", &[2]),
        ("attr:price>=9.5 attr:price<10", &[1]),
        ("(attr:price<=-3 OR attr:price=10..)", &[3, 2]),
        ("attr:price=-5..9.5", &[3, 1]),
        ("-attr:price=..0 attr:title=*", &[2, 1]),
        ("attr:due=2026-03-01", &[1]),
        ("attr:due>2026-03-01", &[2]),
        ("attr:due<2026-02-28T23:30:00Z", &[3]),
        ("attr:title=\"bike RED\"", &[1]),
        ("attr:title=bikes", &[3, 1]),
        ("attr:title=\"bikes\"", &[]),
        ("bikes", &[]),
        // Keywords have no forms.
        ("attr:city=Newarks", &[]),
        ("-attr:city=Newark", &[3, 1]),
        ("attr:price>0 attr:price<10000", &[2, 1]),
        ("attr:price>10", &[]),
    ];
    let all = Scope::everything();
    for (text, expected) in rows {
        let query = build(text, None, None).unwrap_or_else(|error| panic!("{text}: {error}"));
        let query = query.with_word_forms(&languages(&["english"]));
        let found = opened.index.search(&query, &all, &Page::default());
        let found = found.expect("an intact index").hits;
        let found: Vec<_> = found.iter().map(|hit| hit.seq).collect();
        assert_eq!(found, expected, "{text}");
    }

    // An order needs no condition, and its tokens are not valid for another attribute.
    let by = |name| build("", None, Some(name)).expect("a valid order");
    let mut page = Page {
        order: Order::Ascending,
        ..Page::default()
    };
    let hits = opened.index.search(&by("price"), &all, &page);
    let hits = hits.expect("an intact index").hits;
    assert_eq!(ids(&hits), [("a", 3), ("a", 1), ("a", 2)]);
    for (present, is_in_order) in [("-3.0", true), ("4", false)] {
        let edited = BTreeMap::from([("price".to_owned(), present.to_owned())]);
        assert_eq!(by("price").is_in_order(hits[0].value, &edited), is_in_order);
    }
    page.after = Some(hits[0].after.clone());
    let rejected = opened.index.search(&by("due"), &all, &page);
    assert!(matches!(rejected, Err(SearchError::Cursor)));
}

#[test]
fn conditions_that_cannot_work_are_errors() {
    for text in ["attr:size>1", "attr:size=1..2", "x -attr:size=a*"] {
        let name = "size".to_owned();
        let expected = Err(QueryError::NotDeclared { name });
        assert_eq!(build(text, None, None), expected, "{text}");
    }
    for text in [
        "attr:price",
        "attr:price:10",
        "attr:price > 10",
        "attr:price=>10",
        "attr:price!=10",
        "attr:price=[1 TO 2]",
        "attr:price=10-20",
        "attr:price<inf",
        "attr:price=NaN",
        "attr:price=1*",
        "attr:price>1..2",
        "attr:due>soon",
        "attr:city=",
        "attr:city=\"New York",
        "attr:city=*York",
        "attr:title>a",
        "attr:title=bi*",
        "attr:title=?",
    ] {
        let result = build(text, None, None);
        let is_invalid = matches!(result, Err(QueryError::Invalid(_)));
        assert!(is_invalid, "{text}: {result:?}");
    }
    let undeclared = Filter::Attribute("size".into(), Comparison::Equals("1".into()));
    for result in [
        build("", Some(&undeclared), None),
        build("", None, Some("size")),
    ] {
        assert!(matches!(result, Err(QueryError::NotDeclared { .. })));
    }
    let by_keyword = build("", None, Some("city"));
    assert!(matches!(by_keyword, Err(QueryError::Invalid(_))));
}

#[test]
fn large_filters_are_rejected() {
    let sender = Filter::Sender("ann".into());
    let wide = |parts: usize| Filter::AnyOf(vec![sender.clone(); parts - 1]);
    let deep = |depth| (1..depth).fold(sender.clone(), |inner, _| Filter::NoneOf(vec![inner]));
    let queries = |text: String| Filter::AnyOf(vec![Filter::Query(text); 2]);
    let limit_of = |filter: Filter| match build("", Some(&filter), None) {
        Err(QueryError::Limit(limit)) => Some(limit),
        Err(error) => panic!("{error}"),
        Ok(_) => None,
    };
    assert_eq!(limit_of(wide(FILTER_PARTS_MAX)), None);
    assert_eq!(limit_of(deep(FILTER_DEPTH_MAX)), None);
    for (filter, limit) in [
        (wide(65), QueryLimitError::FilterParts { actual: 65 }),
        (deep(9), QueryLimitError::FilterDepth { actual: 9 }),
        (
            queries("a ".repeat(33)),
            QueryLimitError::Words { actual: 66 },
        ),
        (
            queries("a".repeat(251)),
            QueryLimitError::Characters { actual: 502 },
        ),
    ] {
        assert_eq!(limit_of(filter), Some(limit));
    }
}
