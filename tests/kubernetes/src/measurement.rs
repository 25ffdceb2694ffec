//! Records what a test has measured, for the table of failures in docs/kubernetes/failures.md.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

use carillon_tests::sends::Sends;
use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use serde_json::json;

use crate::cluster::Namespace;

/// The names and the reasons of the operator's events in a namespace.
pub type Events = BTreeSet<(String, String)>;

pub async fn events(namespace: &Namespace) -> anyhow::Result<Events> {
    let of_cluster = ListParams::default().fields("involvedObject.kind=ImCluster");
    let all = namespace
        .api::<Event>()
        .list(&of_cluster)
        .await?
        .into_iter();
    Ok(all
        .filter_map(|event| event.metadata.name.zip(event.reason))
        .collect())
}

/// Appends a line of JSON to the file `CARILLON_MEASUREMENTS`, if that is set.
pub fn record(
    test: &str,
    took: Duration,
    sends: &Sends,
    (before, after): (&Events, &Events),
) -> anyhow::Result<()> {
    let Some(path) = std::env::var_os("CARILLON_MEASUREMENTS") else {
        return Ok(());
    };
    let reasons: BTreeSet<_> = after.difference(before).map(|(_, reason)| reason).collect();
    let line = json!({
        "test": test,
        "took_s": took.as_secs(),
        "sends": sends.acknowledged,
        "repeated": sends.tried_twice + sends.tried_more,
        "longest_s": sends.per_mille(1_000).as_secs_f64(),
        "events": reasons,
    });
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(path)?;
    Ok(file.write_all(format!("{line}\n").as_bytes())?)
}
