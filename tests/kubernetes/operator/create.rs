//! A new `ImCluster` with an own CA and a serving certificate, up to clients that chat.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use carillon_e2e::chat::{ChatCluster, Kind, NAME, READY_LIMIT, Test, is, message, reason};
use carillon_tests::harness::CertificateAuthority;
use k8s_openapi::api::core::v1::Secret;
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::command::{chat_connects, printed, sign_in_to_console};
use crate::rolling_update::restart_pod;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn new_cluster_in_three_zones_serves_clients() -> anyhow::Result<()> {
    const OWN: &str = "own-ca";
    const PUBLIC_HOST: &str = "api.example.com";
    const PAGE: &str = "https://chat.example.com";
    let test = "a cluster of three zones";
    // A Secret like those of cert-manager.
    let authority = CertificateAuthority::new()?;
    let own = json!({
        "metadata": {"name": OWN},
        "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": authority.pem(), "tls.key": authority.key_pem()},
    });
    let public_authority = CertificateAuthority::new()?;
    let issued = public_authority.issue_at(PUBLIC_HOST, "node", "public")?;
    let public = json!({
        "metadata": {"name": "public"},
        "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": issued.pem, "tls.key": issued.key_pem},
    });
    let spec = json!({
        "tls": {"secret": {"name": OWN}, "servingCertificate": {"secret": {"name": "public"}}},
        "updateStrategy": {"finalizeAfter": "never"},
        "web": {"origins": [PAGE]},
        "console": {},
    });
    Test::new(test, spec, Kind::Planned)
        .with_secret(own.clone())
        .with_secret(public.clone())
        .created_while_operators_are_killed()
        .run(async |trial| {
            let seen = trial.chat.ready().await?;
            // Clients must trust this CA.
            let trusted = trial.chat.namespace.api::<Secret>();
            let trusted = trusted.get(&format!("{NAME}-ca")).await?.data;
            let trusted = trusted.and_then(|mut data| data.remove("ca.crt"));
            let trusted = String::from_utf8(trusted.context("no ca.crt")?.0)?;
            ensure!(
                trusted.trim() == authority.pem().trim(),
                "clients would trust another CA: {trusted}"
            );
            let status = seen.status.context("no status")?;
            let zones: BTreeSet<_> = status
                .members
                .iter()
                .map(|member| member.zone.clone())
                .collect();
            ensure!(
                zones.len() == 3,
                "the members are not in three zones: {zones:?}"
            );
            ensure!(status.ready_nodes == 3, "{status:?}");
            let (page, strange) = (PAGE, "https://elsewhere.example.com");
            ensure!(trial.chat.answers_page(page).await? == 200);
            ensure!(trial.chat.answers_page(strange).await? == 403);
            // The load uses status.clientAddress and the own CA. The public name has the other CA.
            let internal = format!("{NAME}-client.{}.svc:7400", trial.chat.namespace.name);
            ensure!(status.client_address == Some(internal), "{status:?}");
            let answer = trial
                .chat
                .answers_page_at(PUBLIC_HOST, public_authority.pem(), page);
            ensure!(answer.await? == 200);
            chat_connects(trial).await?;
            let settings = printed(trial, &["admin", NAME, "settings"]).await?;
            let is_manual = |line: &str| {
                line.contains("finalize-upgrade-after-s")
                    && line.split_whitespace().any(|word| word == "0")
            };
            ensure!(settings.lines().any(is_manual), "{settings}");
            let is_finalized = status.upgrade.as_ref().is_some_and(|one| one.finalized);
            ensure!(is_finalized, "{status:?}");
            ensure!(status.console_url.is_some(), "{status:?}");
            sign_in_to_console(trial, &trusted).await?;
            // No member may have restarted, because nothing has disturbed the cluster.
            for pod in trial.chat.pods().await? {
                let restarts: i32 = pod
                    .status
                    .and_then(|status| status.container_statuses)
                    .iter()
                    .flatten()
                    .map(|container| container.restart_count)
                    .sum();
                ensure!(restarts == 0, "{:?} has restarted", pod.metadata.name);
            }

            serving_secret_is_watched(&trial.chat, public).await?;

            // A Pod is recreated although the CA is missing.
            let (chat, secrets) = (&trial.chat, trial.chat.namespace.api::<Secret>());
            let annotated = |value: &str| json!({"service": {"annotations": {"changed": value}}});
            secrets.delete(OWN, &DeleteParams::default()).await?;
            let is_named = |seen: &_| message(seen, "Ready").contains(OWN);
            chat.until("to name the Secret", READY_LIMIT, is_named)
                .await?;
            restart_pod(chat, "chat-1").await?;
            chat.namespace.create::<Secret>(own).await?;
            chat.becomes(annotated("twice")).await?;
            Ok(())
        })
        .await
}

/// The status of an idle cluster follows the Secret of its serving certificate.
async fn serving_secret_is_watched(chat: &ChatCluster, secret: Value) -> anyhow::Result<()> {
    let secrets = chat.namespace.api::<Secret>();
    secrets.delete("public", &DeleteParams::default()).await?;
    let is_shown =
        |seen: &_| reason(seen) == "InvalidReference" && is(seen, "CertificatesValid", "False");
    chat.until("to miss the Secret", READY_LIMIT, is_shown)
        .await?;

    chat.namespace.create::<Secret>(secret).await?;
    let is_mended = |seen: &_| is(seen, "Ready", "True") && is(seen, "CertificatesValid", "True");
    chat.until("to find the Secret", READY_LIMIT, is_mended)
        .await?;
    Ok(())
}
