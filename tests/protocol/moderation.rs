//! Users report, and moderators decide on reports, read messages and delete them.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, ClientError, Credentials};
use carillon_proto::json::from_value;
use carillon_proto::v1::read_messages_request::Start;
use carillon_proto::v1::{self, deletion};
use carillon_tests::{eventually, rpc};
use serde_json::json;

use crate::feeds::{original, posts, repost};
use crate::fixtures::{Cast, body, deleted_as, seqs};

/// Time limit until an erasure has reached the reports.
const ERASURE_LIMIT: Duration = Duration::from_secs(30);

fn moderation(cast: &Cast) -> Result<BackendClient> {
    let endpoints = [cast.address(3).to_owned()];
    Ok(BackendClient::new(&endpoints, Credentials::default())?)
}

fn reason<T>(answer: Result<T, ClientError>) -> String {
    let error = answer.err();
    error
        .as_ref()
        .and_then(ClientError::reason)
        .unwrap_or("none")
        .to_owned()
}

/// The reports about a user, from pages of one report.
async fn queue(moderation: &BackendClient, about: &str, resolved: bool) -> Result<Vec<v1::Report>> {
    let mut request = v1::ListReportsRequest {
        resolved,
        page_size: 1,
        user_id: about.to_owned(),
        ..Default::default()
    };
    let mut all = Vec::new();
    loop {
        let page = moderation.call(request.clone()).await?;
        all.extend(page.reports);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(all);
        }
    }
}

#[tokio::test]
async fn report_has_both_contents_after_edit_block_and_deletion() -> Result<()> {
    let cast = Cast::new().await?;
    let (moderation, (eve, bob, direct)) = (moderation(&cast)?, cast.pair());
    let seq = cast.say(&eve, &direct, "m", "insult").await?.seq;
    cast.edit(&eve, &direct, seq, "hello").await?;
    cast.shadow_block(&bob, &eve).await?;
    let of_user = v1::CreateReportRequest {
        request_id: "r".to_owned(),
        user_id: eve.clone(),
        reason: v1::ReportReason::Harassment.into(),
        comment: "again".to_owned(),
        ..Default::default()
    };
    let of_message = v1::CreateReportRequest {
        conversation_id: format!("@{eve}"),
        seqs: vec![seq],
        ..of_user.clone()
    };
    for request in [of_message.clone(), of_message, of_user] {
        cast.chat(1)?
            .create_report(rpc::as_user(&bob, request))
            .await?;
    }
    cast.delete(&eve, &direct, seq).await?;

    let open = queue(&moderation, &eve, false).await?;
    assert_eq!(open.len(), 2, "{open:?}");
    for (wanted, count) in [
        (v1::ReportReason::Harassment, 1),
        (v1::ReportReason::Spam, 0),
    ] {
        let filtered = v1::ListReportsRequest {
            conversation_id: direct.clone(),
            reason: wanted.into(),
            ..Default::default()
        };
        assert_eq!(moderation.call(filtered).await?.reports.len(), count);
    }
    let report = open.iter().find(|report| report.conversation_id == direct);
    let report = report.context("no report of the message")?;
    let copy = &report.messages[0];
    assert_eq!(copy.message.as_ref().map(body), Some("hello"));
    assert_eq!(copy.edits[0].content, Some(rpc::text("insult")));
    assert_eq!(
        report.profile.as_ref().map(|profile| &profile.user_id),
        Some(&eve)
    );
    assert_eq!(
        (report.reporter_count, &report.statements[0].reporter_id),
        (1, &bob)
    );

    for (moderator, is_late) in [("mia", false), ("mia", false), ("max", true)] {
        let request = v1::ResolveReportRequest {
            report_id: report.report_id.clone(),
            decision: v1::ReportDecision::Upheld.into(),
            moderator: moderator.to_owned(),
            comment: String::new(),
        };
        let answer = moderation.call(request).await?;
        assert_eq!(answer.already_resolved, is_late, "{moderator}");
        assert_eq!(answer.resolution.context("no resolution")?.moderator, "mia");
    }
    assert_eq!(queue(&moderation, &eve, false).await?.len(), 1);
    assert_eq!(
        queue(&moderation, &eve, true).await?[0].messages,
        report.messages
    );
    let missing = v1::ListReportsRequest {
        report_id: "1-1".to_owned(),
        ..Default::default()
    };
    assert_eq!(reason(moderation.call(missing).await), "REPORT_NOT_FOUND");
    Ok(())
}

#[tokio::test]
async fn moderator_reads_with_a_reason_and_deletes_in_direct_conversation() -> Result<()> {
    let cast = Cast::new().await?;
    let (moderation, (eve, bob, direct)) = (moderation(&cast)?, cast.pair());
    cast.say_many(&eve, &direct, 3).await?;
    let mut read = v1::ReadMessagesRequest {
        conversation_id: direct.clone(),
        start: Some(Start::AfterSeq(0)),
        page_size: 2,
        ..Default::default()
    };
    assert_eq!(
        reason(moderation.call(read.clone()).await),
        "INVALID_REQUEST"
    );
    read.reason = "a report".to_owned();
    let page = moderation.call(read.clone()).await?;
    assert_eq!(seqs(&page.messages), [1, 2]);
    read.page_token = page.next_page_token;
    assert_eq!(seqs(&moderation.call(read).await?.messages), [3]);

    let without_time = v1::DeleteMessagesRequest {
        sender_id: eve.clone(),
        ..Default::default()
    };
    assert_eq!(
        reason(moderation.call(without_time).await),
        "INVALID_REQUEST"
    );
    let request = v1::DeleteMessagesRequest {
        conversation_id: direct.clone(),
        seqs: vec![2, 99],
        ..Default::default()
    };
    let deleted = moderation.call(request).await?;
    assert_eq!(
        (deleted.deleted_messages, deleted.not_found_seqs),
        (1, vec![99])
    );
    for message in cast.history(&bob, &direct).await? {
        let expected = (message.seq == 2).then_some(deletion::Reason::Moderator);
        assert_eq!(deleted_as(&message), expected, "{message:?}");
    }
    Ok(())
}

#[tokio::test]
async fn muted_owner_and_admin_can_only_remove_delete_and_leave() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, cy, dan] = ["ann", "bob", "cy", "dan"].map(|name| cast.id(name));
    let group = cast.group("team", &ann, &[&bob, &cy, &dan]).await?;
    let (moderation, mut chat) = (moderation(&cast)?, cast.chat(1)?);
    macro_rules! call {
        ($user:expr, $method:ident, $request:tt) => {{
            let mut request = json!($request);
            request["conversation_id"] = json!(group);
            let answer = chat
                .$method(rpc::as_user($user, from_value(request)?))
                .await;
            answer
                .map(drop)
                .map_err(|status| rpc::error_summary(&status).reason)
        }};
    }
    let promoted = call!(&ann, update_member, {"member_id": bob, "role": "MEMBER_ROLE_ADMIN"});
    assert_eq!(promoted, Ok(()));
    let spam = cast.say(&cy, &group, "m", "spam").await?.seq;
    for user in [&ann, &bob] {
        let mute = json!({"member_id": user, "mute_seconds": 3_600});
        let request: v1::ModerateGroupRequest =
            from_value(json!({"conversation_id": group, "mute": mute}))?;
        moderation.call(request).await?;
    }

    let muted = Err("MUTED".to_owned());
    for user in [&ann, &bob] {
        let outcomes = [
            call!(user, update_conversation, {"update": {"announcement": "Listen"}}),
            call!(user, update_conversation, {"update": {"slow_mode_s": 30}}),
            call!(user, update_member, {"member_id": cy, "mute_seconds": 60}),
            call!(user, add_members, {"member_ids": [cast.id("eve")]}),
            call!(user, create_invite_code, {}),
        ];
        let is_muted = outcomes.iter().all(|outcome| *outcome == muted);
        assert!(is_muted, "{user}: {outcomes:?}");
    }
    let promoted = call!(&ann, update_member, {"member_id": cy, "role": "MEMBER_ROLE_ADMIN"});
    assert_eq!(promoted, muted);

    cast.delete(&bob, &group, spam).await?;
    cast.remove(&bob, &group, &cy).await?;
    cast.remove(&ann, &group, &dan).await?;
    cast.remove(&bob, &group, &bob).await?;
    assert_eq!(call!(&ann, delete_conversation, {}), Ok(()));
    Ok(())
}

/// The only open report of a conversation.
async fn report_of(moderation: &BackendClient, conversation: &str) -> Result<v1::Report> {
    let request = v1::ListReportsRequest {
        conversation_id: conversation.to_owned(),
        ..Default::default()
    };
    let mut reports = moderation.call(request).await?.reports;
    ensure!(reports.len() == 1, "{reports:?}");
    reports.pop().context("no report")
}

/// Erases a user, and waits until the report of a conversation no longer has their text.
async fn check_erased(cast: &Cast, user: &str, conversation: &str, text: &str) -> Result<()> {
    let (moderation, user_id) = (moderation(cast)?, user.to_owned());
    moderation.call(v1::EraseUserRequest { user_id }).await?;
    eventually(ERASURE_LIMIT, async || {
        let report = format!("{:?}", report_of(&moderation, conversation).await?);
        ensure!(!report.contains(text), "{report}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn report_of_a_group_keeps_its_texts_until_their_author_is_erased() -> Result<()> {
    let cast = Cast::new().await?;
    let (moderation, (eve, bob, _)) = (moderation(&cast)?, cast.pair());
    let group = cast.group("team", &eve, &[&bob]).await?;
    let insults = json!({
        "name": "insult 1", "announcement": "insult 2", "attributes": {"topic": "insult 3"},
        "avatar_url": "https://example.com/insult.png",
    });
    cast.update(&eve, &group, from_value(insults.clone())?)
        .await?;
    let report = v1::CreateReportRequest {
        request_id: "r".to_owned(),
        conversation_id: group.clone(),
        reason: v1::ReportReason::Hate.into(),
        ..Default::default()
    };
    let report = rpc::as_user(&bob, report);
    cast.client(1).create_report(report).await?;

    let harmless = json!({"name": "Kittens", "announcement": "", "avatar_url": ""});
    cast.update(&eve, &group, from_value(harmless)?).await?;
    let copy = report_of(&moderation, &group).await?.group;
    assert_eq!(copy, Some(from_value(insults)?));
    check_erased(&cast, &eve, &group, "insult").await
}

#[tokio::test]
async fn report_of_a_repost_keeps_the_original_until_its_author_is_erased() -> Result<()> {
    let cast = Cast::new().await?;
    let [eve, bob, cy] = ["eve", "bob", "cy"].map(|name| cast.id(name));
    let (of_eve, of_bob) = (posts(&eve), posts(&bob));
    let first = cast.say(&eve, &of_eve, "p", "insult").await?.seq;
    let content = repost("so true", &of_eve, first);
    let seq = cast.post(&bob, &of_bob, "p", content).await?;
    let report = v1::CreateReportRequest {
        request_id: "r".to_owned(),
        conversation_id: of_bob.clone(),
        seqs: vec![seq],
        user_id: bob.clone(),
        reason: v1::ReportReason::Hate.into(),
        ..Default::default()
    };
    let report = rpc::as_user(&cy, report);
    cast.client(1).create_report(report).await?;

    cast.delete(&eve, &of_eve, first).await?;
    let report = report_of(&moderation(&cast)?, &of_bob).await?;
    let copy = report.messages.first().and_then(|one| one.message.as_ref());
    let shown = copy.and_then(original).context("no original")?;
    assert_eq!((&shown.sender_id, body(shown)), (&eve, "insult"));
    check_erased(&cast, &eve, &of_bob, "insult").await?;
    let report = report_of(&moderation(&cast)?, &of_bob).await?;
    assert!(format!("{report:?}").contains("so true"), "{report:?}");
    Ok(())
}
