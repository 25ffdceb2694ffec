//! Tests queries on a small state that real commands created.

use carillon_api::convert::{encode_message, message};
use carillon_api::pages::PageRequest;
use carillon_core::command::{
    ChangeAccount, ChangeMessage, Command, CreateGroup, Deliver, RemoveMembers, SendMessage,
};
use carillon_core::contacts::consent::Who;
use carillon_core::memory::MemoryView;
use carillon_core::read::RowFilter;
use carillon_core::records::{ConversationKind, DeadLetterRecord, Record as _, ShardClock};
use carillon_core::users::AccountChange;
use carillon_core::view::View as _;
use carillon_core::webhooks::EventId;
use carillon_core::{
    ApplyContext, ClientMessageId, ConversationName, InboxSeq, NodeId, Reply, RequestId, ShardId,
    SlotRange, TimestampMs, apply, keys,
};
use carillon_core::{ConversationId, Seq, UserId, read};
use carillon_proto::v1;
use carillon_routing::query::{ClientRead, Topic, TopicRequest, TopicState, Topics};
use prost::Message;

use crate::query::*;

fn user(id: &str) -> UserId {
    UserId::copied(id).expect("an id")
}

fn conversation_id(id: &str) -> ConversationId {
    ConversationId::copied(id).expect("an id")
}

fn text(body: &str) -> v1::Content {
    v1::Content::plain(body)
}

fn run(view: &mut MemoryView, clock: &mut ShardClock, command: Command) {
    let at = TimestampMs(1_800_000_000_000);
    let mut context = ApplyContext::new(ShardId(1), SlotRange::ALL, at, clock);
    let reply = apply(view, &mut context, command).reply;
    assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
}

/// The group `g1` of alice, bob and carol, with a system message and two messages. All are
/// delivered to bob.
fn state() -> MemoryView {
    let mut view = MemoryView::new();
    let mut clock = ShardClock::default();
    let mut run = |command: Command| run(&mut view, &mut clock, command);
    run(CreateGroup {
        conversation: conversation_id("g1"),
        name: ConversationName::parse("Team").expect("a name"),
        creator: user("alice"),
        members: vec![user("bob"), user("carol")],
        request_id: RequestId::copied("r1").expect("an id"),
        kind: ConversationKind::Group,
        settings: Box::default(),
        consent: None,
    }
    .into());
    for (id, body) in [("m1", "one"), ("m2", "two")] {
        run(SendMessage {
            conversation: conversation_id("g1"),
            sender: user("alice"),
            client_message_id: ClientMessageId::copied(id).expect("an id"),
            content: text(body).encode_to_vec().into(),
            can_message: Some(Who::Everyone),
            expiry: None,
            first_attempt: None,
            consenting: None,
        }
        .into());
    }
    for seq in 1..=3 {
        run(Deliver {
            conversation: conversation_id("g1"),
            seq: Seq(seq),
            at: TimestampMs(1_800_000_000_000),
            sender: user("alice"),
            countable: seq > 1,
            delivery_info: Default::default(),
            users: vec![user("bob")],
            leaving: vec![],
        }
        .into());
    }
    view
}

fn ask_in(view: &MemoryView, query: Query) -> Result<AnswerKind, QueryError> {
    execute(view, &ConversationListCache::default(), &query).result
}

fn ask(query: Query) -> Result<AnswerKind, QueryError> {
    ask_in(&state(), query)
}

fn error(query: Query) -> CommandError {
    match ask(query) {
        Err(QueryError::Rejected(error)) => error,
        other => panic!("{other:?}"),
    }
}

fn list_of_bob(filter: RowFilter) -> query::ConversationList {
    query::ConversationList {
        user: user("bob"),
        filter,
        after: None,
        limit: 10,
        now: TimestampMs(0),
        summaries: Default::default(),
    }
}

fn subscribe(view: &MemoryView, topics: [Topic; 2]) -> Vec<TopicState> {
    let request = |topic| TopicRequest {
        topic,
        users: vec![user("alice"), user("dave")],
        participant_count: 0,
        live_user_count: 0,
    };
    let topics = Topics {
        needed: topics.map(request).into(),
        ended: vec![Topic::Inbox(user("fay"))],
    };
    match ask_in(
        view,
        Query::Subscribe(query::Subscribe {
            node: NodeId(1),
            topics,
        }),
    ) {
        Ok(AnswerKind::Subscribe(states)) => states,
        other => panic!("{other:?}"),
    }
}

fn members_query(user: &str, page_token: &str) -> Query {
    Query::ListMembersRequest(ClientRead {
        user: self::user(user),
        request: v1::ListMembersRequest {
            conversation_id: "g1".into(),
            page_size: 2,
            page_token: page_token.into(),
            query: String::new(),
        },
    })
}

fn messages_query(user: &str, conversation: &str) -> Query {
    Query::Messages(query::Messages {
        user: self::user(user),
        conversation: conversation_id(conversation),
        request: v1::ListMessagesRequest {
            page_size: 2,
            ..Default::default()
        },
    })
}

#[test]
fn messages_query_returns_requested_range() {
    let Ok(AnswerKind::Messages((page, next))) = ask(messages_query("bob", "g1")) else {
        panic!("no page")
    };
    assert_eq!((page.last_seq, next), (3, Some(2)));
    assert_eq!(
        page.messages
            .iter()
            .map(|message| message.seq)
            .collect::<Vec<_>>(),
        [3, 2]
    );
    assert_eq!(page.messages[0].content(), Some(&text("two")));
    assert_eq!(page.messages[0].client_message_id, "m2");
}

#[test]
fn only_members_may_read() {
    assert_eq!(
        error(messages_query("dave", "g1")),
        CommandError::NotAMember
    );
    assert_eq!(
        error(messages_query("bob", "g2")),
        CommandError::ConversationNotFound
    );
    assert_eq!(error(members_query("dave", "")), CommandError::NotAMember);
    let one = |user: &str, id: &str| {
        Query::Conversation(query::Conversation {
            user: self::user(user),
            conversation: conversation_id(id),
            with_invitations: true,
            with_preview: false,
        })
    };
    assert_eq!(error(one("dave", "g1")), CommandError::NotAMember);
    assert_eq!(error(one("bob", "g2")), CommandError::ConversationNotFound);
    assert!(matches!(
        ask(one("bob", "g1")),
        Ok(AnswerKind::Conversation(_))
    ));
}

#[test]
fn unknown_references_return_empty_messages() {
    let reference = |id: &str, seq| (conversation_id(id), Seq(seq));
    let refs = vec![
        reference("g1", 3),
        reference("g1", 99),
        reference("g1", 0),
        reference("g2", 1),
    ];
    let Ok(AnswerKind::MessagesByRef(answer)) = ask(Query::MessagesByRef(query::MessagesByRef {
        previews: false,
        refs,
        user: Some(user("bob")),
    })) else {
        panic!("no answer")
    };
    assert_eq!(
        answer
            .messages
            .iter()
            .map(|message| message.seq)
            .collect::<Vec<_>>(),
        [3, 0, 0, 0]
    );
    assert_eq!(answer.conversations.len(), 1);
    assert_eq!(answer.conversations[0].name, "Team");
    assert_eq!(answer.conversations[0].kind(), v1::ConversationKind::Group);
}

#[test]
fn inbox_and_conversation_list_show_unread_messages() {
    let inbox = query::Inbox {
        user: user("bob"),
        after: InboxSeq(1),
        limit: 1,
    };
    let Ok(AnswerKind::Inbox(page)) = ask(Query::Inbox(inbox)) else {
        panic!("no page")
    };
    assert_eq!(
        (
            page.inbox_head,
            page.entries.len(),
            page.entries[0].inbox_seq
        ),
        (3, 1, 2)
    );
    let list = list_of_bob(RowFilter::Inbox);
    let Ok(AnswerKind::ConversationList(list)) = ask(Query::ConversationList(list)) else {
        panic!("no list")
    };
    assert_eq!(
        (list.more, list.unread_total, list.rows.len()),
        (false, 2, 1)
    );
    let state = &list.rows[0].state;
    assert_eq!((state.last_seq, state.unread), (3, 2));
}

#[test]
fn conversation_list_reports_scanned_rows_also_for_empty_page() {
    let list = list_of_bob(RowFilter::Archived);
    let Ok(AnswerKind::ConversationList(list)) = ask(Query::ConversationList(list)) else {
        panic!("no list")
    };
    assert_eq!((list.rows.len(), list.rows_scanned), (0, 1));
}

#[test]
fn answer_reports_records_that_are_not_on_its_page() {
    const MEMBERS: u64 = 100;
    let mut view = MemoryView::new();
    let create = CreateGroup {
        conversation: conversation_id("g1"),
        name: ConversationName::parse("Team").expect("a name"),
        creator: user("alice"),
        members: (0..MEMBERS)
            .map(|number| user(&format!("u{number}")))
            .collect(),
        request_id: RequestId::copied("r1").expect("an id"),
        kind: ConversationKind::Group,
        settings: Box::default(),
        consent: None,
    };
    run(&mut view, &mut ShardClock::default(), create.into());
    let query = Query::Receipts(query::Receipts {
        user: user("alice"),
        blockers: Some(Default::default()),
        conversation: conversation_id("g1"),
        seq: Seq(0),
        page: PageRequest {
            after: None,
            limit: 1,
        },
    });
    let answer = execute(&view, &ConversationListCache::default(), &query);
    // Each member, and their read position.
    assert!((2 * MEMBERS..3 * MEMBERS).contains(&answer.records_read));
}

#[test]
fn members_are_returned_in_pages() {
    let Ok(AnswerKind::ListMembersRequest(page)) = ask(members_query("alice", "")) else {
        panic!("no page")
    };
    assert_eq!(
        page.members
            .iter()
            .map(|member| member.user_id.as_str())
            .collect::<Vec<_>>(),
        ["alice", "bob"]
    );
    assert_eq!(page.members[0].role(), v1::MemberRole::Owner);
    let Ok(AnswerKind::ListMembersRequest(page)) =
        ask(members_query("alice", &page.next_page_token))
    else {
        panic!("no page")
    };
    assert_eq!((page.members.len(), page.next_page_token.as_str()), (1, ""));
}

#[test]
fn returns_state_of_subscribed_topics() {
    let view = state();
    let inboxes = subscribe(&view, ["bob", "dave"].map(user).map(Topic::Inbox));
    let heads: Vec<u64> = inboxes.iter().map(|topic| topic.last_entry).collect();
    assert_eq!(heads, [3, 0]);
    let timelines = subscribe(
        &view,
        ["g1", "broadcast:everyone"]
            .map(conversation_id)
            .map(Topic::Timeline),
    );
    assert!(timelines[0].members.is_empty(), "the group is small");
    assert_eq!(timelines[1].members, [0, 1], "every user gets broadcasts");
    let presence = subscribe(&view, ["bob", "dave"].map(user).map(Topic::Presence));
    assert_eq!(presence, vec![TopicState::default(); 2]);
    let large_groups = subscribe(&view, ["bob", "dave"].map(user).map(Topic::LargeGroups));
    assert!(large_groups[0].large_groups.is_empty());
}

#[test]
fn inbox_state_names_banned_user() {
    let (mut view, mut clock) = (MemoryView::new(), ShardClock::default());
    let ban = ChangeAccount {
        user: user("erin"),
        change: AccountChange::Ban {
            until: None,
            reason: Default::default(),
        },
    };
    run(&mut view, &mut clock, ban.into());
    let topics = subscribe(&view, ["bob", "erin"].map(user).map(Topic::Inbox));
    let is_restricted = topics.iter().map(|topic| topic.restricted_user.is_some());
    assert_eq!(is_restricted.collect::<Vec<_>>(), [false, true]);
}

#[test]
fn returns_device_cursors() {
    let cursor = query::Cursor {
        user: user("bob"),
        device: "phone".parse().expect("an id"),
    };
    let Ok(AnswerKind::Cursor(answer)) = ask(Query::Cursor(cursor)) else {
        panic!("no answer")
    };
    assert_eq!(answer, InboxSeq(0));
}

#[test]
fn read_with_invalid_token_is_malformed() {
    assert_eq!(
        ask(members_query("bob", "x")).err(),
        Some(QueryError::Malformed)
    );
}

#[test]
fn pushed_messages_equal_listed_messages() {
    let view = state();
    for seq in [Seq(1), Seq(2)] {
        let id = conversation_id("g1");
        let record = read::unrestricted::message(&view, &id, seq).expect("stored");
        let mut encoded = Vec::new();
        encode_message(&id, seq, &record, &mut encoded);
        let pushed = v1::Message::decode(&*encoded).expect("decodes");
        assert_eq!(pushed, message(&id, seq, record));
        assert!(pushed.body.is_some());
    }
}

#[test]
fn former_member_does_not_see_later_edits() {
    let (mut view, mut clock) = (state(), ShardClock::default());
    run(
        &mut view,
        &mut clock,
        ChangeMessage {
            conversation: conversation_id("g1"),
            actor: user("alice"),
            seq: Seq(2),
            content: Some(text("one, and a secret").encode_to_vec().into()),
            window_ms: 60_000,
        }
        .into(),
    );
    let says = |view: &MemoryView, reader: &str| {
        let refs = [2, 3].map(|seq| (conversation_id("g1"), Seq(seq)));
        let query = Query::MessagesByRef(query::MessagesByRef {
            previews: false,
            refs: refs.into(),
            user: Some(user(reader)),
        });
        let Ok(AnswerKind::MessagesByRef(answer)) = ask_in(view, query) else {
            panic!("no answer")
        };
        let messages = answer.messages.into_iter();
        messages
            .map(|message| message.content().cloned())
            .collect::<Vec<_>>()
    };
    let (now, unchanged) = (Some(text("one, and a secret")), Some(text("two")));
    assert_eq!(says(&view, "bob"), [now.clone(), unchanged.clone()]);
    run(
        &mut view,
        &mut clock,
        RemoveMembers {
            conversation: conversation_id("g1"),
            actor: user("alice"),
            members: vec![user("bob")],
            banned_until: None,
        }
        .into(),
    );
    assert_eq!(says(&view, "bob"), [None, unchanged.clone()]);
    assert_eq!(says(&view, "carol"), [now, unchanged]);
}

#[test]
fn dead_letters_contain_current_messages() {
    let mut view = state();
    let ids = [
        "message_created/g1/2",
        "message_missed/bob/3",
        "message_created/g1/99",
    ];
    for (at, id) in (1..).zip(ids) {
        let event = EventId::parse(id).expect("an event");
        let letters = keys::SlotKeys(event.slot()).dead_letters();
        let key = letters.key((TimestampMs(at), event));
        view.put(&key, &DeadLetterRecord { status: 422 }.encoded());
    }
    let page = |after, limit| {
        let query = Query::DeadLetters(query::DeadLetters {
            slots: SlotRange::ALL,
            after,
            limit,
            only: None,
        });
        match ask_in(&view, query) {
            Ok(AnswerKind::DeadLetters(page)) => page,
            other => panic!("{other:?}"),
        }
    };
    let of_g1 = |seq| v1::Message {
        conversation_id: "g1".into(),
        seq,
        ..Default::default()
    };
    let event = |dead_letter: &v1::DeadLetter| {
        assert_eq!(dead_letter.status, 422);
        dead_letter.event.clone().and_then(|event| event.event)
    };
    let first = page(None, 2);
    assert!(first.next.is_some() && first.items.len() == 2);
    match event(&first.items[0]) {
        Some(v1::webhook_event::Event::MessageCreated(message)) => {
            assert_eq!(message.content(), Some(&text("one")));
        }
        other => panic!("{other:?}"),
    }
    match event(&first.items[1]) {
        Some(v1::webhook_event::Event::MessageMissed(missed)) => {
            assert_eq!((&*missed.user_id, missed.message), ("bob", Some(of_g1(3))));
        }
        other => panic!("{other:?}"),
    }
    let last = page(first.next, 2);
    assert!(last.next.is_none() && last.items.len() == 1);
    let gone = v1::webhook_event::Event::MessageCreated(Box::new(of_g1(99)));
    assert_eq!(event(&last.items[0]), Some(gone));
}
