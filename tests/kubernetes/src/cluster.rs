//! The Kubernetes cluster that the tests run on, and a namespace for each test.

use std::env;
use std::fmt::Debug;
use std::time::Duration;

use anyhow::Context as _;
use carillon_tests::harness::skip;
use carillon_tests::load::seed;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{LimitRange, Namespace as NamespaceObject, Node, ServiceAccount};
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams};
use kube::{Api, Client, Resource};
use serde_json::json;

use crate::bed::Bed;
use crate::wait::until;
use crate::{client, operators};

/// Time limit until the controllers have created a new namespace's service account.
const ACCOUNT_LIMIT: Duration = Duration::from_secs(30);
/// The image that the nodes of the test bed have. Any image with a shell and busybox's programs
/// works.
const TOOLS_IMAGE: &str = "carillon.test/busybox:1";

/// The Kubernetes cluster of `KUBECONFIG`.
#[derive(Clone)]
pub struct Cluster {
    /// The client of the API server.
    pub client: Client,
    bed: Option<Bed>,
    nodes: usize,
}

impl Cluster {
    /// Connects to the API server.
    pub async fn connect() -> anyhow::Result<Self> {
        let client = client::connect().await?;
        let nodes = Api::<Node>::all(client.clone())
            .list(&ListParams::default())
            .await
            .context("could not list the nodes")?
            .items
            .len();
        Ok(Self {
            client,
            bed: Bed::find(),
            nodes,
        })
    }

    /// Returns the cluster for a test that runs Pods. Returns `None` if it has no nodes, and prints
    /// why the test is skipped.
    pub async fn with_nodes(test: &str) -> anyhow::Result<Option<Self>> {
        let cluster = Self::connect().await?;
        if cluster.nodes == 0 {
            skip(format!("{test}: the cluster is a control plane only"));
            return Ok(None);
        }
        Ok(Some(cluster))
    }

    /// Returns the cluster for a test of the operator. From now on operators are killed at random
    /// times, for all tests of this program.
    pub async fn with_operators(test: &str) -> anyhow::Result<Option<Self>> {
        let cluster = Self::with_nodes(test).await?;
        if cluster.is_some() {
            operators::begin_killing(seed());
        }
        Ok(cluster)
    }

    /// Returns the cluster and the test bed for a test that disrupts Kubernetes nodes.
    pub async fn with_bed(test: &str) -> anyhow::Result<Option<(Self, Bed)>> {
        let Some(cluster) = Self::with_nodes(test).await? else {
            return Ok(None);
        };
        let Some(bed) = cluster.bed.clone() else {
            skip(format!(
                "{test}: this needs the Kubernetes nodes of the test bed"
            ));
            return Ok(None);
        };
        Ok(Some((cluster, bed)))
    }

    /// Returns an image with a shell: `CARILLON_TOOLS_IMAGE`, or the test bed's.
    pub fn tools_image() -> String {
        env::var("CARILLON_TOOLS_IMAGE").unwrap_or_else(|_| TOOLS_IMAGE.into())
    }

    /// Returns a storage class whose volumes can move with their Pods: `CARILLON_STORAGE_CLASS`, or
    /// the test bed's.
    pub fn storage_class() -> String {
        env::var("CARILLON_STORAGE_CLASS").unwrap_or_else(|_| "network".into())
    }

    /// Creates a namespace as many companies have them: it accepts only restricted Pods, and limits
    /// the memory of each container to 512 MiB, unless the container has its own limit.
    pub async fn namespace(&self, prefix: &str) -> anyhow::Result<Namespace> {
        let name = format!("{prefix}-{:06x}", rand::random::<u32>() & 0x00ff_ffff);
        let object = NamespaceObject {
            metadata: ObjectMeta {
                name: Some(name.clone()),
                labels: serde_json::from_value(json!({
                    "pod-security.kubernetes.io/enforce": "restricted",
                }))?,
                ..ObjectMeta::default()
            },
            ..NamespaceObject::default()
        };
        let all = Api::<NamespaceObject>::all(self.client.clone());
        all.create(&PostParams::default(), &object).await?;
        let namespace = Namespace {
            client: self.client.clone(),
            name,
        };
        let limit = json!({
            "type": "Container",
            "default": {"memory": "512Mi"},
            "defaultRequest": {"memory": "16Mi"},
        });
        let limits = json!({"metadata": {"name": "defaults"}, "spec": {"limits": [limit]}});
        namespace.create::<LimitRange>(limits).await?;
        // Pods are rejected until the service account exists.
        let accounts = namespace.api::<ServiceAccount>();
        until(&accounts, "default", "to be created", ACCOUNT_LIMIT, |_| {
            true
        })
        .await?;
        Ok(namespace)
    }
}

/// The namespace of a test. A test that succeeds deletes it with all its objects. After a failure
/// it stays, so that a developer can examine it.
pub struct Namespace {
    client: Client,
    /// The name, with a random part.
    pub name: String,
}

impl Namespace {
    /// Returns a client of the namespace's objects of one kind.
    pub fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.name)
    }

    /// Creates an object from JSON.
    pub async fn create<K>(&self, object: serde_json::Value) -> anyhow::Result<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + serde::Serialize
            + serde::de::DeserializeOwned,
    {
        let object: K =
            serde_json::from_value(object).context("the JSON does not match the kind")?;
        let what = format!("{} {:?}", K::kind(&()), object.meta().name);
        self.api::<K>()
            .create(&PostParams::default(), &object)
            .await
            .with_context(|| format!("could not create {what}"))
    }

    /// Starts to delete the namespace, and does not wait.
    pub async fn remove(self) -> anyhow::Result<()> {
        let all = Api::<NamespaceObject>::all(self.client.clone());
        all.delete(&self.name, &DeleteParams::default()).await?;
        Ok(())
    }
}
