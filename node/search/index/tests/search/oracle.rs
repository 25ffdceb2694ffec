//! Compares the index with a simple scan of all messages.

use std::collections::BTreeMap;

use carillon_search_index::{
    ContentKind, Document, Index, Options, Order, Page, Scope, Writer, open, words,
};
use rand::RngExt;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::word_forms::languages;
use crate::{ms, query, random, slot};

const CONVERSATIONS: u64 = 12;
const DAY_MS: i64 = 86_400_000;

/// Words of several scripts, some of them in different forms. The last ones need no spaces.
const SPACED: [&str; 34] = [
    "café",
    "Cafe",
    "CAFE\u{301}",
    "Straße",
    "strasse",
    "don't",
    "don",
    "release",
    "#release",
    "@ann",
    "ann@example.com",
    "report_2026.pdf",
    "2026",
    "3.14",
    "Привет",
    "привет",
    "ёлка",
    "елка",
    "Ὀδυσσεύς",
    "οδυσσευς",
    "كِتَاب",
    "كتاب",
    "أحمد",
    "احمد",
    "שלום",
    "हिन्दी",
    "학교에서",
    "학교",
    "한국어",
    "reply",
    "replies",
    "relay",
    "a",
    "b",
];
const UNSPACED: [&str; 16] = [
    "北",
    "京",
    "大",
    "学",
    "東",
    "都",
    "タ",
    "ワ",
    "ー",
    "の",
    "กา",
    "ที่",
    "มา",
    "👍",
    "👍🏽",
    "❤️",
];

/// Words that are forms of each other. [`SPACED`] has some of them, and no further forms.
const FORMS: [&[&str]; 3] = [
    &["reply", "replies"],
    &["release", "released"],
    &["relay", "relayed"],
];
const LANGUAGES: [&str; 2] = ["english", "german"];

type Messages = BTreeMap<(String, u64), Document>;

/// A query as a tree, from which the test creates both its text and the expected result.
enum QueryCase {
    Words(String),
    /// A word outside of quotes, and all its forms.
    Forms(&'static str, &'static [&'static str]),
    Prefix(String),
    All(Vec<QueryCase>),
    Any(Vec<QueryCase>),
    Not(Box<QueryCase>),
    From(String),
    In(String),
    Has(ContentKind),
    Attribute(String, String),
    Before(i64),
    After(i64),
    On(i64),
}

impl QueryCase {
    fn random(random: &mut StdRng, depth: u32) -> Self {
        let count = random.random_range(2..4);
        let kind = random.random_range(0..if depth == 0 { 11 } else { 17 });
        let mut several = || {
            (0..count)
                .map(|_| Self::random(random, depth - 1))
                .collect()
        };
        match kind {
            0..=2 => Self::Words(text(random, 1)),
            3 => {
                // Draws what the case above draws, so that the regression test keeps its steps.
                let number = text(random, 1).len();
                let forms = FORMS[number % FORMS.len()];
                Self::Forms(forms[number % forms.len()], forms)
            }
            4 => Self::Words(text(random, 2)),
            5 => Self::Prefix(
                ["ca", "re", "rel", "пр", "#re", "한", "report.20", "2026"]
                    .choose(random)
                    .expect("a non-empty list")
                    .to_string(),
            ),
            6 => Self::From(name("u", random.random_range(0..4))),
            7 => Self::In(name("c", random.random_range(0..CONVERSATIONS + 1))),
            8 => Self::Has(ContentKind::ALL.choose(random).expect("a non-empty list").0),
            9 => Self::Attribute("order".to_owned(), random.random_range(0..3).to_string()),
            10 => {
                let day = random.random_range(1..10);
                match random.random_range(0..3) {
                    0 => Self::Before(day),
                    1 => Self::After(day),
                    _ => Self::On(day),
                }
            }
            11 | 12 => Self::All(several()),
            13 | 14 => Self::Any(several()),
            _ => Self::Not(Box::new(Self::random(random, depth - 1))),
        }
    }

    /// Returns the query as a user types it.
    fn typed(&self) -> String {
        let join = |several: &Vec<Self>, between: &str| {
            let several: Vec<String> = several.iter().map(Self::typed).collect();
            format!("({})", several.join(between))
        };
        match self {
            Self::Words(text) => format!("\"{text}\""),
            Self::Forms(word, _) => (*word).to_owned(),
            Self::Prefix(text) => format!("{text}*"),
            Self::All(all) => join(all, " "),
            Self::Any(any) => join(any, " OR "),
            Self::Not(not) => format!("-({})", not.typed()),
            Self::From(user) => format!("from:{user}"),
            Self::In(conversation) => format!("in:{conversation}"),
            Self::Has(has) => format!("has:{}", has.name()),
            Self::Attribute(name, value) => format!("attr:{name}={value}"),
            Self::Before(day) => format!("before:2026-03-{day:02}"),
            Self::After(day) => format!("after:2026-03-{day:02}"),
            Self::On(day) => format!("on:2026-03-{day:02}"),
        }
    }

    fn is_in(&self, message: &Document) -> bool {
        let day = (message.sent_at_ms - march()).div_euclid(DAY_MS) + 1;
        match self {
            Self::Words(text) => has_phrase(message, text, false),
            Self::Forms(_, forms) => forms.iter().any(|form| has_phrase(message, form, false)),
            Self::Prefix(text) => has_phrase(message, text, true),
            Self::All(all) => all.iter().all(|condition| condition.is_in(message)),
            Self::Any(any) => any.iter().any(|condition| condition.is_in(message)),
            Self::Not(not) => !not.is_in(message),
            Self::From(user) => message.sender == *user,
            Self::In(conversation) => message.conversation == *conversation,
            Self::Has(has) => message.has.contains(has),
            Self::Attribute(name, value) => {
                message.attributes.contains(&(name.clone(), value.clone()))
            }
            Self::Before(other) => day < *other,
            Self::After(other) => day > *other,
            Self::On(other) => day == *other,
        }
    }
}

/// The start of the month in which all messages were sent.
fn march() -> i64 {
    ms("2026-03-01T00:00:00+01:00")
}

/// Whether a text of the message has these words in this order.
fn has_phrase(message: &Document, phrase: &str, is_prefix: bool) -> bool {
    let phrase = words(phrase);
    let count = phrase.last().map_or(0, |word| word.position + 1);
    // `#tag` matches only `#tag`, which comes after `tag`.
    let searched = |position| phrase.iter().rfind(|word| word.position == position);
    let texts = std::iter::once(&message.text).chain(&message.file_names);
    texts.map(|text| words(text)).any(|words| {
        words.iter().map(|word| word.position).any(|first| {
            (0..count).all(|position| {
                // Punctuation has this position, and a phrase does not compare it.
                let Some(searched) = searched(position) else {
                    return true;
                };
                let is_last = position + 1 == count;
                words.iter().any(|word| {
                    word.position == first + position
                        && if is_prefix && is_last && searched.is_open {
                            word.text.starts_with(&searched.text)
                        } else {
                            word.text == searched.text
                        }
                })
            })
        })
    })
}

fn name(letter: &str, number: u64) -> String {
    format!("{letter}{number}")
}

fn text(random: &mut StdRng, count: usize) -> String {
    let mut text = String::new();
    for _ in 0..count {
        if random.random_bool(0.6) {
            text.push_str(SPACED.choose(random).expect("a non-empty list"))
        } else {
            for _ in 0..random.random_range(1..4) {
                text.push_str(UNSPACED.choose(random).expect("a non-empty list"));
            }
        }
        text.push_str([" ", ", ", "-"].choose(random).expect("a non-empty list"));
    }
    text
}

fn message(random: &mut StdRng) -> Document {
    let conversation = name("c", random.random_range(0..CONVERSATIONS));
    let count = random.random_range(0..12);
    let mut message = Document {
        slot: slot(&conversation),
        conversation,
        seq: random.random_range(1..60),
        sender: name("u", random.random_range(0..4)),
        // Several messages have the same time.
        sent_at_ms: march() + random.random_range(0..200) * DAY_MS / 20,
        text: text(random, count),
        ..Document::default()
    };
    if random.random_bool(0.2) {
        message
            .has
            .push(ContentKind::ALL.choose(random).expect("a non-empty list").0);
        message.file_names.push(text(random, 2));
        let order = random.random_range(0..3).to_string();
        message.attributes.push(("order".to_owned(), order));
    }
    message
}

fn change(random: &mut StdRng, writer: &mut Writer, messages: &mut Messages) {
    let conversation = name("c", random.random_range(0..CONVERSATIONS));
    let seq = random.random_range(1..60);
    let done = match random.random_range(0..20) {
        0 => {
            messages.retain(|(of, at), _| *of != conversation || *at > seq);
            writer.remove_conversation(&conversation, seq)
        }
        1 => {
            let first = random.random_range(0..8);
            let slots = first..=random.random_range(first..8);
            messages.retain(|(of, _), _| !slots.contains(&slot(of)));
            writer.remove_slots(slots)
        }
        2..=6 => {
            messages.remove(&(conversation.clone(), seq));
            writer.remove(&conversation, seq)
        }
        _ => {
            let count = random.random_range(0..60);
            let more: Vec<_> = (0..count).map(|_| message(random)).collect();
            for message in &more {
                let id = (message.conversation.clone(), message.seq);
                messages.insert(id, message.clone());
            }
            writer.put(&more)
        }
    };
    done.expect("free disk space");
}

/// Compares all pages of one search.
fn compare(random: &mut StdRng, index: &Index, messages: &Messages) {
    let searched = QueryCase::random(random, 2);
    let typed = searched.typed();
    let query = query(&typed).with_word_forms(&languages(&LANGUAGES));
    let visible: Option<BTreeMap<String, u64>> = random.random_bool(0.7).then(|| {
        let count = random.random_range(0..=CONVERSATIONS);
        let one = |random: &mut StdRng| {
            let after = random.random_range(0_u64..80).saturating_sub(30);
            (name("c", random.random_range(0..CONVERSATIONS + 1)), after)
        };
        (0..count).map(|_| one(random)).collect()
    });
    let slots = random.random_bool(0.5).then(|| {
        let ends = [0; 2].map(|_| random.random_range(0..8));
        ends[0].min(ends[1])..=ends[0].max(ends[1])
    });
    let slots = slots.filter(|_| visible.is_none());
    let scope = match (&visible, &slots) {
        (None, None) => Scope::everything(),
        (None, Some(slots)) => Scope::slots(slots.clone()),
        (Some(visible), _) => {
            Scope::conversations(visible.iter().map(|(id, seq)| (id.as_str(), *seq)))
                .for_reader("u0")
        }
    };
    let is_visible = |message: &Document| {
        if let Some(slots) = &slots {
            return slots.contains(&message.slot);
        }
        let after = |visible: &BTreeMap<String, u64>| visible.get(&message.conversation).copied();
        let visible = visible.as_ref();
        visible.is_none_or(|visible| after(visible).is_some_and(|after| message.seq > after))
    };
    let expected = messages.values();
    let expected = expected.filter(|message| is_visible(message) && searched.is_in(message));
    let id = |message: &Document| {
        (
            message.sent_at_ms,
            message.seq,
            message.conversation.clone(),
        )
    };
    let mut expected: Vec<_> = expected.map(id).collect();
    expected.sort_unstable_by(|one, other| other.cmp(one));
    let order = if random.random_bool(0.7) {
        Order::Newest
    } else {
        Order::Relevant
    };
    let mut page = Page {
        order,
        limit: random.random_range(1..100),
        conversations: 100,
        ..Page::default()
    };
    let mut found = Vec::new();
    loop {
        let next = index.search(&query, &scope, &page);
        let next = next.unwrap_or_else(|error| panic!("{typed}: {error}"));
        assert_eq!(next.total, expected.len() as u64, "{typed}");
        let counted: u64 = next.conversations.iter().map(|(_, count)| count).sum();
        assert_eq!(counted, next.total, "{typed}");
        let id = |hit: carillon_search_index::Hit| (hit.sent_at_ms, hit.seq, hit.conversation);
        found.extend(next.hits.into_iter().map(id));
        page.after = next.next;
        if page.after.is_none() {
            break;
        }
    }
    if order == Order::Relevant {
        found.sort_unstable_by(|one, other| other.cmp(one));
    }
    assert_eq!(found, expected, "{typed}");
}

#[test]
fn search_matches_full_scan() {
    let mut random = random("search_matches_full_scan");
    change_and_compare(&mut random);
}

/// A regression test: a merge lost the first removal after opening, in one of five runs with this
/// seed.
#[test]
fn first_removal_after_opening_survives_merge() {
    change_and_compare(&mut StdRng::seed_from_u64(4_720_734_062_314_680_450));
}

fn change_and_compare(random: &mut StdRng) {
    let directory = tempfile::tempdir().expect("free disk space");
    let mut options = Options::default();
    options.definition.languages = languages(&LANGUAGES);
    let mut opened = open(directory.path(), &options).expect("a new index");
    let mut messages = Messages::new();
    let mut committed = (Messages::new(), None);
    for step in 0..30_u8 {
        for _ in 0..random.random_range(0..8) {
            change(random, &mut opened.writer, &mut messages);
        }
        if random.random_bool(0.8) {
            opened.writer.commit(&[step]).expect("free disk space");
            committed = (messages.clone(), Some(vec![step]));
        }
        if random.random_bool(0.1) {
            drop(opened);
            opened = open(directory.path(), &options).expect("an intact index");
            assert_eq!(opened.rebuild_reason, None);
            assert_eq!(
                opened.writer.watermark().expect("an intact index"),
                committed.1
            );
            messages.clone_from(&committed.0);
        }
        assert_eq!(opened.index.messages(), committed.0.len() as u64);
        for _ in 0..40 {
            compare(random, &opened.index, &committed.0);
        }
    }
}
