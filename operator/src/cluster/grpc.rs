//! The admin API over gRPC with mutual TLS.
//!
//! This is the real implementation of [`Connect`] and [`Admin`]. The reconciler connects for each
//! observation, to the *member* (a Pod with one node) that [`search`] chooses. It dials the Pod's
//! IP address, and verifies the member's DNS name in the certificate.

mod backups;
mod search;

use std::collections::BTreeMap;
use std::time::Duration;

use carillon_operator_plan::{
    CanaryClients, ClusterSettings, NodeId, NodeState, Promotion, RoleChange,
};
use carillon_proto::client::{self, AdminRequest, Rpc};
use carillon_proto::twin;
use carillon_proto::{ACTOR_METADATA_KEY, admin as proto};
use futures_util::future::try_join4;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use tonic::codegen::Bytes;
use tonic::metadata::MetadataValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};
use tonic::{Code, Request, Status};

pub use self::backups::BackupProgress;
use super::report::{self, Answers};
use super::{
    Admin, AdminError, Candidates, ClusterReport, Connect, Credentials, Endpoint, MemberAddresses,
    settings,
};
use crate::build::{ADMIN_PORT, FIELD_MANAGER};
use crate::problems::{self, Diagnosis};

/// Timeout of a connection with its TLS handshake. A member that hangs, or waits for others, may
/// accept a connection without any handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of concurrent calls for drains, where the nodes report only one in each call.
const DRAIN_CALLS_MAX: usize = 16;
/// Timeout of a handshake and one call that each member answers without the others.
const PROOF_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval of HTTP/2 pings during a call, and their timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

pub struct Grpc;

pub struct GrpcAdmin {
    channel: Channel,
    host: String,
    showed_quorum: bool,
}

impl Connect for Grpc {
    type Admin = GrpcAdmin;

    async fn connect(
        &self,
        candidates: &Candidates,
        credentials: &Credentials,
    ) -> Result<GrpcAdmin, AdminError> {
        search::connect(candidates, credentials, CALL_TIMEOUT).await
    }

    /// Makes a call, because only its answer proves the whole handshake: with TLS 1.3, a client
    /// does not know earlier whether the server accepted its certificate.
    async fn prove(&self, endpoint: &Endpoint, credentials: &Credentials) -> Result<(), String> {
        let asked = async {
            let admin = dial(endpoint, credentials, CALL_TIMEOUT).await?;
            let asked = admin.call(proto::GetClusterRequest {}).await;
            asked.map_err(|status| describe(&status))
        };
        match tokio::time::timeout(PROOF_TIMEOUT, asked).await {
            Ok(answer) => answer.map(drop),
            Err(_) => Err("no answer".to_owned()),
        }
    }
}

async fn dial(
    endpoint: &Endpoint,
    credentials: &Credentials,
    call_timeout: Duration,
) -> Result<GrpcAdmin, String> {
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&credentials.ca))
        .identity(Identity::from_pem(
            &credentials.certificate,
            &credentials.key,
        ))
        .domain_name(&endpoint.host);
    let address = std::net::SocketAddr::new(endpoint.address, ADMIN_PORT);
    let target = Channel::from_shared(format!("https://{address}"))
        .map_err(|error| error.to_string())?
        .timeout(call_timeout)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .tls_config(tls)
        .map_err(|error| describe(&error))?;
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, target.connect()).await;
    let connected = connected.map_err(|_| format!("no answer within {CONNECT_TIMEOUT:?}"))?;
    Ok(GrpcAdmin {
        channel: connected.map_err(|error| describe(&error))?,
        host: endpoint.host.clone(),
        showed_quorum: false,
    })
}

/// Returns the progress of these nodes' drains. The answer for one node has them all, except with
/// release 0.4: then each needs its own call.
async fn drains<F: Future<Output = Result<proto::GetDrainResponse, Status>>>(
    mut nodes: Vec<u64>,
    ask: impl Fn(u64) -> F,
) -> Result<BTreeMap<u64, proto::DrainProgress>, Status> {
    let progress = |node_id, drain: proto::GetDrainResponse| proto::DrainProgress {
        node_id,
        done: drain.done,
        blockers: drain.blockers,
        sessions_remaining: drain.sessions_remaining,
        percent: drain.percent,
        phase: drain.phase,
        started_at_ms: drain.started_at_ms,
    };
    let Some(first) = nodes.pop() else {
        return Ok(BTreeMap::new());
    };
    let mut answer = ask(first).await?;
    let mut all = std::mem::take(&mut answer.drains);
    all.push(progress(first, answer));

    nodes.retain(|node| all.iter().all(|drain| drain.node_id != *node));
    let calls = stream::iter(nodes.clone()).map(ask);
    let answers: Vec<_> = calls.buffered(DRAIN_CALLS_MAX).try_collect().await?;
    let others = nodes.into_iter().zip(answers);
    all.extend(others.map(|(node, answer)| progress(node, answer)));
    Ok(all.into_iter().map(|one| (one.node_id, one)).collect())
}

/// Returns the message of an error with all its causes.
fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// Builds a request that names the operator as its actor, for the cluster's audit log.
fn request(message: &impl Rpc) -> Request<Bytes> {
    let mut request = Request::new(message.encoded());
    let metadata = request.metadata_mut();
    metadata.insert(
        ACTOR_METADATA_KEY,
        MetadataValue::from_static(FIELD_MANAGER),
    );
    request
}

/// `Rejected` means that the same request would fail again. All other codes may pass with a retry.
impl From<Status> for AdminError {
    fn from(status: Status) -> Self {
        let message = status.message().to_owned();
        match status.code() {
            Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::NotFound
            | Code::PermissionDenied
            | Code::Unauthenticated => AdminError::Rejected(message),
            _ => AdminError::Unreachable(message),
        }
    }
}

impl GrpcAdmin {
    /// Makes a call, within the timeout of the channel. The next reconciliation is the retry.
    async fn call<R: AdminRequest>(&self, message: R) -> Result<R::Response, Status> {
        let response = client::unary(self.channel.clone(), R::PATH, request(&message)).await?;
        client::decode::<R>(response)
    }

    async fn cluster_settings(&self) -> Result<proto::ClusterSettings, AdminError> {
        let answer = self.call(proto::GetClusterSettingsRequest {}).await;
        let settings = answer?.settings;
        Ok(settings.unwrap_or_default())
    }
}

impl Admin for GrpcAdmin {
    fn host(&self) -> &str {
        &self.host
    }

    fn showed_quorum(&self) -> bool {
        self.showed_quorum
    }

    async fn observe(&self, addresses: &MemberAddresses<'_>) -> Result<ClusterReport, AdminError> {
        // First, so that no other answer is older than the settings. Otherwise new settings could
        // look fulfilled by a report that knows nothing of their work.
        let settings = self.cluster_settings().await?;
        // Concurrent calls share the member's requests to the other nodes, and its wait for a hung one.
        let (cluster, nodes, shards, moves) = try_join4(
            self.call(proto::GetClusterRequest {}),
            self.call(proto::ListNodesRequest {}),
            self.call(proto::ListShardsRequest { shard_id: None }),
            self.call(proto::ListMovesRequest {}),
        )
        .await?;
        if cluster.meta_leader_node_id == 0 {
            return Err(AdminError::NoQuorum);
        }

        use proto::NodeState::{Decommissioning, Draining};
        let draining = nodes.nodes.iter();
        let draining = draining.filter(|node| matches!(node.state(), Draining | Decommissioning));
        let draining: Vec<u64> = draining.map(|node| node.node_id).collect();
        let ask = |node_id| {
            self.call(proto::GetDrainRequest {
                node_id,
                target_state: proto::NodeState::Unspecified.into(),
            })
        };
        let drains = drains(draining, ask).await?;

        let answers = Answers {
            cluster,
            nodes: nodes.nodes,
            shards: shards.shards,
            settings,
            moves: moves.moves.len(),
            drains,
        };
        Ok(report::parse(addresses, &answers))
    }

    async fn diagnose(&self) -> Result<Diagnosis, AdminError> {
        let answer = self.call(proto::ListProblemsRequest {}).await;
        Ok(problems::parse(answer?))
    }

    async fn set_node_state(
        &self,
        node: NodeId,
        state: NodeState,
        force: bool,
    ) -> Result<(), AdminError> {
        let asked = proto::SetNodeStateRequest {
            node_id: node.0,
            state: twin!(state, NodeState => proto::NodeState {
                Active, Cordoned, Draining, Decommissioning, Lost,
            })
            .into(),
            force,
        };
        self.call(asked).await?;
        Ok(())
    }

    async fn set_canary(
        &self,
        node: NodeId,
        clients: &CanaryClients,
        duration_s: u32,
    ) -> Result<(), AdminError> {
        let canary = Some(proto::Canary {
            node_id: node.0,
            users: clients.users.clone(),
            app_versions: clients.app_versions.clone(),
            percent: clients.percent,
            // Marks the canary as the operator's own. The operator clears no other.
            managed: true,
            // Only responses use it. `duration_s` sets the expiry.
            expires_at_ms: 0,
        });
        let asked = proto::SetCanaryRequest { canary, duration_s };
        self.call(asked).await?;
        Ok(())
    }

    async fn clear_canary(&self) -> Result<(), AdminError> {
        // A request without a canary clears it.
        let asked = proto::SetCanaryRequest::default();
        self.call(asked).await?;
        Ok(())
    }

    async fn remove_node(&self, node: NodeId) -> Result<(), AdminError> {
        let asked = proto::RemoveNodeRequest { node_id: node.0 };
        self.call(asked).await?;
        Ok(())
    }

    async fn change_role(&self, change: RoleChange) -> Result<(), AdminError> {
        let done = match change {
            RoleChange::Promote(promotion) => {
                let mode =
                    twin!(promotion, Promotion => proto::PromotionMode { Switchover, Failover });
                let asked = proto::PromoteRequest {
                    mode: mode.into(),
                    // True would end a promoted cluster's attempts to stop its old source.
                    source_deleted: false,
                };
                self.call(asked).await.map(drop)
            }
            RoleChange::CancelPromotion => {
                let asked = proto::CancelPromotionRequest {};
                self.call(asked).await.map(drop)
            }
            RoleChange::Demote => self.call(proto::DemoteRequest {}).await.map(drop),
            RoleChange::CancelDemotion => {
                let asked = proto::CancelDemotionRequest::default();
                self.call(asked).await.map(drop)
            }
        };
        Ok(done?)
    }

    async fn update_cluster_settings(
        &self,
        addresses: &MemberAddresses<'_>,
        next: &ClusterSettings,
    ) -> Result<(), AdminError> {
        // The current settings show whether another manager must be replaced.
        let asked = settings::request(addresses, &self.cluster_settings().await?, next);
        self.call(asked).await?;
        Ok(())
    }

    async fn join_token(&self) -> Result<String, AdminError> {
        let answer = self.call(proto::GetJoinTokenRequest {}).await;
        match answer?.join_token {
            none if none.is_empty() => Err(AdminError::Rejected(
                "the cluster does not exist yet".to_owned(),
            )),
            token => Ok(token),
        }
    }

    async fn archived_since(
        &self,
        store: &str,
        cluster_id: &str,
    ) -> Result<Option<Timestamp>, AdminError> {
        let mut archives = self.list_backups(store).await?.log_archives.into_iter();
        let own = archives.find(|archive| archive.cluster_id == cluster_id);
        // Rounded up to a second, which is what Kubernetes stores.
        Ok(own.and_then(|own| Timestamp::from_second((own.from_ms + 999) / 1_000).ok()))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::tls::{Subject, create_ca, issue};

    /// Regression test. One of the first members was evicted before the others had created the
    /// cluster. They accepted connections without an answer, so no reconciliation finished, and the
    /// Pod was never recreated.
    #[tokio::test(start_paused = true)]
    async fn connect_times_out_when_members_accept_but_do_not_answer() {
        let address = IpAddr::V4(Ipv4Addr::new(127, 61, 7, 3));
        let silent = std::net::TcpListener::bind((address, ADMIN_PORT)).expect("a port");
        let now_s = 1_800_000_000;
        let ca = create_ca("chat", now_s).expect("a CA");
        let subject = Subject {
            uri: "carillon://chat/admin/operator".to_owned(),
            hosts: Vec::new(),
        };
        let issued = issue(&ca, &subject, now_s).expect("a certificate");
        let credentials = Credentials {
            ca: ca.certificate,
            certificate: issued.certificate,
            key: issued.key,
        };
        let endpoint = Endpoint {
            host: "chat-1.prod.svc".to_owned(),
            address,
        };
        let candidates = Candidates {
            endpoints: vec![endpoint],
            ..Candidates::default()
        };
        let connected = Grpc.connect(&candidates, &credentials);
        let connected = tokio::time::timeout(Duration::from_secs(30), connected).await;
        let error = connected.expect("connecting times out").err();
        let error = error.expect("no member answers").to_string();
        assert!(error.contains("no answer"), "{error}");
        drop(silent);
    }

    /// With a hung node, the leader of the meta group needs 2 s for each answer.
    #[tokio::test(start_paused = true)]
    async fn thirty_drains_take_one_call_or_few_seconds_with_old_nodes() {
        for (reports_all, calls_expected, seconds) in [(true, 1, 2), (false, 30, 6)] {
            let (calls, began) = (std::cell::Cell::new(0), tokio::time::Instant::now());
            let ask = |node_id: u64| {
                calls.set(calls.get() + 1);
                let all = (1..=30).filter(|_| reports_all);
                let all = all.map(|node_id| proto::DrainProgress {
                    node_id,
                    percent: node_id as u32,
                    ..Default::default()
                });
                let answer = proto::GetDrainResponse {
                    percent: node_id as u32,
                    drains: all.collect(),
                    ..Default::default()
                };
                async {
                    tokio::time::sleep(Duration::from_secs(2)).await;
                    Ok(answer)
                }
            };
            let found = drains((1..=30).collect(), ask).await.expect("answers");
            assert!(found.values().map(|drain| drain.percent).eq(1..=30));
            assert_eq!(calls.get(), calls_expected);
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }
}
