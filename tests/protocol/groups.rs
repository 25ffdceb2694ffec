//! Groups: creation, members, roles, and the system messages about them.

use anyhow::{Context as _, Result, ensure};
use carillon_proto::v1::{self, MemberRole, system_message::Change};
use carillon_tests::rpc;
use tonic::{Code, Status};

use crate::fixtures::{Cast, change, seqs};

type Outcome<T> = Result<T, Status>;

fn create(id: &str, members: &[String], request_id: &str) -> v1::CreateConversationRequest {
    v1::CreateConversationRequest {
        conversation_id: id.to_owned(),
        name: "A group".to_owned(),
        member_ids: members.to_vec(),
        request_id: request_id.to_owned(),
        ..Default::default()
    }
}

async fn add(
    cast: &Cast,
    user: &str,
    group: &str,
    members: &[String],
) -> Result<Outcome<v1::AddMembersResponse>> {
    let request = v1::AddMembersRequest {
        conversation_id: group.to_owned(),
        member_ids: members.to_vec(),
    };
    let outcome = cast.chat(1)?.add_members(rpc::as_user(user, request)).await;
    Ok(outcome.map(tonic::Response::into_inner))
}

async fn remove(
    cast: &Cast,
    user: &str,
    group: &str,
    members: &[&str],
) -> Result<Outcome<v1::RemoveMembersResponse>> {
    let request = v1::RemoveMembersRequest {
        conversation_id: group.to_owned(),
        member_ids: members.iter().map(|member| (*member).to_owned()).collect(),
        ban_seconds: 0,
    };
    let outcome = cast
        .chat(2)?
        .remove_members(rpc::as_user(user, request))
        .await;
    Ok(outcome.map(tonic::Response::into_inner))
}

async fn members(cast: &Cast, user: &str, group: &str, page_size: u32) -> Result<Vec<v1::Member>> {
    let (mut members, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListMembersRequest {
            conversation_id: group.to_owned(),
            page_size,
            page_token,
            query: String::new(),
        };
        let page = cast
            .chat(3)?
            .list_members(rpc::as_user(user, request))
            .await?
            .into_inner();
        ensure!(
            page.members.len() <= 500,
            "a page of {}",
            page.members.len()
        );
        members.extend(page.members);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(members);
        }
    }
}

fn names(members: &[v1::Member]) -> Vec<&str> {
    members
        .iter()
        .map(|member| member.user_id.as_str())
        .collect()
}

fn owner(members: &[v1::Member]) -> Option<&str> {
    let mut owners = members
        .iter()
        .filter(|member| member.role() == MemberRole::Owner);
    let owner = owners.next()?;
    owners.next().is_none().then_some(owner.user_id.as_str())
}

#[tokio::test]
async fn repeated_create_returns_the_same_group() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, carol) = (cast.id("alice"), cast.id("bob"), cast.id("carol"));
    let others = [carol.clone(), bob.clone(), bob.clone(), alice.clone()];
    let id = cast.id("team");
    let mut chat = cast.chat(1)?;
    let first = chat
        .create_conversation(rpc::as_user(&alice, create(&id, &others, "r1")))
        .await?;
    let first = first.into_inner().conversation.context("no conversation")?;
    assert_eq!(
        (first.conversation_id.as_str(), first.name.as_str()),
        (id.as_str(), "A group")
    );
    assert_eq!(
        (first.kind(), first.creator_id.as_str()),
        (v1::ConversationKind::Group, alice.as_str())
    );
    assert_eq!((first.last_seq, first.member_count), (1, 3));
    assert!(first.created_at_ms > 0);

    let again = cast
        .chat(2)?
        .create_conversation(rpc::as_user(&alice, create(&id, &others, "r1")))
        .await?;
    assert_eq!(again.into_inner().conversation.as_ref(), Some(&first));
    for (user, request) in [(&alice, "r2"), (&bob, "r1")] {
        let outcome = chat
            .create_conversation(rpc::as_user(user, create(&id, &[], request)))
            .await;
        rpc::assert_rejected(outcome, Code::AlreadyExists, "CONVERSATION_EXISTS");
    }

    let everybody = members(&cast, &bob, &id, 0).await?;
    assert_eq!(names(&everybody), [&alice, &bob, &carol]);
    assert_eq!(owner(&everybody), Some(alice.as_str()));
    assert!(everybody.iter().all(|member| member.joined_seq == 1));
    let history = cast.history(&carol, &id).await?;
    let Some(Change::Created(created)) = change(&history[0]) else {
        anyhow::bail!("the first entry is {:?}", history[0]);
    };
    assert_eq!(
        (created.actor_id.as_str(), created.name.as_str()),
        (alice.as_str(), "A group")
    );
    let mut said = created.member_ids.clone();
    said.sort();
    assert_eq!(said, [alice.clone(), bob.clone(), carol.clone()]);
    assert_eq!(history[0].sender_id, alice);
    assert_eq!(
        cast.inbox(&bob, 1).await?[0].message.as_ref(),
        Some(&history[0])
    );
    Ok(())
}

#[tokio::test]
async fn group_gets_generated_id_when_none_is_given() -> Result<()> {
    let cast = Cast::new().await?;
    let alice = cast.id("alice");
    let mut ids = Vec::new();
    for (node, request) in [(1, "r1"), (2, "r1"), (3, "r2")] {
        let answer = cast
            .chat(node)?
            .create_conversation(rpc::as_user(&alice, create("", &[], request)))
            .await?;
        ids.push(
            answer
                .into_inner()
                .conversation
                .context("no conversation")?
                .conversation_id,
        );
    }
    assert_eq!(ids[0], ids[1]);
    assert_ne!(ids[0], ids[2]);
    assert!(!ids[0].contains(':') && !ids[0].is_empty());
    Ok(())
}

#[tokio::test]
async fn rejects_invalid_group_creation() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, direct) = cast.pair();
    let id = cast.id("team");
    let mut long_name = create(&id, &[], "r");
    long_name.name = "x".repeat(257);
    let cases = [
        (
            create(&direct, &[], "r"),
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        (create("a:b", &[], "r"), Code::InvalidArgument, "INVALID_ID"),
        (
            create(&"x".repeat(65), &[], "r"),
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        (
            create(&id, &["a b".to_owned()], "r"),
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        (
            create(&id, &[String::new()], "r"),
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        (create(&id, &[], ""), Code::InvalidArgument, "INVALID_ID"),
        (long_name, Code::InvalidArgument, "TOO_LARGE"),
    ];
    let mut chat = cast.chat(1)?;
    for (request, code, reason) in cases {
        let outcome = chat
            .create_conversation(rpc::as_user(&alice, request))
            .await;
        rpc::assert_rejected(outcome, code, reason);
    }
    let group = v1::GetConversationRequest {
        conversation_id: id,
        preview: false,
    };
    let outcome = chat.get_conversation(rpc::as_user(&alice, group)).await;
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    // A direct conversation exists once a user has sent a message, and its members are fixed.
    cast.say(&alice, &direct, "m", "x").await?;
    let carol = [cast.id("carol")];
    let outcome = add(&cast, &alice, &direct, &carol).await?;
    rpc::assert_rejected(outcome, Code::FailedPrecondition, "NOT_A_GROUP");
    let outcome = remove(&cast, &alice, &direct, &[&bob]).await?;
    rpc::assert_rejected(outcome, Code::FailedPrecondition, "NOT_A_GROUP");
    let both = members(&cast, &bob, &direct, 1).await?;
    assert_eq!(both.len(), 2);
    Ok(())
}

#[tokio::test]
async fn group_becomes_large_with_more_than_500_members() -> Result<()> {
    let cast = Cast::new().await?;
    let alice = cast.id("alice");
    let crowd: Vec<String> = (0..1_100)
        .map(|number| cast.id(&format!("m{number:04}")))
        .collect();
    let mut chat = cast.chat(1)?;
    let id = cast.id("crowd");
    let over_limit = |status: &tonic::Status| {
        let of = |key| rpc::error_metadata(status, key);
        assert_eq!(
            [of("limit"), of("max"), of("actual")],
            ["members_changed_max", "500", "501"]
        );
    };
    let outcome = chat
        .create_conversation(rpc::as_user(&alice, create(&id, &crowd[..500], "r")))
        .await;
    over_limit(&rpc::assert_rejected(
        outcome,
        Code::InvalidArgument,
        "TOO_LARGE",
    ));
    let answer = chat
        .create_conversation(rpc::as_user(&alice, create(&id, &crowd[..499], "r")))
        .await?;
    let created = answer.into_inner().conversation.context("none")?;
    assert_eq!((created.member_count, created.large), (500, false));
    let outcome = add(&cast, &alice, &id, &crowd[..501]).await?;
    over_limit(&rpc::assert_rejected(
        outcome,
        Code::InvalidArgument,
        "TOO_LARGE",
    ));
    for part in [&crowd[490..900], &crowd[900..]] {
        let added = add(&cast, &alice, &id, part).await??;
        let group = added.conversation.context("none")?;
        assert!(group.large, "{group:?}");
    }
    for page_size in [77, 500] {
        let everybody = members(&cast, &crowd[10], &id, page_size).await?;
        let mut expected = crowd.clone();
        expected.push(alice.clone());
        expected.sort();
        assert_eq!(names(&everybody), expected);
    }
    cast.say(&crowd[0], &id, "m", "hello crowd").await?;
    // System messages about the creation and the change to a large group are in all inboxes. Later
    // ones are only in those of new members.
    let of = async |member: &str, count| -> Result<Vec<u64>> {
        let inbox = cast.inbox(member, count).await?;
        let messages = inbox.iter().filter_map(|entry| entry.message.as_ref());
        Ok(seqs(messages))
    };
    assert_eq!(of(&crowd[250], 2).await?, [1, 2]);
    assert_eq!(of(&crowd[700], 1).await?, [2]);
    assert_eq!(of(&crowd[1_000], 1).await?, [3]);
    Ok(())
}

#[tokio::test]
async fn new_member_sees_timeline_from_join() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, carol) = (cast.id("alice"), cast.id("bob"), cast.id("carol"));
    let group = cast.group("team", &alice, &[&bob]).await?;
    cast.say_many(&alice, &group, 3).await?;
    let outcome = add(&cast, &carol, &group, std::slice::from_ref(&carol)).await?;
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    let added = add(&cast, &bob, &group, &[carol.clone(), alice.clone()]).await??;
    assert_eq!(added.added_ids, std::slice::from_ref(&carol));
    let nobody = add(&cast, &bob, &group, std::slice::from_ref(&carol)).await??;
    assert!(nobody.added_ids.is_empty());
    assert_eq!(
        nobody.conversation.context("none")?.last_seq,
        5,
        "no system message without new members"
    );
    cast.say(&alice, &group, "welcome", "welcome carol").await?;

    let seen = cast.history(&carol, &group).await?;
    assert_eq!(seqs(&seen), [5, 6]);
    let Some(Change::MembersAdded(system_message)) = change(&seen[0]) else {
        anyhow::bail!("the first entry is {:?}", seen[0]);
    };
    assert_eq!(
        (system_message.actor_id.as_str(), &system_message.member_ids),
        (bob.as_str(), &vec![carol.clone()])
    );
    let inbox = cast.inbox(&carol, 2).await?;
    let messages = inbox.iter().filter_map(|entry| entry.message.as_ref());
    assert_eq!(seqs(messages), [5, 6]);
    let everybody = members(&cast, &carol, &group, 0).await?;
    let joined = everybody.iter().find(|member| member.user_id == carol);
    assert_eq!(
        joined.map(|member| (member.joined_seq, member.role())),
        Some((5, MemberRole::Member))
    );
    Ok(())
}

#[tokio::test]
async fn removed_member_gets_system_message_and_nothing_later() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, carol) = (cast.id("alice"), cast.id("bob"), cast.id("carol"));
    let group = cast.group("team", &alice, &[&bob, &carol]).await?;
    let outcome = remove(&cast, &bob, &group, &[&carol]).await?;
    rpc::assert_rejected(outcome, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    let removed = remove(&cast, &alice, &group, &[&carol, &cast.id("stranger")]).await??;
    assert_eq!(removed.removed_ids, std::slice::from_ref(&carol));
    cast.say(&alice, &group, "m", "without carol").await?;

    let inbox = cast.inbox(&carol, 2).await?;
    let last = inbox[1].message.as_ref().context("no message")?;
    let Some(Change::MembersRemoved(system_message)) = change(last) else {
        anyhow::bail!("the last entry is {last:?}");
    };
    assert_eq!(
        (system_message.actor_id.as_str(), &system_message.member_ids),
        (alice.as_str(), &vec![carol.clone()])
    );
    assert!(system_message.new_owner_id.is_empty());
    cast.inbox(&bob, 3).await?;
    assert_eq!(cast.inbox(&carol, 2).await?.len(), 2);

    let get = v1::GetConversationRequest {
        conversation_id: group.clone(),
        preview: false,
    };
    let outcome = cast
        .chat(1)?
        .get_conversation(rpc::as_user(&carol, get))
        .await;
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    let send = rpc::send_request(&group, "m", rpc::text("x"));
    let outcome = cast.chat(1)?.send_message(rpc::as_user(&carol, send)).await;
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    let list = v1::ListConversationsRequest::default();
    let rows = cast
        .chat(1)?
        .list_conversations(rpc::as_user(&carol, list))
        .await?
        .into_inner();
    assert_eq!((rows.conversations.len(), rows.unread_total), (0, 0));

    let outcome = add(&cast, &bob, &group, std::slice::from_ref(&carol)).await?;
    rpc::assert_rejected(outcome, Code::PermissionDenied, "INSUFFICIENT_ROLE");
    // A user who is added again sees the timeline from the new system message on.
    add(&cast, &alice, &group, std::slice::from_ref(&carol)).await??;
    let seen = cast.history(&carol, &group).await?;
    assert_eq!(seqs(&seen), [4]);
    assert_eq!(cast.inbox(&carol, 3).await?.len(), 3);
    Ok(())
}

#[tokio::test]
async fn oldest_member_becomes_owner_when_owner_leaves() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, bob, carol) = (cast.id("alice"), cast.id("bob"), cast.id("carol"));
    let group = cast.group("team", &alice, &[&carol]).await?;
    add(&cast, &alice, &group, std::slice::from_ref(&bob)).await??;
    let left = remove(&cast, &alice, &group, &[&alice]).await??;
    assert_eq!(left.removed_ids, std::slice::from_ref(&alice));
    let everybody = members(&cast, &bob, &group, 0).await?;
    assert_eq!(
        owner(&everybody),
        Some(carol.as_str()),
        "carol joined before bob"
    );
    let history = cast.history(&bob, &group).await?;
    let Some(Change::MembersRemoved(system_message)) = history.last().and_then(change) else {
        anyhow::bail!("the last entry is {:?}", history.last());
    };
    assert_eq!(system_message.new_owner_id, carol);
    assert_eq!(system_message.member_ids, std::slice::from_ref(&alice));
    remove(&cast, &carol, &group, &[&bob]).await??;
    Ok(())
}

#[tokio::test]
async fn rejects_invalid_member_changes() -> Result<()> {
    let cast = Cast::new().await?;
    let (alice, stranger) = (cast.id("alice"), cast.id("stranger"));
    let group = cast.group("team", &alice, &[]).await?;
    let unknown = cast.id("unknown");
    let many: Vec<String> = (0..501)
        .map(|number| cast.id(&format!("m{number}")))
        .collect();
    let cases: [(&str, &str, &[String], Code, &str); 6] = [
        (
            &alice,
            &unknown,
            &many[..1],
            Code::NotFound,
            "CONVERSATION_NOT_FOUND",
        ),
        (
            &stranger,
            &group,
            &many[..1],
            Code::NotFound,
            "CONVERSATION_NOT_FOUND",
        ),
        (
            &alice,
            &group,
            &[],
            Code::InvalidArgument,
            "MEMBER_IDS_REQUIRED",
        ),
        (&alice, &group, &many, Code::InvalidArgument, "TOO_LARGE"),
        (
            &alice,
            &group,
            &["a/b".to_owned()],
            Code::InvalidArgument,
            "INVALID_ID",
        ),
        (
            &alice,
            "a b",
            &many[..1],
            Code::InvalidArgument,
            "INVALID_ID",
        ),
    ];
    for (user, group, members, code, reason) in cases {
        let outcome = add(&cast, user, group, members).await?;
        rpc::assert_rejected(outcome, code, reason);
    }
    let outcome = remove(&cast, &stranger, &group, &[&alice]).await?;
    rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    let list = v1::ListMembersRequest {
        conversation_id: group.clone(),
        page_size: 0,
        page_token: "nonsense".to_owned(),
        query: String::new(),
    };
    let outcome = cast.chat(1)?.list_members(rpc::as_user(&alice, list)).await;
    rpc::assert_rejected(outcome, Code::InvalidArgument, "INVALID_PAGE_TOKEN");
    let nobody = remove(&cast, &alice, &group, &[&stranger]).await??;
    assert!(nobody.removed_ids.is_empty());
    assert_eq!(
        nobody.conversation.context("none")?.last_seq,
        1,
        "no system message without removed members"
    );
    Ok(())
}
