//! A conversation that the caller may not see answers as if it did not exist.

use anyhow::Result;
use carillon_proto::json::CONTRACT;
use carillon_proto::v1;
use carillon_tests::rpc;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::feeds::{join_rule, posts};
use crate::fixtures::{Cast, newest};
use crate::frames::watch;

/// The calls with which users read, write and follow a thread.
const THREAD_CALLS: [&str; 9] = [
    "send_message",
    "list_messages",
    "get_conversation",
    "edit_message",
    "delete_message",
    "add_reaction",
    "mark_read",
    "join_conversation",
    "remove_members",
];

/// Makes each call that names a conversation, and returns its name and outcome.
pub async fn outcomes(
    cast: &Cast,
    user: &str,
    id: &str,
) -> Result<Vec<(&'static str, Result<(), Status>)>> {
    let other = cast.id("other");
    let renamed = v1::ConversationUpdate {
        name: Some("Mine".to_owned()),
        ..Default::default()
    };
    let mut all = vec![
        (
            "send_message",
            cast.post(user, id, "m", rpc::text("x")).await.map(drop),
        ),
        (
            "send_partial_message",
            cast.piece(user, id, "m", "x").await.map(drop),
        ),
        ("list_messages", cast.page(user, newest(id)).await.map(drop)),
        ("edit_message", cast.edit(user, id, 2, "x").await.map(drop)),
        ("delete_message", cast.delete(user, id, 2).await.map(drop)),
        (
            "add_reaction",
            cast.react(user, id, 2, "👍").await.map(drop),
        ),
        (
            "delete_reaction",
            cast.unreact(user, id, 2, "👍").await.map(drop),
        ),
        ("pin_message", cast.pin(user, id, 2).await.map(drop)),
        ("hide_messages", cast.hide(user, id, &[2]).await),
        ("hide_conversation", cast.hide_conversation(user, id).await),
        ("mark_read", cast.read(user, id, 2, false).await),
        (
            "update_conversation",
            cast.update(user, id, renamed).await.map(drop),
        ),
        ("add_members", cast.add(user, id, &other).await),
        ("remove_members", cast.remove(user, id, user).await),
        ("remove_members", cast.remove(user, id, &other).await),
    ];
    let mut chat = cast.chat(2)?;
    macro_rules! call {
        ($method:ident, $request:ident $(, $field:ident: $value:expr)*) => {
            let mut request = v1::$request::default();
            id.clone_into(&mut request.conversation_id);
            $(request.$field = $value;)*
            let outcome = chat.$method(rpc::as_user(user, request)).await;
            all.push((stringify!($method), outcome.map(drop)));
        };
    }
    call!(get_conversation, GetConversationRequest);
    call!(delete_conversation, DeleteConversationRequest);
    call!(update_conversation_state, UpdateConversationStateRequest, pinned: Some(true));
    call!(list_members, ListMembersRequest);
    call!(list_members, ListMembersRequest, query: "al".to_owned());
    call!(list_receipts, ListReceiptsRequest);
    call!(unpin_message, UnpinMessageRequest, seq: 2);
    call!(list_pins, ListPinsRequest);
    call!(list_edits, ListEditsRequest, seq: 2);
    call!(list_reactions, ListReactionsRequest, seq: 2, reaction: "👍".to_owned());
    call!(list_bans, ListBansRequest);
    call!(list_join_requests, ListJoinRequestsRequest);
    call!(reject_join_requests, RejectJoinRequestsRequest, user_ids: vec![other.clone()]);
    call!(join_conversation, JoinConversationRequest, invite_code: "guess".to_owned());
    call!(list_invitations, ListInvitationsRequest);
    call!(create_invite_code, CreateInviteCodeRequest);
    call!(delete_invite_code, DeleteInviteCodeRequest);
    call!(assign_support_conversation, AssignSupportConversationRequest, agent_id: user.to_owned());
    call!(close_support_conversation, CloseSupportConversationRequest);
    call!(rate_support_conversation, RateSupportConversationRequest, rating: 5);
    call!(
        create_report,
        CreateReportRequest,
        request_id: "r".to_owned(),
        seqs: vec![2],
        user_id: other.clone(),
        reason: v1::ReportReason::Spam.into()
    );
    call!(search, SearchRequest, query: "hello".to_owned());
    let mute = v1::update_member_request::Change::MuteSeconds(60);
    call!(update_member, UpdateMemberRequest, member_id: other, change: Some(mute));
    let request = v1::ListSupportConversationsRequest {
        team_id: id.to_owned(),
        ..Default::default()
    };
    let outcome = chat
        .list_support_conversations(rpc::as_user(user, request))
        .await;
    all.push(("list_support_conversations", outcome.map(drop)));
    Ok(all)
}

/// Returns all that a caller can read in the errors, without the conversation's id.
async fn errors(cast: &Cast, user: &str, id: &str) -> Result<Vec<String>> {
    let outcomes = outcomes(cast, user, id).await?.into_iter();
    let shown = outcomes.map(|(call, outcome)| {
        let status = outcome.expect_err(call);
        let info = status.get_details_error_info().expect(call);
        let found = (status.code(), info.reason.as_str());
        // The id alone shows that most changes of groups cannot work in a thread.
        let may_differ = id.starts_with("thread:") && !THREAD_CALLS.contains(&call);
        assert!(
            may_differ || found == (Code::NotFound, "CONVERSATION_NOT_FOUND"),
            "{call} in {id}: {found:?}"
        );
        let mut metadata: Vec<_> = info.metadata.iter().collect();
        metadata.sort();
        format!("{call}: {found:?} {} {metadata:?}", status.message()).replace(id, "ID")
    });
    Ok(shown.collect())
}

#[tokio::test]
async fn forbidden_conversation_has_same_errors_as_missing_one() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let [carol, stranger] = ["carol", "stranger"].map(|name| cast.id(name));
    let small = cast.group("team", &alice, &[&bob]).await?;
    let large = cast.large_group(&alice, &[&bob, &carol]).await?;
    let (missing, missing_direct) = (cast.id("missing"), rpc::direct_id(&alice, &carol));
    let team = cast
        .create("help", &bob, v1::ConversationKind::SupportTeam)
        .await?
        .conversation_id;
    let [support, missing_support] =
        [&alice, &carol].map(|customer| format!("support:{team},{customer}"));
    let (former, deleted) = (
        cast.group("former", &alice, &[&stranger]).await?,
        cast.group("deleted", &bob, &[]).await?,
    );
    cast.remove(&alice, &former, &stranger).await?;
    cast.delivered(&stranger, &former, 2).await?;
    cast.remove(&bob, &deleted, &bob).await?;
    for written in [&small, &large, &direct, &support, &former] {
        cast.say_many(&alice, written, 2).await?;
    }
    let mut threads = Vec::new();
    for parent in [&small, &large, &direct, &former] {
        let root = cast.say(&alice, parent, "root", "root").await?.seq;
        threads.push(rpc::thread_id(parent, root));
        cast.say_many(&alice, &rpc::thread_id(parent, root), 2)
            .await?;
    }
    let [missing_thread, missing_direct_thread] =
        [&missing, &missing_direct].map(|parent| rpc::thread_id(parent, 2));
    // A block is stored beside a direct conversation that has no entry.
    cast.shadow_block(&bob, &carol).await?;
    for (forbidden, missing) in [
        (&small, &missing),
        (&large, &missing),
        (&team, &missing),
        (&former, &missing),
        (&deleted, &missing),
        (&direct, &missing_direct),
        (&rpc::direct_id(&bob, &carol), &missing_direct),
        (&support, &missing_support),
        (&threads[0], &missing_thread),
        (&threads[1], &missing_thread),
        (&threads[2], &missing_direct_thread),
        (&threads[3], &missing_thread),
        // A root without replies, and a missing root.
        (&rpc::thread_id(&small, 2), &missing_thread),
        (&rpc::thread_id(&small, 1_000), &missing_thread),
    ] {
        let expected = errors(&cast, &stranger, missing).await?;
        let found = errors(&cast, &stranger, forbidden).await?;
        for (found, expected) in found.iter().zip(&expected) {
            assert_eq!(found, expected, "in {forbidden}");
        }
    }
    let (mut phone, _) = cast.open(1, &stranger, "phone").await?;
    let all = [
        &small,
        &missing,
        &large,
        &direct,
        &missing_direct,
        &support,
        &missing_support,
        &threads[0],
        &threads[2],
        &missing_thread,
    ]
    .map(String::as_str);
    let ack = watch(&mut phone, &all, &[]).await?;
    assert_eq!(ack.conversations, []);
    assert_eq!(ack.not_found_ids, all);
    Ok(())
}

#[tokio::test]
async fn no_call_reads_posts_before_approval_or_during_a_block() -> Result<()> {
    let cast = Cast::new().await?;
    let [private, blocker, eve] = ["private", "blocker", "eve"].map(|name| cast.id(name));
    let closed = join_rule(v1::JoinRule::OnRequest);
    cast.update(&private, &posts(&private), closed).await?;
    let mut ids = Vec::new();
    for author in [&private, &blocker] {
        cast.update(author, &posts(author), rpc::open_replies())
            .await?;
        let root = cast.say(author, &posts(author), "root", "root").await?.seq;
        for id in [posts(author), rpc::thread_id(&posts(author), root)] {
            cast.say_many(author, &id, 2).await?;
            ids.push(id);
        }
        cast.follow(&eve, author).await?;
    }
    cast.shadow_block(&blocker, &eve).await?;
    let (mut phone, _) = cast.open(1, &eve, "phone").await?;
    for id in ids {
        for (call, outcome) in outcomes(&cast, &eve, &id).await? {
            assert!(outcome.is_err(), "{call} succeeds in {id}");
        }
        let ack = watch(&mut phone, &[id.as_str()], &[]).await?;
        assert_eq!(ack.not_found_ids, [id]);
    }
    assert!(cast.feed(&eve, 50, true).await?.is_empty());
    Ok(())
}

#[tokio::test]
async fn each_call_that_names_a_conversation_is_compared() -> Result<()> {
    let cast = Cast::new().await?;
    let compared = outcomes(&cast, &cast.id("stranger"), &cast.id("missing")).await?;
    let compared: Vec<String> = compared
        .iter()
        .map(|(call, _)| call.replace('_', ""))
        .collect();
    let service = CONTRACT.get_service_by_name(carillon_proto::methods::CHAT);
    for method in service.expect("a service of the contract").methods() {
        let fields = ["conversation_id", "team_id"];
        let names_one = fields
            .iter()
            .any(|name| method.input().get_field_by_name(name).is_some());
        // A creation shows that its id is taken. Scheduling does not read the conversation.
        let is_exempt = ["CreateConversation", "ScheduleMessage"].contains(&method.name());
        let is_compared = compared.contains(&method.name().to_lowercase());
        assert!(
            is_compared || is_exempt || !names_one,
            "add {} to `outcomes`",
            method.name()
        );
    }
    Ok(())
}

#[tokio::test]
async fn removed_creator_learns_nothing_new() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, _) = cast.pair();
    let kind = v1::ConversationKind::Group;
    let group = cast.create("club", &alice, kind).await?.conversation_id;
    cast.add(&alice, &group, &bob).await?;
    let before = cast.rows(&alice).await?;
    cast.remove(&alice, &group, &alice).await?;
    cast.delivered(&alice, &group, 3).await?;
    let renamed = v1::ConversationUpdate {
        name: Some("Secret".to_owned()),
        ..Default::default()
    };
    cast.update(&bob, &group, renamed).await?;
    cast.say(&bob, &group, "m", "Secret").await?;

    let retried = cast.create("club", &alice, kind).await?;
    assert_eq!((retried.last_seq, retried.member_count), (0, 0));
    let mut answers = vec![
        format!("{retried:?}"),
        format!("{:?}", cast.rows_after(&alice, &before).await?),
        format!("{:?}", cast.inbox(&alice, 3).await?),
    ];
    for query in ["secret", "club"] {
        let request = v1::SearchConversationsRequest {
            query: query.to_owned(),
            ..Default::default()
        };
        let found = cast
            .chat(1)?
            .search_conversations(rpc::as_user(&alice, request))
            .await?;
        assert_eq!(found.get_ref().conversations, []);
    }
    answers.retain(|answer| answer.contains("Secret"));
    assert_eq!(answers, [""; 0]);
    Ok(())
}
