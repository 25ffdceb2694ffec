//! The admin API over gRPC with mutual TLS.
//!
//! This is the real implementation of [`Connect`] and [`Admin`]. The reconciler connects for each
//! observation, to the first *member* (a Pod with one node) that answers. It dials the Pod's IP
//! address, and verifies the member's DNS name in the certificate.

mod backups;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use carillon_operator_plan::{
    CanaryClients, ClusterSettings, MemberName, NodeId, NodeState, Promotion, RoleChange,
};
use carillon_proto::client::{self, AdminRequest, Rpc};
use carillon_proto::twin;
use carillon_proto::{ACTOR_METADATA_KEY, admin as proto};
use k8s_openapi::jiff::Timestamp;
use tonic::codegen::Bytes;
use tonic::metadata::MetadataValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};
use tonic::{Code, Request, Status};

pub use self::backups::BackupProgress;
use super::report::{self, Answers};
use super::{
    Admin, AdminError, ClusterReport, Connect, Credentials, Endpoint, MemberAddresses, settings,
};
use crate::build::{ADMIN_PORT, FIELD_MANAGER};
use crate::problems::{self, Diagnosis};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between the connection attempts to two members.
const TURN: Duration = Duration::from_millis(300);
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time from the connection to a member's first answer. A member that waits for others may
/// accept a connection without any TLS handshake.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a handshake and one call that each member answers without the others.
const PROOF_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval of HTTP/2 pings during a call, and their timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

pub struct Grpc;

pub struct GrpcAdmin {
    channel: Channel,
}

impl Connect for Grpc {
    type Admin = GrpcAdmin;

    async fn connect(
        &self,
        endpoints: &[Endpoint],
        credentials: &Credentials,
    ) -> Result<GrpcAdmin, AdminError> {
        connect(endpoints, credentials, CALL_TIMEOUT).await
    }

    /// Makes a call, because only its answer proves the whole handshake: with TLS 1.3, a client
    /// does not know earlier whether the server accepted its certificate.
    async fn prove(&self, endpoint: &Endpoint, credentials: &Credentials) -> Result<(), String> {
        let asked = async {
            let channel = channel(endpoint, credentials, CALL_TIMEOUT).await?;
            let admin = GrpcAdmin { channel };
            let asked = admin.call(proto::GetClusterRequest {}).await;
            asked.map_err(|status| describe(&status))
        };
        match tokio::time::timeout(PROOF_TIMEOUT, asked).await {
            Ok(answer) => answer.map(drop),
            Err(_) => Err("no answer".to_owned()),
        }
    }
}

/// Connects to the first member that knows its cluster. The next member is tried after
/// `TURN`, because many members may be unreachable.
async fn connect(
    endpoints: &[Endpoint],
    credentials: &Credentials,
    call_timeout: Duration,
) -> Result<GrpcAdmin, AdminError> {
    if endpoints.is_empty() {
        return Err(AdminError::Unreachable(
            "no member has a running Pod".to_owned(),
        ));
    }
    let turns = (0u32..).zip(endpoints).map(|(turn, endpoint)| {
        Box::pin(async move {
            tokio::time::sleep(TURN * turn).await;
            let reached =
                tokio::time::timeout(REACH_TIMEOUT, reach(endpoint, credentials, call_timeout));
            let reached = match reached.await {
                Ok(reached) => reached,
                Err(_) => Err(format!("no answer within {REACH_TIMEOUT:?}")),
            };
            reached.map_err(|reason| format!("{}: {reason}", endpoint.host))
        })
    });
    let first = futures_util::future::select_ok(turns).await;
    let (admin, _) = first.map_err(AdminError::Unreachable)?;
    Ok(admin)
}

async fn reach(
    endpoint: &Endpoint,
    credentials: &Credentials,
    call_timeout: Duration,
) -> Result<GrpcAdmin, String> {
    let channel = channel(endpoint, credentials, call_timeout).await?;
    let admin = GrpcAdmin { channel };
    let asked = admin.call(proto::GetClusterRequest {}).await;
    let cluster = asked.map_err(|status| status.message().to_owned())?;
    // This node has just joined, or is creating the cluster. Its answer would look like a cluster
    // without nodes.
    if cluster.nodes == 0 {
        return Err("the node does not know its cluster yet".to_owned());
    }
    Ok(admin)
}

async fn channel(
    endpoint: &Endpoint,
    credentials: &Credentials,
    call_timeout: Duration,
) -> Result<Channel, String> {
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&credentials.ca))
        .identity(Identity::from_pem(
            &credentials.certificate,
            &credentials.key,
        ))
        .domain_name(&endpoint.host);
    let address = std::net::SocketAddr::new(endpoint.address, ADMIN_PORT);
    Channel::from_shared(format!("https://{address}"))
        .map_err(|error| error.to_string())?
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(call_timeout)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .tls_config(tls)
        .map_err(|error| describe(&error))?
        .connect()
        .await
        .map_err(|error| describe(&error))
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
    async fn observe(
        &self,
        addresses: &MemberAddresses<'_>,
        restarts: &BTreeSet<MemberName>,
    ) -> Result<ClusterReport, AdminError> {
        // First, so that no other answer is older than the settings. Otherwise new settings could
        // look fulfilled by a report that knows nothing of their work.
        let settings = self.cluster_settings().await;
        let cluster = self.call(proto::GetClusterRequest {}).await?;
        let nodes = self.call(proto::ListNodesRequest {}).await;
        let shards = self.call(proto::ListShardsRequest { shard_id: None }).await;
        let moves = self.call(proto::ListMovesRequest {}).await;
        let nodes = nodes?.nodes;

        // For a node that is not being drained, the same call says what a drain would break.
        let mut drains = BTreeMap::new();
        for node in &nodes {
            // `restarts` has the members for which the caller considers a restart.
            let due = report::member(addresses, node).is_some_and(|name| restarts.contains(&name));
            let target_state = match node.state() {
                proto::NodeState::Draining | proto::NodeState::Decommissioning => node.state(),
                _ if due => proto::NodeState::Draining,
                _ => continue,
            };
            let asked = proto::GetDrainRequest {
                node_id: node.node_id,
                target_state: target_state.into(),
            };
            let drain = self.call(asked).await?;
            drains.insert(node.node_id, drain);
        }

        let answers = Answers {
            cluster,
            nodes,
            shards: shards?.shards,
            settings: settings?,
            moves: moves?.moves.len(),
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
        let endpoints = [Endpoint {
            host: "chat-1.prod.svc".to_owned(),
            address,
        }];
        let connected = Grpc.connect(&endpoints, &credentials);
        let connected = tokio::time::timeout(Duration::from_secs(30), connected).await;
        let error = connected.expect("connecting times out").err();
        let error = error.expect("no member answers").to_string();
        assert!(error.contains("no answer"), "{error}");
        drop(silent);
    }
}
