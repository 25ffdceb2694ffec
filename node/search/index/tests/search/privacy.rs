//! A search tells nothing about the messages outside of its scope.

use carillon_search_index::{
    Document, Order, PREFIX_WORDS_MAX, Page, Scope, SearchResults, Visible,
};

use crate::{index_of, message, query};

fn results(messages: &[Document], scope: &Scope, text: &str) -> SearchResults {
    let directory = tempfile::tempdir().expect("free disk space");
    let page = Page {
        order: Order::Relevant,
        limit: 5,
        conversations: 5,
        ..Page::default()
    };
    let found = index_of(directory.path(), messages).search(&query(text), scope, &page);
    found.expect("an intact index")
}

#[test]
fn scores_and_page_tokens_do_not_depend_on_other_messages() {
    let own =
        (1..10).map(|seq| message("own", seq, ["mine secret", "mine other"][seq as usize % 2]));
    let own: Vec<_> = own.collect();
    let others = (1..50).map(|seq| message("foreign", seq, "the secret"));
    let all: Vec<_> = own.iter().cloned().chain(others).collect();
    let (scope, text) = (
        Scope::conversations([("own", 0)]),
        "mine OR secret OR other",
    );
    let alone = results(&own, &scope, text);
    assert!(alone.next.is_some());
    assert_eq!(results(&all, &scope, text), alone);
}

#[test]
fn words_of_a_prefix_do_not_depend_on_other_messages() {
    let seqs = 10..10 + PREFIX_WORDS_MAX as u64;
    let own: Vec<_> = seqs
        .map(|seq| message("own", seq, &format!("my pin{seq}")))
        .collect();
    // The user may not see the first messages of their own conversation either.
    let others = (1..10).flat_map(|seq| {
        [
            message("foreign", seq, "my pin0"),
            message("own", seq, "my pin00"),
        ]
    });
    let all: Vec<_> = own.iter().cloned().chain(others).collect();
    let scope = Scope::conversations([("own", 9)]);
    for text in ["pin*", "my-pin*"] {
        let alone = results(&own, &scope, text);
        assert_eq!(alone.total, PREFIX_WORDS_MAX as u64, "{text}");
        assert_eq!(results(&all, &scope, text), alone, "{text}");
    }
}

#[test]
fn withheld_message_counts_only_for_its_sender() {
    let withheld = Document {
        is_withheld: true,
        ..message("direct", 2, "hello")
    };
    let messages = [message("direct", 1, "hello"), withheld];
    for (reader, hits) in [("ann", 2), ("bob", 1)] {
        let scope = Scope::conversations([("direct", 0)]).for_reader(reader);
        let found = results(&messages, &scope, "hello");
        assert_eq!((found.total, found.hits.len() as u64), (hits, hits));
        assert_eq!(found.conversations, [("direct".to_owned(), hits)]);
    }
}

#[test]
fn checked_posts_and_threads_reveal_nothing_of_the_others() {
    let seqs = 10..10 + PREFIX_WORDS_MAX as u64;
    let checked = |scope: Scope| {
        scope.checked_by(|id| {
            let (after, hidden) = (8, vec![9]);
            let is_readable = ["posts:ann", "thread:1,team"].contains(&id);
            is_readable.then_some(Visible { after, hidden })
        })
    };
    let in_team = Scope::conversations([("team", 0)]);
    for (scope, readable, forbidden, outside) in [
        (
            Scope::posts(0..=7),
            "posts:ann",
            "posts:bob",
            "thread:1,team",
        ),
        (in_team, "thread:1,team", "thread:2,team", "posts:ann"),
    ] {
        let own = seqs.clone();
        let mut all = Vec::from_iter(own.map(|seq| message(readable, seq, &format!("pin{seq}"))));
        let scope = checked(scope);
        let alone = results(&all, &scope, "pin*");
        assert_eq!(alone.total, PREFIX_WORDS_MAX as u64);
        for id in [readable, forbidden, outside] {
            all.extend((1..10).map(|seq| message(id, seq, "pin0")));
        }
        assert_eq!(results(&all, &scope, "pin*"), alone, "{readable}");
        assert_eq!(results(&all, &scope, "pin0").total, 0, "{readable}");
    }
}
