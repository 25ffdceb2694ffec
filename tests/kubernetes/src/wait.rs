//! Waits for a state of a Kubernetes object, with a watch and a time limit. After a timeout, the
//! error names the expected state and the actual object.

use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use anyhow::bail;
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::watch_object;
use kube::{Api, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// An object that tests can wait for.
pub trait WatchableObject:
    Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize + Send + 'static
{
}

impl<K> WatchableObject for K where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize + Send + 'static
{
}

/// Waits until an object exists and `wanted` accepts it.
pub async fn until<K: WatchableObject>(
    api: &Api<K>,
    name: &str,
    what: &str,
    limit: Duration,
    wanted: impl Fn(&K) -> bool,
) -> anyhow::Result<K> {
    let found = until_any(api, name, what, limit, |seen| seen.is_some_and(&wanted)).await?;
    found.ok_or_else(|| anyhow::anyhow!("{name} does not exist"))
}

/// Waits until `wanted` accepts the object; `None` means that it does not exist.
pub async fn until_any<K: WatchableObject>(
    api: &Api<K>,
    name: &str,
    what: &str,
    limit: Duration,
    wanted: impl Fn(Option<&K>) -> bool,
) -> anyhow::Result<Option<K>> {
    let mut last = None;
    let mut trouble = None;
    let waiting = async {
        // The watch reconnects after the API server was down.
        let mut changes = pin!(watch_object(api.clone(), name).default_backoff());
        while let Some(change) = changes.next().await {
            match change {
                Ok(seen) if wanted(seen.as_ref()) => return Some(seen),
                Ok(seen) => last = Some(seen),
                Err(error) => trouble = Some(error),
            }
        }
        None
    };
    if let Ok(Some(seen)) = tokio::time::timeout(limit, waiting).await {
        return Ok(seen);
    }
    let kind = K::kind(&());
    let mut message = format!("waited {limit:?} for {kind} {name}: {what}");
    match last {
        Some(Some(object)) => message.push_str(&format!("; it is {}", state_of(&object))),
        Some(None) => message.push_str("; it does not exist"),
        None => message.push_str("; the API server returned nothing"),
    }
    if let Some(trouble) = trouble {
        message.push_str(&format!("; its watch failed: {trouble}"));
    }
    bail!(message)
}

/// Waits until an object no longer exists.
pub async fn until_gone<K: WatchableObject>(
    api: &Api<K>,
    name: &str,
    limit: Duration,
) -> anyhow::Result<()> {
    let gone = until_any(api, name, "to be gone", limit, |seen| seen.is_none());
    gone.await.map(drop)
}

/// Returns the status of an object, if it has one, and the whole object otherwise.
fn state_of<K: Serialize>(object: &K) -> String {
    match serde_json::to_value(object) {
        Ok(mut whole) => {
            let status = whole.get_mut("status").map(serde_json::Value::take);
            status.unwrap_or(whole).to_string()
        }
        Err(error) => format!("unprintable: {error}"),
    }
}

/// Whether all containers of a Pod are ready.
pub fn is_running(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
    conditions.is_some_and(|all| all.iter().any(|c| c.type_ == "Ready" && c.status == "True"))
}
