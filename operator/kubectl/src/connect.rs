//! The connection to the Kubernetes API server, configured like kubectl, and explanations of its
//! errors.

use carillon_crds::ImCluster;
use hyper_util::client::proxy::matcher::Matcher;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use kube::client::UpgradeConnectionError;
use kube::config::KubeConfigOptions;
use kube::{Api, Client, Config, Resource};
use serde_json::Value;

use super::pods::selector;
use carillon_cli::failure::{advised, because};

/// Number of events in one page. The API server does not sort them by time, so finding the newest
/// ones needs all pages.
const EVENTS_PAGE: u32 = 500;
/// Maximum number of pages; further events are left out. The API server deletes events after an
/// hour, so this is rare.
const EVENT_PAGES_MAX: usize = 20;

/// A namespace on an API server.
pub(super) struct Connection {
    pub(super) client: Client,
    /// The namespace of the resources.
    pub(super) namespace: String,
}

impl Connection {
    /// Connects to the API server of a context.
    pub(super) async fn open(
        context: Option<String>,
        namespace: Option<String>,
    ) -> anyhow::Result<Self> {
        // Several cryptographic libraries may be linked, so select one. An error means that it was
        // already selected.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let mut config = match context {
            Some(context) => {
                let options = KubeConfigOptions {
                    context: Some(context),
                    ..KubeConfigOptions::default()
                };
                Config::from_kubeconfig(&options)
                    .await
                    .map_err(not_configured)?
            }
            None => Config::infer().await.map_err(not_configured)?,
        };
        // kube reads HTTPS_PROXY, but ignores NO_PROXY. So remove the proxy if NO_PROXY exempts the
        // API server. A proxy from the kubeconfig stays.
        let proxies = Matcher::from_env();
        let is_from_variable = ["HTTPS_PROXY", "https_proxy"]
            .into_iter()
            .any(|name| std::env::var(name).is_ok_and(|url| url.parse().ok() == config.proxy_url));
        if is_from_variable && proxies.intercept(&config.cluster_url).is_none() {
            config.proxy_url = None;
        }
        let namespace = namespace.unwrap_or_else(|| config.default_namespace.clone());
        Ok(Self {
            client: Client::try_from(config)?,
            namespace,
        })
    }

    /// Returns the API for one kind in the namespace.
    pub(super) fn all<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns the API for ImClusters in the namespace.
    pub(super) fn clusters(&self) -> Api<ImCluster> {
        self.all()
    }

    /// Returns the Pods of a cluster's members.
    pub(super) async fn member_pods(&self, name: &str) -> anyhow::Result<Vec<Pod>> {
        let members = ListParams::default().labels(&selector(name));
        let found = self.all::<Pod>().list(&members).await;
        let mut pods = found
            .map_err(|error| self.resource_error("list", "pods", error))?
            .items;
        pods.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
        Ok(pods)
    }

    /// Returns one ImCluster.
    pub(super) async fn cluster(&self, name: &str) -> anyhow::Result<ImCluster> {
        let found = self.clusters().get(name).await;
        found.map_err(|error| self.explained(name, error))
    }

    /// Returns the events of an ImCluster, oldest first.
    pub(super) async fn events(&self, name: &str) -> anyhow::Result<Vec<Event>> {
        let about = format!("regarding.kind=ImCluster,regarding.name={name}");
        Ok(self.events_of(ListParams::default().fields(&about)).await?)
    }

    /// Returns the events of the namespace, oldest first.
    pub(super) async fn events_of(&self, wanted: ListParams) -> Result<Vec<Event>, kube::Error> {
        let all = self.all::<Event>();
        let mut wanted = wanted.limit(EVENTS_PAGE);
        let mut events = Vec::new();
        for _ in 0..EVENT_PAGES_MAX {
            let page = all.list(&wanted).await?;
            events.extend(page.items);
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => wanted = wanted.continue_token(&token),
                None => break,
            }
        }
        events.sort_by_key(last_occurred_us);
        Ok(events)
    }

    /// Explains an API server error about one ImCluster, with advice.
    pub(super) fn explained(&self, name: &str, error: kube::Error) -> anyhow::Error {
        let kube::Error::Api(status) = &error else {
            return unreachable(error);
        };
        let of = format!("imcluster {name} in namespace {}", self.namespace);
        match status.code {
            404 if is_unknown_resource(&status.message) => advised(
                "this Kubernetes cluster does not have the resource ImCluster",
                "install the operator; see docs/kubernetes/install-operator.md",
            ),
            404 => advised(
                format!("{of} does not exist"),
                "list all with: kubectl get imcluster --all-namespaces; then select the \
                 namespace with --namespace",
            ),
            403 => advised(
                format!("{of}: {}", status.message),
                "ask the administrator of this Kubernetes cluster for a role with this permission",
            ),
            _ => advised(
                format!("{of}: {}", status.message),
                "correct the reported problem and try again",
            ),
        }
    }

    /// Explains an API server error about objects of a kind, and names the missing permission, if
    /// that is the cause.
    pub(super) fn resource_error(
        &self,
        verb: &str,
        resource: &str,
        error: kube::Error,
    ) -> anyhow::Error {
        let namespace = &self.namespace;
        let what = format!("{resource} in namespace {namespace}: not allowed to {verb} them");
        let advice = format!(
            "ask the administrator of this Kubernetes cluster for a role in namespace {namespace} \
             with the verb {verb} on {resource}"
        );
        if is_forbidden(&error) {
            return because(error, what, advice);
        }
        match &error {
            kube::Error::Api(status) => advised(
                format!("{resource} in namespace {namespace}: {}", status.message),
                "correct the reported problem and try again",
            ),
            _ => unreachable(error),
        }
    }
}

/// Whether the message of a 404 says that the API server lacks the resource type, not one object.
fn is_unknown_resource(message: &str) -> bool {
    message.contains("could not find the requested resource") || message.contains("page not found")
}

/// Whether the error is a missing permission.
pub(super) fn is_forbidden(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code == 403,
        // A port-forward is an upgraded connection, whose rejection has this form.
        kube::Error::UpgradeConnection(UpgradeConnectionError::ProtocolSwitch(status)) => {
            status.as_u16() == 403
        }
        _ => false,
    }
}

fn unreachable(error: kube::Error) -> anyhow::Error {
    because(
        error,
        "cannot reach the Kubernetes API server",
        "check that `kubectl version` works, or select another cluster with --context",
    )
}

fn not_configured(error: impl Into<anyhow::Error>) -> anyhow::Error {
    let what = "no Kubernetes cluster is configured";
    let advice = "set KUBECONFIG, or select a context with --context";
    because(error, what, advice)
}

/// Time of the last occurrence of an event, in microseconds since 1970.
/// An event of the older API may have neither time. It gets 0, and sorts first.
pub(super) fn last_occurred_us(event: &Event) -> i64 {
    let series = event
        .series
        .as_ref()
        .map(|series| &series.last_observed_time);
    let last = series.or(event.event_time.as_ref());
    last.map_or(0, |time| time.0.as_microsecond())
}

/// Converts an ImCluster to the JSON that kubectl shows.
pub(super) fn json(cluster: &ImCluster) -> anyhow::Result<Value> {
    Ok(serde_json::to_value(cluster)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_resource_type_differs_from_missing_object() {
        assert!(is_unknown_resource("404 page not found"));
        assert!(is_unknown_resource(
            "the server could not find the requested resource"
        ));
        assert!(!is_unknown_resource(r#"imclusters "chat" not found"#));
    }
}
