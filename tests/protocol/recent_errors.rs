//! `ListRecentErrors`, and the other calls for diagnosis on a cluster without tokens and webhooks.

use anyhow::Result;
use carillon_proto::v1::backend_client::BackendClient;
use carillon_proto::v1::{self, recent_error::Kind};
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::Cast;

#[tokio::test]
async fn rejections_of_all_nodes_are_listed_without_text_of_requests() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve] = ["ann", "eve"].map(|name| cast.id(name));
    let group = cast.group("team", &ann, &[]).await?;
    assert!(cast.say(&eve, &group, "unary", "secret").await.is_err());
    let (mut session, _) = cast.open(2, &eve, "phone").await?;
    for (conversation, id) in [(group.as_str(), "frame"), ("a secret", "a secret")] {
        let request = session.send(conversation, id, rpc::text("secret")).await?;
        session.rejected(request).await?;
    }

    let backend = BackendClient::new(rpc::endpoint(cast.address(3))?.connect().await?);
    let list = |conversation_id: &str, kind: Kind| {
        let mut backend = backend.clone();
        let request = v1::ListRecentErrorsRequest {
            user_id: eve.clone(),
            conversation_id: conversation_id.to_owned(),
            kind: kind.into(),
            page_size: 0,
        };
        let request = rpc::within(request, rpc::CALL_LIMIT);
        async move { backend.list_recent_errors(request).await }
    };
    let all = list("", Kind::Send).await?.into_inner();
    assert_eq!((all.errors.len(), all.unreachable_node_ids.len()), (3, 0));
    assert!(!format!("{all:?}").contains("secret"), "{all:?}");
    let mut found = list(&group, Kind::Unspecified).await?.into_inner().errors;
    found.sort_by_key(|entry| entry.node_id);
    let mut shown = Vec::new();
    for entry in &found {
        assert_eq!(entry.reason, "CONVERSATION_NOT_FOUND");
        let (device, id) = (entry.device_id.as_str(), entry.client_message_id.as_str());
        shown.push((entry.node_id, device, id));
    }
    assert_eq!(shown, [(1, "", "unary"), (2, "phone", "frame")]);
    assert!(list("", Kind::Push).await?.into_inner().errors.is_empty());
    let invalid = list("no id", Kind::Send).await;
    rpc::assert_rejected(invalid, Code::InvalidArgument, "INVALID_ID");
    Ok(())
}

#[tokio::test]
async fn diagnosis_says_that_tokens_and_webhooks_are_not_configured() -> Result<()> {
    let cast = Cast::new().await?;
    let mut backend = BackendClient::new(rpc::endpoint(cast.address(1))?.connect().await?);
    let token = "any".to_owned();
    let request = rpc::within(v1::CheckTokenRequest { token }, rpc::CALL_LIMIT);
    let checked = backend.check_token(request).await?.into_inner();
    assert!(checked.accepted && checked.checks[0].name == "development");
    let request = rpc::within(v1::TestWebhookRequest {}, rpc::CALL_LIMIT);
    let tested = backend.test_webhook(request).await;
    rpc::assert_rejected(tested, Code::FailedPrecondition, "WEBHOOK_NOT_CONFIGURED");
    Ok(())
}
