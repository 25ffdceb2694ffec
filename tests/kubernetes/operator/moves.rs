//! A cluster moves to another storage class and node pool while clients chat.

use std::time::Duration;

use anyhow::ensure;
use carillon_crds::ImCluster;
use carillon_e2e::chat::{Kind, Test, is, message, reason};
use carillon_e2e::while_operators_are_killed;
use carillon_tests::harness::skip;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use serde_json::json;

use crate::rolling_update::pod_uids;

/// Time limit until the operator reports a new member that cannot start.
const REPORT_LIMIT: Duration = Duration::from_secs(120);
/// Minimum time until all members have moved.
const MOVE_SHORTEST: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e"]
async fn members_move_to_another_storage_class() -> anyhow::Result<()> {
    Test::new("a move to another storage class", json!({}), Kind::Planned)
        .long(6)
        .run(async |trial| {
            let (chat, Some(_)) = (&trial.chat, &trial.bed) else {
                skip("a move: this needs the storage classes of the test bed");
                return Ok(());
            };
            let before = pod_uids(chat).await?;
            let misspelt = json!({"storage": {"className": "zonl"}});
            chat.change(misspelt).await?;
            let waits = |seen: &ImCluster| reason(seen) == "PodNotStarting";
            chat.until("to report its new member", REPORT_LIMIT, waits)
                .await?;
            let now = pod_uids(chat).await?;
            ensure!(
                now.len() == 4 && now.starts_with(&before),
                "{before:?} became {now:?}"
            );

            let moves = chat.becomes(
                json!({"storage": {"className": "zonal"}, "topology": {"nodePool": "new"}}),
            );
            let seen = while_operators_are_killed("the members move", MOVE_SHORTEST, moves).await?;
            ensure!(is(&seen, "Spread", "True"), "{}", message(&seen, "Spread"));
            let claims = chat.namespace.api::<PersistentVolumeClaim>();
            let claims = claims.list(&ListParams::default()).await?.into_iter();
            let classes: Vec<_> = claims
                .filter_map(|claim| claim.spec?.storage_class_name)
                .collect();
            ensure!(classes == ["zonal"; 3], "{classes:?}");
            Ok(())
        })
        .await
}
