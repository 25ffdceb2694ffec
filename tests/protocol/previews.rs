//! What a user sees of a public group before joining it.

use anyhow::{Context as _, Result};
use carillon_proto::json::from_value;
use carillon_proto::v1;
use carillon_tests::rpc;
use serde_json::json;
use tonic::{Code, Status};

use crate::access::outcomes;
use crate::fixtures::{Cast, body, newest};

/// The texts of a conversation's preview, newest first.
async fn texts(cast: &Cast, user: &str, id: &str) -> Result<Vec<String>, Status> {
    let request = v1::ListMessagesRequest {
        preview: true,
        ..newest(id)
    };
    let messages = cast.page(user, request).await?.messages.into_iter();
    let written = messages.filter(|message| !message.client_message_id.is_empty());
    Ok(written.map(|message| body(&message).to_owned()).collect())
}

async fn described(cast: &Cast, user: &str, id: &str) -> Result<v1::Conversation> {
    let request = from_value(json!({"conversation_id": id, "preview": true}))?;
    let mut chat = cast.chat(3)?;
    let answer = chat.get_conversation(rpc::as_user(user, request)).await?;
    answer.into_inner().conversation.context("no conversation")
}

#[tokio::test]
async fn preview_shows_what_joining_would_and_allows_nothing_else() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve, mal] = ["ann", "eve", "mal"].map(|name| cast.id(name));
    let group = cast.group("design", &ann, &[&mal]).await?;
    let url = cast.upload(&ann).await?;
    let root = cast.send_file(&ann, &group, "logo", &url).await?;
    let thread = rpc::thread_id(&group, root);
    cast.say(&ann, &thread, "r", "reply").await?;
    let update = async |update| anyhow::Ok(cast.update(&ann, &group, from_value(update)?).await?);
    let assert_closed = async |user: &str| {
        for id in [&group, &thread] {
            let answer = texts(&cast, user, id).await;
            rpc::assert_rejected(answer, Code::NotFound, "CONVERSATION_NOT_FOUND");
        }
        assert!(!cast.downloads(user, &url).await?);
        anyhow::Ok(())
    };

    // A private group shows nothing. A public one shows its name, but by default no message.
    assert!(described(&cast, &eve, &group).await.is_err());
    let (public, whole) = ("JOIN_RULE_PUBLIC", "HISTORY_VISIBILITY_FROM_START");
    let open = json!({"join_rule": public, "history_visibility": whole, "announcement": "Hi"});
    update(open.clone()).await?;
    let seen = described(&cast, &eve, &group).await?;
    assert_eq!((&*seen.name, &*seen.announcement), ("design", ""));
    assert_closed(&eve).await?;

    assert!(update(json!({"allow_preview": true})).await?.allow_preview);
    assert_eq!(texts(&cast, &eve, &group).await?, ["logo"]);
    assert_eq!(texts(&cast, &eve, &thread).await?, ["reply"]);
    assert_eq!(described(&cast, &eve, &group).await?.announcement, "Hi");
    let of_thread = described(&cast, &eve, &thread).await?;
    assert_eq!(body(&*of_thread.root.context("no root")?), "logo");
    assert!(cast.downloads(&eve, &url).await?);
    let report = json!({"conversation_id": group, "seqs": [root], "user_id": ann,
        "reason": "REPORT_REASON_SPAM", "request_id": "report"});
    let report = rpc::as_user(&eve, from_value(report)?);
    cast.chat(1)?.create_report(report).await?;
    assert!(cast.rows(&eve).await?.conversations.is_empty());

    // Calls that do not ask for a preview fail, until the user has joined.
    for (call, outcome) in outcomes(&cast, &cast.id("guest"), &group).await? {
        if call == "join_conversation" {
            break;
        }
        rpc::assert_rejected(outcome, Code::NotFound, "CONVERSATION_NOT_FOUND");
    }

    // A user who leaves keeps the preview, and one who is removed does not.
    cast.join(&eve, &group).await?;
    let row = cast.row(&ann, &group).await?;
    assert_eq!(row.join_rule(), v1::JoinRule::Public);
    cast.remove(&eve, &group, &eve).await?;
    assert_eq!(texts(&cast, &eve, &group).await?, ["logo"]);
    cast.remove(&ann, &group, &mal).await?;
    assert_closed(&mal).await?;
    assert!(!described(&cast, &mal, &group).await?.allow_preview);

    for closing in [
        json!({"history_visibility": "HISTORY_VISIBILITY_FROM_JOIN"}),
        json!({"join_rule": "JOIN_RULE_ON_REQUEST"}),
        json!({"allow_preview": false}),
    ] {
        update(closing).await?;
        assert_closed(&eve).await?;
        update(open.clone()).await?;
    }
    Ok(())
}

#[tokio::test]
async fn link_to_a_group_needs_the_id_of_a_group() -> Result<()> {
    let cast = Cast::new().await?;
    let (ann, bob, direct) = cast.pair();
    let link = |id: &str| {
        from_value::<v1::Content>(json!({"text": "#a", "styles": [{"length": 2, "group_id": id}]}))
    };
    let seq = cast.post(&ann, &direct, "1", link("any")?).await?;
    let delivered = cast.delivered(&bob, &direct, seq).await?;
    assert_eq!(
        delivered.body,
        Some(v1::message::Body::Content(link("any")?))
    );
    for id in ["", "@bob", "a b", &direct] {
        let answer = cast.post(&ann, &direct, "2", link(id)?).await;
        rpc::assert_rejected(answer, Code::InvalidArgument, "INVALID_CONTENT");
    }
    Ok(())
}

#[tokio::test]
async fn users_are_not_listed_unless_they_are_searchable_by_default() -> Result<()> {
    let cast = Cast::new().await?;
    let request = rpc::as_user(&cast.id("eve"), from_value(json!({"all": true}))?);
    let answer = cast.chat(1)?.search_profiles(request).await;
    rpc::assert_rejected(answer, Code::PermissionDenied, "NOT_ALLOWED");
    Ok(())
}
