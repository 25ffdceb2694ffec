//! Tests of the code that follows from the rows of `queries!`.

use carillon_api::error::Reason;
use carillon_core::CommandError;

use super::*;

type Members = ClientRead<v1::ListMembersRequest>;

fn members(conversation_id: &str, page_token: &str) -> Members {
    ClientRead {
        user: "alice".parse().expect("an id"),
        request: v1::ListMembersRequest {
            conversation_id: conversation_id.into(),
            page_size: 0,
            page_token: page_token.into(),
            query: String::new(),
        },
    }
}

#[test]
fn each_kind_has_its_own_tag() {
    let mut tags = std::collections::BTreeSet::from([MALFORMED, REJECTED]);
    for tag in Query::TAGS {
        assert!(tags.insert(*tag), "{tag}");
        assert!(required_version(&[*tag]) <= ClusterVersion::MAX);
    }
}

#[test]
fn shard_decodes_known_queries_only() {
    let read = members("g1", "");
    let decoded = Query::decode(&read.encoded());
    assert_eq!(decoded, Ok(Query::ListMembersRequest(read)));
    for bad in [&[][..], &[MALFORMED], &[Members::TAG, 0xff]] {
        assert!(Query::decode(&bad.to_vec().into()).is_err(), "{bad:?}");
    }
}

#[test]
fn router_decodes_answers_and_rejections() {
    let decoded = |result| {
        let answer = Answer {
            result,
            records_read: 7,
        };
        decode_answer::<Members>(answer.into_bytes(), |work| assert_eq!(work.records_read, 7))
    };
    let page = v1::ListMembersResponse {
        next_page_token: "next".into(),
        ..Default::default()
    };
    let answer = Members::answer_kind(page.clone());
    assert_eq!(decoded(Ok(answer)), Ok(Ok(page)));
    let rejection = CommandError::NotAMember;
    assert_eq!(decoded(Err(rejection.clone().into())), Ok(Err(rejection)));
    assert!(decoded(Err(QueryError::Malformed)).is_err());
    assert!(decoded(Ok(AnswerKind::Cursor(Default::default()))).is_err());
}

#[test]
fn read_with_invalid_id_or_page_token_is_rejected() {
    let checked = |read: Members| read.check().map_err(|failure| failure.reason);
    assert_eq!(checked(members("g1", "")), Ok(()));
    assert_eq!(checked(members("a b", "x")), Err(Reason::InvalidId));
    let bob = UserId::copied("bob").expect("an id");
    let token = ClientRead::<v1::ListContactsRequest>::TOKEN.after(Some(&bob));
    assert_eq!(
        checked(members("g1", &token)),
        Err(Reason::InvalidPageToken)
    );
}

#[test]
fn shard_must_have_all_slots_of_a_query() {
    let (group, alice) = (Slot::of(b"g1"), Slot::of(b"alice"));
    let read = Query::ListMembersRequest(members("g1", ""));
    assert!(read.is_within(SlotRange::from(group)) && !read.is_within(SlotRange::from(alice)));
    let users = Query::Users(Users::of(
        ["alice", "bob"]
            .into_iter()
            .flat_map(UserId::copied)
            .collect(),
    ));
    assert!(users.is_within(SlotRange::ALL) && !users.is_within(SlotRange::from(alice)));
    let through = |last| {
        let slots = SlotRange {
            first: Slot(0),
            last: Slot(last),
        };
        Query::UsedSlots(UsedSlots { slots })
    };
    assert!(
        through(0).is_within(SlotRange::from(Slot(0)))
            && !through(1).is_within(SlotRange::from(Slot(0)))
    );
    assert!(!through(carillon_core::SLOTS).is_within(SlotRange::ALL));
}

#[test]
fn query_with_invalid_id_does_not_decode() {
    let decode = |id: &[u8]| Query::decode(&[&[Settings::TAG, 3], id].concat().into());
    assert!(decode(b"ann").is_ok());
    // A zero would end the id in a key.
    assert!(decode(b"a\0n").is_err() && decode(b"a n").is_err());
}

#[test]
fn subscription_that_only_ends_topics_goes_to_their_shard() {
    let ann = UserId::copied("ann").expect("an id");
    let topics = Topics {
        needed: Vec::new(),
        ended: vec![Topic::Inbox(ann.clone())],
    };
    assert_eq!(topics.span(), ann.slot().into());
}
