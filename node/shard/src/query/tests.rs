//! Tests queries on a small state that real commands created.

use carillon_core::command::{
    ChangeAccount, ChangeMessage, Command, CreateGroup, Deliver, RemoveMembers, SendMessage,
};
use carillon_core::consent::Who;
use carillon_core::memory::MemoryView;
use carillon_core::records::{ConversationKind, DeadLetterRecord, Record as _, ShardClock};
use carillon_core::users::AccountChange;
use carillon_core::view::View as _;
use carillon_core::webhooks::EventId;
use carillon_core::{
    ApplyContext, ClientMessageId, ConversationName, Reply, RequestId, ShardId, SlotRange,
    TimestampMs, apply, keys,
};
use carillon_proto::v1;
use carillon_routing::query::ClientRead;
use prost::Message;

use crate::query::*;
use carillon_base::convert::{encode_message, message};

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

fn members_query(user: &str, page_token: &str) -> Query {
    Query::ListMembersRequest(ClientRead {
        user_id: user.into(),
        request: v1::ListMembersRequest {
            conversation_id: "g1".into(),
            page_size: 2,
            page_token: page_token.into(),
            query: String::new(),
        },
    })
}

fn messages_query(user: &str, conversation: &str) -> Query {
    Query::Messages(internal::MessagesQuery {
        user_id: user.into(),
        request: Some(v1::ListMessagesRequest {
            conversation_id: conversation.into(),

            page_size: 2,

            ..Default::default()
        }),
    })
}

#[test]
fn messages_query_returns_requested_range() {
    let Ok(AnswerKind::Messages(internal::MessagesAnswer {
        page: Some(page),
        next,
    })) = ask(messages_query("bob", "g1"))
    else {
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
        Query::Conversation(internal::ConversationQuery {
            user_id: user.into(),
            conversation_id: id.into(),
            with_invitations: true,
        })
    };
    assert_eq!(error(one("dave", "g1")), CommandError::NotAMember);
    assert_eq!(error(one("", "g2")), CommandError::ConversationNotFound);
    assert!(
        matches!(ask(one("", "g1")), Ok(AnswerKind::Conversation(_))),
        "the cluster itself may read every conversation"
    );
}

#[test]
fn unknown_references_return_empty_messages() {
    let reference = |id: &str, seq| internal::MessageRef {
        conversation_id: id.into(),
        seq,
    };
    let refs = vec![
        reference("g1", 3),
        reference("g1", 99),
        reference("g1", 0),
        reference("g2", 1),
    ];
    let Ok(AnswerKind::MessagesByRef(answer)) =
        ask(Query::MessagesByRef(internal::MessagesByRefQuery {
            for_backend: false,
            previews: false,
            refs,
            user_id: "bob".into(),
        }))
    else {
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
    let inbox = internal::InboxQuery {
        user_id: "bob".into(),
        after_inbox_seq: 1,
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
    let list = internal::ConversationListQuery {
        user_id: "bob".into(),
        page_size: 10,
        ..Default::default()
    };
    let Ok(AnswerKind::ConversationList(list)) = ask(Query::ConversationList(list)) else {
        panic!("no list")
    };
    assert_eq!(
        (list.more, list.unread_total, list.rows.len()),
        (false, 2, 1)
    );
    let state = list.rows[0].state.as_ref().expect("a state");
    assert_eq!((state.last_seq, state.unread), (3, 2));
}

#[test]
fn conversation_list_reports_scanned_rows_also_for_empty_page() {
    let list = internal::ConversationListQuery {
        user_id: "bob".into(),
        page_size: 10,
        filter: v1::ConversationFilter::Archived.into(),
        ..Default::default()
    };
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
    let query = Query::Receipts(internal::ReceiptsQuery {
        user_id: "alice".into(),
        blockers: Some(Default::default()),
        request: Some(v1::ListReceiptsRequest {
            conversation_id: "g1".into(),
            page_size: 1,
            ..Default::default()
        }),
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
    let subscribe = |kind: internal::TopicKind, ids: [&str; 2]| {
        let topic = |id: &str| internal::TopicRequest {
            id: id.into(),
            user_ids: vec!["alice".into(), "dave".into()],
            ..Default::default()
        };
        let subscribe = internal::SubscribeQuery {
            node_id: 1,
            kind: kind.into(),
            topics: ids.map(topic).into(),
            ended_ids: vec!["erin".into()],
        };
        let Ok(AnswerKind::Subscribe(answer)) = ask(Query::Subscribe(subscribe)) else {
            panic!("no answer")
        };
        answer.topics
    };
    let inboxes = subscribe(internal::TopicKind::Inbox, ["bob", "dave"]);
    let heads: Vec<u64> = inboxes.iter().map(|topic| topic.last_entry).collect();
    assert_eq!(heads, [3, 0]);
    let timelines = subscribe(internal::TopicKind::Timeline, ["g1", "broadcast:everyone"]);
    assert!(timelines[0].members.is_empty(), "the group is small");
    assert_eq!(timelines[1].members, [0, 1], "every user gets broadcasts");
    let presence = subscribe(internal::TopicKind::Presence, ["bob", "dave"]);
    assert_eq!(presence, vec![internal::TopicState::default(); 2]);
    let large_groups = subscribe(internal::TopicKind::LargeGroups, ["bob", "dave"]);
    assert!(large_groups[0].large_group_ids.is_empty());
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
    let topic = |id: &str| internal::TopicRequest {
        id: id.into(),
        ..Default::default()
    };
    let subscribe = Query::Subscribe(internal::SubscribeQuery {
        node_id: 1,
        kind: internal::TopicKind::Inbox.into(),
        topics: ["bob", "erin"].map(topic).into(),
        ended_ids: vec![],
    });
    let Ok(AnswerKind::Subscribe(answer)) = ask_in(&view, subscribe) else {
        panic!("no answer")
    };
    let topics = answer.topics.iter();
    let is_restricted = topics.map(|topic| topic.restricted_user.is_some());
    assert_eq!(is_restricted.collect::<Vec<_>>(), [false, true]);
}

#[test]
fn returns_device_cursors() {
    let cursor = internal::CursorQuery {
        user_id: "bob".into(),
        device_id: "phone".into(),
    };
    let Ok(AnswerKind::Cursor(answer)) = ask(Query::Cursor(cursor)) else {
        panic!("no answer")
    };
    assert_eq!(answer.inbox_seq, 0);
}

#[test]
fn queries_with_invalid_ids_or_tokens_are_malformed() {
    for query in [
        messages_query("a b", "g1"),
        messages_query("bob", ""),
        members_query("bob", "x"),
    ] {
        assert_eq!(ask(query).err(), Some(QueryError::Malformed));
    }
}

#[test]
fn pushed_messages_equal_listed_messages() {
    let view = state();
    for seq in [Seq(1), Seq(2)] {
        let id = conversation_id("g1");
        let record = read::message(&view, &id, seq).expect("stored");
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
        let refs = [2, 3].map(|seq| internal::MessageRef {
            conversation_id: "g1".into(),
            seq,
        });
        let query = Query::MessagesByRef(internal::MessagesByRefQuery {
            for_backend: false,
            previews: false,
            refs: refs.into(),
            user_id: reader.into(),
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
    let page = |after_id: &str, after_rejected_at_ms, limit| {
        let query = Query::DeadLetters(internal::DeadLettersQuery {
            first_slot: 0,
            last_slot: SlotRange::ALL.last.0.into(),
            after_id: after_id.into(),
            after_rejected_at_ms,
            limit,
            only_id: String::new(),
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
    let first = page("", 0, 2);
    assert!(first.more && first.dead_letters.len() == 2);
    match event(&first.dead_letters[0]) {
        Some(v1::webhook_event::Event::MessageCreated(message)) => {
            assert_eq!(message.content(), Some(&text("one")));
        }
        other => panic!("{other:?}"),
    }
    match event(&first.dead_letters[1]) {
        Some(v1::webhook_event::Event::MessageMissed(missed)) => {
            assert_eq!((&*missed.user_id, missed.message), ("bob", Some(of_g1(3))));
        }
        other => panic!("{other:?}"),
    }
    let last = page(ids[1], 2, 2);
    assert!(!last.more && last.dead_letters.len() == 1);
    let gone = v1::webhook_event::Event::MessageCreated(Box::new(of_g1(99)));
    assert_eq!(event(&last.dead_letters[0]), Some(gone));
}
