//! Users report, and moderators decide on reports, read messages and delete them.

use anyhow::{Context as _, Result};
use carillon_client::{BackendClient, ClientError, Credentials};
use carillon_proto::v1::read_messages_request::Start;
use carillon_proto::v1::{self, deletion};
use carillon_tests::rpc;

use crate::fixtures::{Cast, body, deleted_as, seqs};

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
