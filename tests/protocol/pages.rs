//! `ListMessages`: pages hold the messages that the caller sees, from any start.

use anyhow::Result;
use carillon_proto::v1::{self, deletion::Reason, list_messages_request::Start};
use carillon_tests::rpc;
use tonic::{Code, Request};

use crate::fixtures::{Cast, body, deleted_as, exactly, newest, reactions, seqs, starting};

/// A direct conversation with holes, as bob sees it. Entries 1 to 6 are messages, 7 to 9 report an
/// edit, a deletion and an edit, 10 to 15 are messages, and 16 reports an edit.
struct Sample {
    cast: Cast,
    alice: String,
    bob: String,
    direct: String,
}

/// The entries of [`Sample`] that bob's pages have.
const LISTED: [u64; 11] = [1, 2, 3, 4, 5, 6, 10, 11, 13, 14, 15];
const DELETED: u64 = 4;
const HIDDEN: u64 = 12;
const LAST_SEQ: u64 = 16;

impl Sample {
    async fn new() -> Result<Self> {
        let cast = Cast::new().await?;
        let (alice, bob, direct) = cast.pair();
        cast.say_many(&alice, &direct, 6).await?;
        cast.edit(&alice, &direct, 2, "edited").await?;
        cast.delete(&alice, &direct, DELETED).await?;
        cast.edit(&alice, &direct, 2, "edited again").await?;
        cast.say_many(&bob, &direct, 6).await?;
        cast.edit(&bob, &direct, 15, "edited").await?;
        cast.delivered(&bob, &direct, LAST_SEQ).await?;
        cast.hide(&bob, &direct, &[HIDDEN]).await?;
        Ok(Self {
            cast,
            alice,
            bob,
            direct,
        })
    }

    fn request(&self, start: Option<Start>, page_size: u32) -> v1::ListMessagesRequest {
        v1::ListMessagesRequest {
            start,
            page_size,
            ..newest(&self.direct)
        }
    }

    /// Reads all pages, checks their sizes and covered ranges, and returns their positions.
    async fn read(&self, request: v1::ListMessagesRequest) -> Result<Vec<u64>> {
        let pages = self.cast.pages(&self.bob, request.clone()).await?;
        let mut covered: Option<(u64, u64)> = None;
        for (index, page) in pages.iter().enumerate() {
            let case = format!("page {index} of {request:?}: {page:?}");
            assert_eq!((page.first_seq, page.last_seq), (1, LAST_SEQ), "{case}");
            assert_eq!((page.revision, page.reset), (4, false), "{case}");
            let size = request.page_size as usize;
            assert!(page.messages.len() <= size, "{case}");
            assert!(
                page.messages.len() == size || index + 1 == pages.len(),
                "{case}"
            );

            let (from, to) = (page.covered_from, page.covered_to);
            let mut expected = LISTED.to_vec();
            expected.retain(|seq| (from..=to).contains(seq));
            expected.retain(|seq| !(request.without_deleted && *seq == DELETED));
            let mut found = seqs(&page.messages);
            found.sort_unstable();
            assert_eq!(found, expected, "{case}");
            if let Some((before_from, before_to)) = covered.filter(|_| to > 0) {
                let touches = to + 1 == before_from || from == before_to + 1;
                assert!(touches, "a gap or overlap before {case}");
            }
            covered = Some((from, to));
        }
        Ok(seqs(pages.iter().flat_map(|page| &page.messages)))
    }
}

/// Returns the listed positions that pass a test, newest first.
fn descending(keep: impl Fn(u64) -> bool) -> Vec<u64> {
    LISTED.into_iter().rev().filter(|seq| keep(*seq)).collect()
}

#[tokio::test]
async fn channel_opens_with_its_posts_after_reactions_edits_and_joins() -> Result<()> {
    const READERS: u32 = 60;
    let cast = Cast::new().await?;
    let owner = cast.id("owner");
    let channel = cast.channel("news", &owner).await?;
    cast.say_many(&owner, &channel, 5).await?;
    let reader = |number: u32| cast.id(&format!("reader{number}"));
    for number in 0..READERS {
        cast.join(&reader(number), &channel).await?;
        cast.react(&reader(number), &channel, 2, "👍").await?;
        cast.react(&reader(number), &channel, 6, "🎉").await?;
    }
    for number in 0..20 {
        cast.edit(&owner, &channel, 3, &format!("draft {number}"))
            .await?;
    }
    for number in 0..10 {
        let id = format!("x{number}");
        let mistake = cast.say(&owner, &channel, &id, "oops").await?;
        cast.delete(&owner, &channel, mistake.seq).await?;
    }
    cast.remove(&reader(0), &channel, &reader(0)).await?;

    let page = cast.page(&reader(1), newest(&channel)).await?;
    assert_eq!((page.last_seq, page.revision), (107, 150));
    assert_eq!((page.covered_from, page.covered_to), (1, 107));
    assert_eq!(
        (page.messages.len(), page.next_page_token.as_str()),
        (16, "")
    );
    let (deleted, rest) = page.messages.split_at(10);
    assert!(
        deleted
            .iter()
            .all(|message| deleted_as(message) == Some(Reason::Sender))
    );
    assert_eq!(seqs(rest), [6, 5, 4, 3, 2, 1]);
    assert_eq!(reactions(&rest[0]), [("🎉", READERS, Some(true))]);
    assert_eq!(reactions(&rest[4]), [("👍", READERS, Some(true))]);

    let request = v1::ListMessagesRequest {
        page_size: 5,
        without_deleted: true,
        ..newest(&channel)
    };
    let posts = cast.page(&reader(1), request).await?.messages;
    let texts: Vec<&str> = posts.iter().map(body).collect();
    assert_eq!(texts, ["4", "3", "2", "draft 19", "0"]);
    Ok(())
}

#[tokio::test]
async fn pages_cover_timeline_from_every_start() -> Result<()> {
    let sample = Sample::new().await?;
    for page_size in [1, 4, 11, 500] {
        let read = async |start| sample.read(sample.request(start, page_size)).await;
        assert_eq!(read(None).await?, descending(|_| true));
        for position in [0, 1, 6, 8, HIDDEN, 15, LAST_SEQ, 17, u64::MAX] {
            let before = read(Some(Start::BeforeSeq(position))).await?;
            assert_eq!(
                before,
                descending(|seq| seq < position),
                "before {position}"
            );
            let mut after = read(Some(Start::AfterSeq(position))).await?;
            after.reverse();
            assert_eq!(after, descending(|seq| seq > position), "after {position}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn page_around_position_has_messages_of_both_sides() -> Result<()> {
    let sample = Sample::new().await?;
    let cases: [(u64, u32, &[u64]); 7] = [
        (5, 4, &[10, 6, 5, 4]),
        (5, 5, &[10, 6, 5, 4, 3]),
        (5, 1, &[5]),
        (8, 4, &[11, 10, 6, 5]),
        (HIDDEN, 4, &[14, 13, 11, 10]),
        (14, 4, &[15, 14, 13, 11]),
        (u64::MAX, 2, &[15, 14]),
    ];
    for (position, page_size, first_page) in cases {
        let request = sample.request(Some(Start::AroundSeq(position)), page_size);
        // Further pages have all older messages.
        let expected = descending(|seq| seq <= first_page[0]);
        assert_eq!(expected[..first_page.len()], *first_page);
        assert_eq!(sample.read(request).await?, expected, "around {position}");
    }
    Ok(())
}

#[tokio::test]
async fn pages_leave_out_old_and_deleted_messages_on_request() -> Result<()> {
    let sample = Sample::new().await?;
    for (min_seq, without_deleted) in [(0, true), (3, true), (4, false), (8, false), (99, false)] {
        let expected = descending(|seq| seq >= min_seq && !(without_deleted && seq == DELETED));
        let request = |start| v1::ListMessagesRequest {
            min_seq,
            without_deleted,
            ..sample.request(start, 3)
        };
        assert_eq!(sample.read(request(None)).await?, expected);
        let mut forward = sample.read(request(Some(Start::AfterSeq(0)))).await?;
        forward.reverse();
        assert_eq!(forward, expected);
    }
    Ok(())
}

#[tokio::test]
async fn seqs_return_unlisted_deleted_and_hidden_entries() -> Result<()> {
    let Sample {
        cast,
        alice,
        bob,
        direct,
    } = Sample::new().await?;
    let request = v1::ListMessagesRequest {
        without_deleted: true,
        ..exactly(&direct, &[HIDDEN, 99, 7, DELETED, 2, 7])
    };
    let page = cast.page(&bob, request.clone()).await?;
    assert_eq!(seqs(&page.messages), [2, DELETED, 7, HIDDEN]);
    assert_eq!((page.covered_from, page.covered_to), (0, 0));
    let found = &page.messages;
    assert_eq!(body(&found[0]), "edited again");
    assert_eq!(deleted_as(&found[1]), Some(Reason::Sender));
    assert!(found[2].unlisted && found[2].system().is_some());
    assert_eq!(found[2].changed_message(), None);
    assert_eq!(deleted_as(&found[3]), Some(Reason::Hidden));
    assert_eq!(
        body(&cast.page(&alice, request.clone()).await?.messages[3]),
        "2"
    );

    let paged = v1::ListMessagesRequest {
        page_size: 3,
        ..request
    };
    let pages = cast.pages(&bob, paged).await?;
    assert_eq!(seqs(&pages[0].messages), [2, DELETED, 7]);
    assert_eq!(
        seqs(pages[1..].iter().flat_map(|page| &page.messages)),
        [HIDDEN]
    );
    Ok(())
}

#[tokio::test]
async fn pages_have_nothing_from_before_join() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let group = cast.group("team", &alice, &[]).await?;
    cast.say_many(&alice, &group, 3).await?;
    cast.add(&alice, &group, &bob).await?;
    cast.say(&alice, &group, "m", "welcome").await?;
    for (request, expected) in [
        (newest(&group), &[6, 5][..]),
        (starting(&group, Start::BeforeSeq(5)), &[]),
        (starting(&group, Start::AfterSeq(1)), &[5, 6]),
        (starting(&group, Start::AroundSeq(2)), &[6, 5]),
        (exactly(&group, &[2, 4, 6]), &[6]),
    ] {
        let page = cast.page(&bob, request.clone()).await?;
        assert_eq!(seqs(&page.messages), expected, "{request:?}");
        assert_eq!((page.first_seq, page.next_page_token.as_str()), (5, ""));
    }
    Ok(())
}

#[tokio::test]
async fn page_has_profile_of_each_sender_once() -> Result<()> {
    let cast = Cast::new().await?;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| cast.id(name));
    cast.name(&alice, "Alice").await?;
    cast.name(&carol, "Carol").await?;
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    cast.say_many(&alice, &group, 2).await?;
    cast.say_many(&bob, &group, 2).await?;
    let mut profiles = cast.page(&carol, newest(&group)).await?.profiles;
    profiles.sort_by(|one, other| one.user_id.cmp(&other.user_id));
    let names: Vec<_> = profiles
        .iter()
        .map(|profile| (&profile.user_id, &*profile.name))
        .collect();
    assert_eq!(names, [(&alice, "Alice"), (&bob, "")]);
    assert!(profiles[0].attributes.is_empty() && !profiles[0].avatar_url.is_empty());
    Ok(())
}

#[tokio::test]
async fn page_ends_at_byte_limit() -> Result<()> {
    const MESSAGES: u64 = 20;
    const PAGE_BYTES_MAX: usize = 1 << 20;
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let large = "x".repeat(60_000);
    for number in 0..MESSAGES {
        cast.say(&alice, &direct, &format!("m{number}"), &large)
            .await?;
    }
    let all: Vec<u64> = (1..=MESSAGES).collect();
    for request in [
        newest(&direct),
        starting(&direct, Start::AfterSeq(0)),
        exactly(&direct, &all),
    ] {
        let pages = cast.pages(&alice, request).await?;
        assert_eq!(pages.len(), 2);
        assert_eq!(pages[0].messages.len(), PAGE_BYTES_MAX / large.len());
        let mut found = seqs(pages.iter().flat_map(|page| &page.messages));
        found.sort_unstable();
        assert_eq!(found, all);
    }
    Ok(())
}

#[tokio::test]
async fn page_size_is_50_by_default_and_at_most_500() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    let (mut phone, _) = cast.open(1, &alice, "phone").await?;
    for round in 0..3 {
        let mut requests = Vec::new();
        for number in 0..170 {
            let id = format!("m{round}-{number}");
            requests.push(phone.send(&direct, &id, rpc::text("x")).await?);
        }
        for request in requests {
            phone.sent(request).await?;
        }
    }
    for (page_size, count) in [(0, 50), (501, 500), (u32::MAX, 500)] {
        let request = v1::ListMessagesRequest {
            page_size,
            ..newest(&direct)
        };
        assert_eq!(cast.page(&alice, request).await?.messages.len(), count);
    }
    Ok(())
}

#[tokio::test]
async fn direct_conversation_is_empty_before_first_message() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let page = cast.page(&alice, newest(&format!("@{bob}"))).await?;
    assert_eq!(
        (page.messages.len(), page.last_seq, page.revision),
        (0, 0, 0)
    );
    assert_eq!((page.covered_from, page.covered_to), (0, 0));
    assert_eq!(page.next_page_token, "");
    Ok(())
}

#[tokio::test]
async fn rejects_invalid_list_requests() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, _, direct) = cast.pair();
    cast.say_many(&alice, &direct, 3).await?;
    let forged = v1::ListMessagesRequest {
        page_token: "nonsense".to_owned(),
        ..newest(&direct)
    };
    let too_many: Vec<u64> = (1..=501).collect();
    for (request, reason) in [
        (newest(""), "INVALID_ID"),
        (newest(&"x".repeat(65)), "INVALID_ID"),
        (exactly(&direct, &[]), "SEQS_REQUIRED"),
        (exactly(&direct, &too_many), "TOO_LARGE"),
        (forged, "INVALID_PAGE_TOKEN"),
    ] {
        let outcome = cast.page(&alice, request).await;
        rpc::assert_rejected(outcome, Code::InvalidArgument, reason);
    }
    let anonymous = Request::new(newest(&direct));
    let outcome = cast.chat(2)?.list_messages(anonymous).await;
    rpc::assert_rejected(outcome, Code::Unauthenticated, "USER_ID_REQUIRED");
    Ok(())
}
