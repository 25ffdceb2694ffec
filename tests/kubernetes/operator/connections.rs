//! Checks of the members' public Services and of the canary's clients, for the tests that scale and
//! restart members.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use carillon_e2e::chat::{ChatCluster, NAME, Trial};
use carillon_proto::v1::{self, client_frame, server_frame};
use carillon_tests::eventually;
use carillon_tests::session::hello;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::{Value, json};
use tonic::Streaming;

use crate::command::printed;

/// The user whom the spec sends to the canary.
pub const CANARY_USER: &str = "early-adopter";
/// No client resolves these names: the tests use the addresses of the Services.
const DOMAIN: &str = "chat.example.com";
/// Time limit until the Services follow the spec, or a restarted member has its clients.
const FOLLOW_LIMIT: Duration = Duration::from_secs(150);

/// Returns a `spec.service` that gives each member a Service and a public name.
pub fn per_member() -> Value {
    json!({"type": "LoadBalancer", "perMember": {"domain": DOMAIN}})
}

/// Waits until exactly these members have a public Service, which selects only their Pod.
pub async fn check_public_services(chat: &ChatCluster, members: &[&str]) -> anyhow::Result<()> {
    let (services, pods) = (chat.namespace.api::<Service>(), chat.namespace.api::<Pod>());
    eventually(FOLLOW_LIMIT, async || {
        let mut found = Vec::new();
        for service in services.list(&ListParams::default()).await?.items {
            let name = service.name_any();
            let Some(member) = name.strip_suffix("-public") else {
                continue;
            };
            let selector = service.spec.and_then(|spec| spec.selector);
            let labels = selector.into_iter().flatten();
            let labels: Vec<_> = labels
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            let selector = ListParams::default().labels(&labels.join(","));
            let selected = pods.list(&selector).await?.items;
            let selected: Vec<String> = selected.iter().map(|pod| pod.name_any()).collect();
            ensure!(selected == [member], "{name} selects {selected:?}");
            found.push(member.to_owned());
        }
        ensure!(
            found == members,
            "{found:?} have public Services, expected {members:?}"
        );
        Ok(())
    })
    .await
}

/// Opens a stream of [`CANARY_USER`] through a member's public Service, and reads its `Welcome`.
async fn open(chat: &ChatCluster, member: &str) -> anyhow::Result<Streaming<v1::ServerFrame>> {
    let address = chat.address_of(&format!("{member}-public")).await?;
    let mut client = chat.access().await?.target(&address)?.chat();
    let first = v1::ClientFrame {
        request_id: 0,
        frame: Some(client_frame::Frame::Hello(hello(
            CANARY_USER,
            "phone",
            None,
        ))),
    };
    let outbound = stream::iter([first]).chain(stream::pending());
    let mut inbound = client.connect(outbound).await?.into_inner();
    let frame = inbound.message().await?.and_then(|frame| frame.frame);
    ensure!(
        matches!(frame, Some(server_frame::Frame::Welcome(_))),
        "{member} answered the hello with {frame:?}"
    );
    Ok(inbound)
}

/// Returns the public address to which a member redirects [`CANARY_USER`] for a canary.
async fn redirect_of(chat: &ChatCluster, member: &str) -> anyhow::Result<String> {
    let mut inbound = open(chat, member).await?;
    // The stream sends no heartbeats, so the node ends it in any case.
    while let Some(frame) = inbound.message().await? {
        if let Some(server_frame::Frame::Disconnect(end)) = frame.frame {
            ensure!(end.message.contains("canary"), "{member} sent {end:?}");
            let next = end.next_node.context("the canary has no public address")?;
            return Ok(next.client_address);
        }
    }
    bail!("{member} ended the stream without a Disconnect")
}

/// Checks that the only updated member is the canary, and gets the stream of [`CANARY_USER`].
pub async fn check_canary(trial: &Trial) -> anyhow::Result<()> {
    let chat = &trial.chat;
    let seen = chat
        .until("to have one updated member", FOLLOW_LIMIT, |seen| {
            let members = seen.status.iter().flat_map(|status| &status.members);
            let ids = members.filter(|member| member.updated);
            let ids: Vec<_> = ids.map(|member| member.node_id).collect();
            matches!(ids[..], [Some(_)])
        })
        .await?;
    let members = seen.status.context("no status")?.members;
    let find = |updated: bool| members.iter().find(|member| member.updated == updated);
    let canary = find(true).context("no member is updated")?;
    let other = find(false).context("all members are updated")?;

    let address = eventually(FOLLOW_LIMIT, async || redirect_of(chat, &other.name).await).await?;
    ensure!(
        address == format!("{}.{DOMAIN}:7400", canary.name),
        "the stream was redirected to {address}, but the canary is {}",
        canary.name
    );
    eventually(FOLLOW_LIMIT, async || {
        open(chat, &canary.name).await.map(drop)
    })
    .await?;

    let node = canary.node_id.context("the canary has no node")?;
    let shown = printed(trial, &["admin", NAME, "canary"]).await?;
    ensure!(
        shown.contains(&format!("node {node} until"))
            && shown.contains(&format!("for users {CANARY_USER}")),
        "expected node {node} as the canary of {CANARY_USER}: {shown}"
    );
    Ok(())
}

/// Checks that the cluster has no canary.
pub async fn check_no_canary(trial: &Trial) -> anyhow::Result<()> {
    let shown = printed(trial, &["admin", NAME, "canary"]).await?;
    ensure!(shown.contains("there is no canary"), "{shown}");
    Ok(())
}
