//! The objects that lead clients and browsers to a cluster. No Pod and no proxy runs in this test.

use std::env;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_e2e::chat::{ChatCluster, is, reason};
use carillon_e2e::{Cluster, Order, turn, until, until_gone};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::json;

const WEB: &str = "chat-web";
const GRPC: &str = "chat-grpc";
/// Time limit for a reconciliation. It includes the longest back-off, and a change of the leader.
const LIMIT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn route_and_ingress_are_created_and_removed() -> anyhow::Result<()> {
    let _turn = turn(0, Order::Normal).await?;
    let Some((cluster, bed)) = Cluster::with_bed("routes").await? else {
        return Ok(());
    };
    let spec = json!({
        "nodes": 1,
        "replicationFactor": 1,
        "podTemplate": {"nodeSelector": {"carillon.test/nowhere": "true"}},
        "service": {
            "ipFamilyPolicy": "PreferDualStack",
            "route": {"hostname": "grpc.example.com", "parentRefs": [{"name": "public"}]},
        },
        "web": {
            "origins": ["https://chat.example.com"],
            "route": {"hostname": "api.example.com", "parentRefs": [{"name": "public"}]},
            "ingress": {"hostname": "api.example.com", "tlsSecret": {"name": "public"}},
        },
    });
    let chat = ChatCluster::create(&cluster, "routes", &spec).await?;
    let lacks_api = |seen: &_| reason(seen) == "MissingApi" && is(seen, "Stalled", "True");
    chat.until("to miss the Gateway API", LIMIT, lacks_api)
        .await?;
    let definitions =
        env::var("CARILLON_GATEWAY_API").context("CARILLON_GATEWAY_API is not set")?;
    bed.kubectl(&["apply", "--server-side", "--filename", &definitions])
        .await?;
    chat.until("to find the Gateway API", LIMIT, |seen| {
        reason(seen) == "PodNotStarting"
    })
    .await?;
    let (config_maps, ingresses) = (
        chat.namespace.api::<ConfigMap>(),
        chat.namespace.api::<Ingress>(),
    );
    for name in [WEB, GRPC] {
        let ca = until(&config_maps, name, "to be created", LIMIT, |_| true).await?;
        let ca = ca.data.unwrap_or_default();
        ensure!(ca.len() == 1 && ca["ca.crt"].starts_with("-----BEGIN CERTIFICATE"));
    }
    until(&ingresses, WEB, "to be created", LIMIT, |_| true).await?;
    let of_route = [
        ("HTTPRoute", "httproutes", WEB),
        ("BackendTLSPolicy", "backendtlspolicies", WEB),
        ("GRPCRoute", "grpcroutes", GRPC),
        ("BackendTLSPolicy", "backendtlspolicies", GRPC),
    ];
    let of_route = of_route.map(|(kind, plural, name)| {
        let kind = GroupVersionKind::gvk("gateway.networking.k8s.io", "v1", kind);
        let resource = ApiResource::from_gvk_with_plural(&kind, plural);
        let client = cluster.client.clone();
        let all = Api::<DynamicObject>::namespaced_with(client, &chat.namespace.name, &resource);
        (all, name)
    });
    for (all, name) in &of_route {
        all.get(name).await?;
    }

    chat.change(json!({"service": {"route": null}, "web": {"route": null, "ingress": null}}))
        .await?;
    until_gone(&config_maps, WEB, LIMIT).await?;
    until_gone(&config_maps, GRPC, LIMIT).await?;
    until_gone(&ingresses, WEB, LIMIT).await?;
    for (all, name) in of_route {
        if let Some(uid) = all
            .get_opt(name)
            .await?
            .and_then(|object| object.metadata.uid)
        {
            let is_deleted = kube::runtime::conditions::is_deleted(&uid);
            let deleted = kube::runtime::wait::await_condition(all, name, is_deleted);
            tokio::time::timeout(LIMIT, deleted).await??;
        }
    }
    chat.remove().await?;

    // The API server starts the storage of a kind at its first use. If that is the deletion of the
    // definition, its finalizer can fail with "storage is (re)initializing", and the deletion hangs.
    for unused in ["gatewayclasses", "gateways", "referencegrants"] {
        let kind = format!("{unused}.gateway.networking.k8s.io");
        bed.kubectl(&["get", &kind, "--all-namespaces"]).await?;
    }
    bed.kubectl(&["delete", "--filename", &definitions]).await
}
