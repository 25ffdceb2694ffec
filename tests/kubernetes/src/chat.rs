//! A chat cluster that the operator manages, and clients that chat on it during a test.

use std::env;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_auth::api_keys::{Scope, make};
use carillon_crds::ImCluster;
use carillon_tests::access::Access;
use carillon_tests::checker::Report;
use carillon_tests::load::{Load, LoadOptions, seed};
use carillon_tests::sends::Sends;
use carillon_tests::verify::verify_through;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use tokio::sync::RwLock;
use tokio::time::Instant;

use crate::bed::Bed;
use crate::cluster::{Cluster, Namespace};
use crate::measurement;
use crate::operators::while_operators_are_killed;
use crate::schedule::{NODES, Order, turn};
use crate::wait::{until, until_gone};

/// The name of each test's cluster. Each has its own namespace.
pub const NAME: &str = "chat";
/// Time limit until a cluster matches its spec, on a busy machine.
pub const READY_LIMIT: Duration = Duration::from_secs(300);
/// The same, while other tests power off Kubernetes nodes.
const PREPARED_LIMIT: Duration = Duration::from_secs(480);
/// Minimum time until a new cluster is Ready.
const MAKING_SHORTEST: Duration = Duration::from_secs(6);
/// Time over which a draining node disconnects its clients.
const DRAIN_TIME: &str = "2s";
/// Average time between two sends of a device. Ten devices send eight messages a second, which
/// leaves the CPU to four clusters at a time and to Kubernetes.
const SEND_INTERVAL: Duration = Duration::from_millis(1_250);
/// Time between two other calls of a device.
const CALL_INTERVAL: Duration = Duration::from_secs(4);
/// Acknowledged messages that count as progress.
const SOME_MESSAGES: u64 = 24;
/// Time limit for `SOME_MESSAGES`.
const PROGRESS_LIMIT: Duration = Duration::from_secs(60);
const CLIENT_PORT: u16 = 7400;
/// The port of the Service for browsers.
const WEB_PORT: u16 = 7800;
/// Time limit for a call from a web page.
const CALL_LIMIT: Duration = Duration::from_secs(20);
const KEYS: &str = "chat-api-keys";
const KEYS_FILE: &str = "keys.toml";

/// An `ImCluster` in its own namespace.
pub struct ChatCluster {
    /// The namespace of the cluster.
    pub namespace: Namespace,
    secret: String,
}

/// Returns the spec of a small cluster in three zones, with `spec` merged into it.
pub fn spec(spec: &Value) -> anyhow::Result<Value> {
    let mut small = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "image": image()?,
        "shards": 3,
        // Otherwise the faults of other tests would move members.
        "topology": {"spread": "Required", "repair": false},
        "storage": {"size": "1Gi"},
        "resources": {"requests": {"cpu": "50m", "memory": "128Mi"}},
        "auth": {"apiKeys": {"name": KEYS, "key": KEYS_FILE}},
        "updateStrategy": {"minReadyDuration": "1s"},
        "config": {"clients": {
            // The default is meant for many more clients, and adds 10 s to each restart.
            "drain_time": DRAIN_TIME,
            // All clusters share one busy machine, where nodes would close new connections.
            "load_shedding_delay": "0s",
        }},
        "deletionPolicy": "Delete",
    });
    merge(&mut small, spec);
    Ok(small)
}

/// Returns the image of a node: `CARILLON_NODE_IMAGE`.
pub fn image() -> anyhow::Result<String> {
    env::var("CARILLON_NODE_IMAGE").context("CARILLON_NODE_IMAGE is not set; run `make e2e`")
}

/// Applies a JSON merge patch (RFC 7396).
fn merge(into: &mut Value, patch: &Value) {
    match (into, patch) {
        (Value::Object(into), Value::Object(patch)) => {
            for (key, value) in patch {
                match value {
                    Value::Null => {
                        into.remove(key);
                    }
                    _ => merge(into.entry(key).or_insert(Value::Null), value),
                }
            }
        }
        (into, patch) => *into = patch.clone(),
    }
}

/// Whether the operator reports that the cluster matches its current spec.
pub fn is_ready(seen: &ImCluster) -> bool {
    is(seen, "Ready", "True")
}

/// Whether a condition has this status for the current spec.
pub fn is(seen: &ImCluster, condition: &str, status: &str) -> bool {
    let found = seen.status.as_ref().and_then(|seen| {
        let mut all = seen.conditions.iter();
        all.find(|found| found.type_ == condition)
    });
    found.is_some_and(|condition| {
        condition.status == status && condition.observed_generation == seen.metadata.generation
    })
}

/// Returns the reason of the `Ready` condition; an empty text while it describes an older spec.
pub fn reason(seen: &ImCluster) -> &str {
    let all = seen.status.iter().flat_map(|status| &status.conditions);
    let mut found = all.filter(|condition| condition.type_ == "Ready");
    let found = found.find(|condition| condition.observed_generation == seen.metadata.generation);
    found
        .map(|condition| condition.reason.as_str())
        .unwrap_or_default()
}

/// Returns the message of a condition.
pub fn message(seen: &ImCluster, condition: &str) -> String {
    let all = seen.status.iter().flat_map(|status| &status.conditions);
    let mut found = all.filter(|found| found.type_ == condition);
    found
        .next()
        .map(|condition| condition.message.clone())
        .unwrap_or_default()
}

impl ChatCluster {
    /// Returns the API key, which may act for all users.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Creates a cluster, and does not wait until it is ready.
    pub async fn create(cluster: &Cluster, prefix: &str, wanted: &Value) -> anyhow::Result<Self> {
        Self::create_with(cluster, prefix, wanted, Vec::new()).await
    }

    /// Creates a cluster, and these Secrets before it.
    pub async fn create_with(
        cluster: &Cluster,
        prefix: &str,
        wanted: &Value,
        mut secrets: Vec<Value>,
    ) -> anyhow::Result<Self> {
        let namespace = cluster.namespace(prefix).await?;
        let (secret, entry) = make("tests", &[Scope::ChatRead, Scope::ChatWrite, Scope::Users])?;
        secrets.push(json!({"metadata": {"name": KEYS}, "stringData": {KEYS_FILE: entry}}));
        for secret in secrets {
            namespace.create::<Secret>(secret).await?;
        }
        let chat = Self { namespace, secret };
        chat.apply(&spec(wanted)?).await?;
        Ok(chat)
    }

    /// Creates or recreates the resource with this spec.
    pub async fn apply(&self, spec: &Value) -> anyhow::Result<()> {
        let object = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": NAME},
            "spec": spec,
        });
        self.namespace.create::<ImCluster>(object).await.map(drop)
    }

    /// Changes the cluster's spec.
    pub async fn change(&self, patch: Value) -> anyhow::Result<()> {
        let patch = Patch::Merge(json!({ "spec": patch }));
        let all = self.namespace.api::<ImCluster>();
        let changed = all.patch(NAME, &PatchParams::default(), &patch).await;
        changed.map(drop).context("the change was rejected")
    }

    /// Changes the cluster's spec, and waits until the cluster matches it.
    pub async fn becomes(&self, patch: Value) -> anyhow::Result<ImCluster> {
        let what = format!("to be Ready with {patch}");
        self.change(patch).await?;
        self.until(&what, READY_LIMIT, is_ready).await
    }

    /// Waits until the cluster is Ready.
    pub async fn ready(&self) -> anyhow::Result<ImCluster> {
        self.until("to be Ready", READY_LIMIT, is_ready).await
    }

    /// Waits until `wanted` accepts the cluster.
    pub async fn until(
        &self,
        what: &str,
        limit: Duration,
        wanted: impl Fn(&ImCluster) -> bool,
    ) -> anyhow::Result<ImCluster> {
        let all = self.namespace.api::<ImCluster>();
        until(&all, NAME, what, limit, wanted).await
    }

    /// Returns the Pods of the members, ordered by name.
    pub async fn pods(&self) -> anyhow::Result<Vec<Pod>> {
        let members = ListParams::default().labels("carillon.dev/member");
        let pods = self.namespace.api::<Pod>().list(&members).await?;
        Ok(pods.items)
    }

    /// Returns how clients reach the cluster and authenticate.
    pub async fn access(&self) -> anyhow::Result<Access> {
        Access::secured(&self.authority().await?, &self.host(), &self.secret)
    }

    /// Returns the CA's certificate (PEM).
    pub async fn authority(&self) -> anyhow::Result<String> {
        let all = self.namespace.api::<Secret>();
        let authority = all.get(&format!("{NAME}-ca")).await?;
        let mut data = authority.data.unwrap_or_default();
        let ByteString(pem) = data
            .remove("ca.crt")
            .context("the Secret of the CA has no ca.crt")?;
        Ok(String::from_utf8(pem)?)
    }

    /// Returns the name of the cluster's Service, which is in the members' certificates.
    fn host(&self) -> String {
        format!("{NAME}-client.{}.svc", self.namespace.name)
    }

    /// Returns the URL of the port for browsers. Only Pods can resolve its name.
    pub fn web_url(&self) -> String {
        format!("https://{}:{WEB_PORT}", self.host())
    }

    /// Sends a call from a web page of this origin, and returns the HTTP status.
    pub async fn answers_page(&self, origin: &str) -> anyhow::Result<u16> {
        let authority = self.authority().await?;
        self.answers_page_at(&self.host(), &authority, origin).await
    }

    /// Like [`ChatCluster::answers_page`], for a browser that asks for `host` and trusts only
    /// `authority` (PEM).
    pub async fn answers_page_at(
        &self,
        host: &str,
        authority: &str,
        origin: &str,
    ) -> anyhow::Result<u16> {
        let address = self.address().await?;
        let authority = reqwest::Certificate::from_pem(authority.as_bytes())?;
        let client = reqwest::Client::builder()
            .tls_certs_only([authority])
            .resolve(host, address.parse()?)
            .timeout(CALL_LIMIT)
            .build()?;
        let url = format!("https://{host}:{WEB_PORT}/carillon.v1.Chat/ListConversations");
        let answer = client
            .post(url)
            .bearer_auth(&self.secret)
            .header("origin", origin)
            .header("carillon-user", "somebody")
            .header("content-type", "application/json")
            .body("{}")
            .send()
            .await
            .context("the call to the port for browsers failed")?;
        Ok(answer.status().as_u16())
    }

    /// Returns the address of the cluster's Service.
    pub async fn address(&self) -> anyhow::Result<String> {
        self.address_of(&format!("{NAME}-client")).await
    }

    /// Returns the address of a Service.
    pub async fn address_of(&self, service: &str) -> anyhow::Result<String> {
        let all = self.namespace.api::<Service>();
        let service = all.get(service).await?;
        let ip = service.spec.and_then(|spec| spec.cluster_ip);
        let ip = ip.context("the Service has no address")?;
        Ok(format!("{ip}:{CLIENT_PORT}"))
    }

    /// Starts clients that chat through the Service at this address.
    pub async fn load(&self, address: String) -> anyhow::Result<Load> {
        self.adjusted_load(address, |_| {}).await
    }

    async fn adjusted_load(
        &self,
        address: String,
        adjust: fn(&mut LoadOptions),
    ) -> anyhow::Result<Load> {
        let seed = seed();
        println!("run again with CARILLON_TEST_SEED={seed}");
        let mut options = LoadOptions {
            users: 8,
            second_devices: 2,
            groups: 4,
            group_members: 4,
            directs: 4,
            send_interval: SEND_INTERVAL,
            call_interval: CALL_INTERVAL,
            access: self.access().await?,
            in_flight_max: 4,
            has_bursts: false,
            ..LoadOptions::new(seed)
        };
        adjust(&mut options);
        let load = Load::start(&[address], options).await?;
        load.wait_acknowledged(SOME_MESSAGES, PROGRESS_LIMIT)
            .await?;
        load.reset_longest_pause();
        Ok(load)
    }

    /// Deletes the cluster, and then its namespace. If only the namespace was deleted, the operator
    /// would recreate Pods while it is being deleted.
    pub async fn remove(self) -> anyhow::Result<()> {
        let all = self.namespace.api::<ImCluster>();
        all.delete(NAME, &DeleteParams::default()).await?;
        until_gone(&all, NAME, READY_LIMIT).await?;
        self.namespace.remove().await
    }

    /// Ends a load, and checks what its clients see through each member. All members must run.
    pub async fn check(&self, load: Load) -> anyhow::Result<(Report, Sends)> {
        let access = self.access().await?;
        let mut nodes = Vec::new();
        for pod in self.pods().await? {
            let name = pod.metadata.name.unwrap_or_default();
            let ip = pod.status.and_then(|status| status.pod_ip);
            let ip = ip.with_context(|| format!("{name} has no address"))?;
            let target = access.target(&format!("{ip}:{CLIENT_PORT}"))?;
            nodes.push((name, target.chat()));
        }
        verify_through(nodes, load).await
    }
}

/// The effect that a test may have on clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// None: each message is stored with its first or second attempt.
    Planned,
    /// Clients may wait and retry more often. Still no message is lost, duplicated or reordered.
    Failure,
}

/// A chat cluster, the clients that chat on it, and its Kubernetes cluster.
pub struct Trial {
    /// The Kubernetes cluster.
    pub cluster: Cluster,
    /// The test bed, if the test may disrupt Kubernetes nodes.
    pub bed: Option<Bed>,
    /// The chat cluster.
    pub chat: ChatCluster,
    /// The clients.
    pub load: Load,
}

impl Trial {
    /// Checks that clients can chat now.
    pub async fn check_progress(&self) -> anyhow::Result<()> {
        self.load
            .wait_acknowledged(SOME_MESSAGES, PROGRESS_LIMIT)
            .await
    }
}

/// Read-locked while clusters are created and removed, and write-locked while the API server is
/// down.
static API_SERVER: RwLock<()> = RwLock::const_new(());

/// The shared parts that a test disrupts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Disruption {
    Nothing,
    Nodes,
    ApiServer,
}

/// A test that creates a cluster, runs its body while clients chat, and then checks what the
/// clients saw.
pub struct Test {
    name: &'static str,
    spec: Value,
    kind: Kind,
    disruption: Disruption,
    members: u32,
    order: Order,
    adjust_load: fn(&mut LoadOptions),
    secrets: Vec<Value>,
    created_while_operators_are_killed: bool,
}

impl Test {
    /// Returns a test of a cluster with this spec; see [`spec`].
    pub fn new(name: &'static str, spec: Value, kind: Kind) -> Self {
        Self {
            name,
            spec,
            kind,
            disruption: Disruption::Nothing,
            members: 3,
            order: Order::Normal,
            adjust_load: |_| {},
            secrets: Vec::new(),
            created_while_operators_are_killed: false,
        }
    }

    /// Also kills operators while the cluster is created.
    #[must_use]
    pub fn created_while_operators_are_killed(self) -> Self {
        Self {
            created_while_operators_are_killed: true,
            ..self
        }
    }

    /// The test takes minutes, and needs the room of this many members with the usual load.
    #[must_use]
    pub fn long(self, members: u32) -> Self {
        Self {
            members,
            order: Order::First,
            ..self
        }
    }

    /// Creates this Secret before the cluster.
    #[must_use]
    pub fn with_secret(mut self, secret: Value) -> Self {
        self.secrets.push(secret);
        self
    }

    /// The test disrupts Kubernetes nodes, so its body runs alone. Its cluster is created and
    /// removed while other tests run.
    #[must_use]
    pub fn disrupts_nodes(self) -> Self {
        let disruption = Disruption::Nodes;
        Self { disruption, ..self }
    }

    /// The test also stops the API server.
    #[must_use]
    pub fn disrupts_api_server(self) -> Self {
        let disruption = Disruption::ApiServer;
        Self { disruption, ..self }
    }

    /// Changes the load, such as the size of the clients' messages.
    #[must_use]
    pub fn with_load(self, adjust_load: fn(&mut LoadOptions)) -> Self {
        Self {
            adjust_load,
            ..self
        }
    }

    /// Runs the test. All members must run when the body returns.
    ///
    /// # Errors
    /// If the body fails, or clients saw something that `kind` does not allow.
    pub async fn run(
        self,
        body: impl AsyncFnOnce(&Trial) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // Members that start while Kubernetes nodes are missing could all get volumes on one node.
        let is_alone = self.disruption != Disruption::Nothing;
        let mut turn = turn(
            self.members,
            if is_alone { Order::Last } else { self.order },
        )
        .await?;
        let api_server = API_SERVER.read().await;
        let Some(cluster) = Cluster::with_operators(self.name).await? else {
            return Ok(());
        };
        let (name, started) = (self.name, Instant::now());
        let making = async {
            let chat = ChatCluster::create_with(&cluster, "trial", &self.spec, self.secrets);
            let chat = chat.await?;
            chat.until("to be Ready at first", PREPARED_LIMIT, is_ready)
                .await?;
            anyhow::Ok(chat)
        };
        let chat = if self.created_while_operators_are_killed {
            while_operators_are_killed("a cluster is created", MAKING_SHORTEST, making).await?
        } else {
            making.await?
        };
        drop(api_server);
        println!(
            "{name}: the cluster was ready after {:?}",
            started.elapsed()
        );
        if is_alone {
            turn.nodes = None;
        }
        let alone = match self.disruption {
            Disruption::Nothing => (None, None),
            Disruption::Nodes => (Some(NODES.write().await), None),
            Disruption::ApiServer => (Some(NODES.write().await), Some(API_SERVER.write().await)),
        };
        // Other tests may have disrupted its Kubernetes nodes meanwhile.
        chat.ready().await?;
        let started = Instant::now();
        let load = chat
            .adjusted_load(chat.address().await?, self.adjust_load)
            .await?;
        let trial = Trial {
            bed: Bed::find(),
            cluster,
            chat,
            load,
        };
        let events_before = measurement::events(&trial.chat.namespace).await?;
        let began = Instant::now();
        body(&trial).await.context(name)?;
        let took = began.elapsed();
        println!("{name}: the body took {took:?}");
        trial.check_progress().await?;
        let Trial { chat, load, .. } = trial;
        let checked = Instant::now();
        let (report, sends) = chat.check(load).await?;
        println!(
            "{name}: finished after {:?}, of which the check took {:?}: {report}; {sends}",
            started.elapsed(),
            checked.elapsed()
        );
        ensure!(
            self.kind == Kind::Failure || sends.tried_more == 0,
            "{} messages needed more than two attempts: {sends}\n{}",
            sends.tried_more,
            sends.failures.join("\n")
        );
        let events = measurement::events(&chat.namespace).await?;
        measurement::record(name, took, &sends, (&events_before, &events))?;
        drop((alone, turn));
        let _api_server = API_SERVER.read().await;
        chat.remove().await
    }
}
