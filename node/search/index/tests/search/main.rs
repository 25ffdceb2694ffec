//! Tests of the complete index.

mod filters;
mod highlights;
mod opening;
mod oracle;
mod pages;
mod privacy;
mod queries;
mod tokens;
mod word_forms;

use carillon_search_index::{
    Calendar, Document, Index, Options, Page, Query, QueryError, Scope, SearchResults, open,
};
use jiff::Timestamp;
use rand::{SeedableRng, rngs::StdRng};

/// Returns a random generator and prints its seed.
fn random(test: &str) -> StdRng {
    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("{test}: CARILLON_TEST_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

/// Returns a time in milliseconds since 1970.
fn ms(time: &str) -> i64 {
    let time: Timestamp = time.parse().expect("a time with an offset");
    time.as_millisecond()
}

/// Parses the query of a user in Berlin, in winter.
fn parse(text: &str) -> Result<Query, QueryError> {
    let calendar = Calendar::new("Europe/Berlin", ms("2026-03-10T12:00:00+01:00"));
    let calendar = calendar.expect("the time zone exists");
    Query::parse(text, |day| calendar.period(day))
}

fn query(text: &str) -> Query {
    parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn message(conversation: &str, seq: u64, text: &str) -> Document {
    Document {
        slot: slot(conversation),
        conversation: conversation.to_owned(),
        seq,
        sender: "ann".to_owned(),
        sent_at_ms: i64::try_from(seq).expect("a small number") * 1_000,
        text: text.to_owned(),
        ..Document::default()
    }
}

/// Returns a slot that follows from the id.
fn slot(conversation: &str) -> u16 {
    conversation.bytes().map(u16::from).sum::<u16>() % 8
}

/// Creates an index with these messages.
fn index_of(directory: &std::path::Path, messages: &[Document]) -> Index {
    let mut opened = open(directory, &Options::default()).expect("a new directory");
    opened.writer.put(messages).expect("free disk space");
    opened.writer.commit(b"").expect("free disk space");
    opened.index
}

fn search(index: &Index, text: &str) -> SearchResults {
    let all = Scope::everything();
    let found = index.search(&query(text), &all, &Page::default());
    found.expect("an intact index")
}
