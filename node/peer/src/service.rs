//! The internal service between nodes: links, snapshots, and the calls that the admin service of
//! any node makes.
//!
//! Most methods only convert a request, and pass it to a local replica or to [`NodeControl`]. The
//! *meta group* is the Raft group with the cluster's map. The controller on its leader drives
//! splits, merges and moves of replicas, and repeats each call until it succeeds. So this node
//! checks such a call against its own copy of the map, which rejects late ones.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::rpc::{self, Answer};
use carillon_api::{handlers, recent_errors};
use carillon_backup::{NodeContext, copy_source_file, take_part};
use carillon_clock as clock;
use carillon_control::map::{
    JoinNode, JoinToken, Merge, MergeStep, MetaCommandError, MetaState, NodeInfo, NodeJoined,
    SupportedVersions,
};
use carillon_control::placement::Zone;
use carillon_core::command::BatchReader;
use carillon_core::ids::{NodeId, ShardId};
use carillon_core::tenants::Tenancy;
use carillon_process::task;
use carillon_proto::admin::{
    GetDrainRequest, GetDrainResponse, GetLoadRequest, GetLoadResponse, PlanPlacementRequest,
    PlanPlacementResponse, ReplicaChecksum,
};
use carillon_proto::codec::{BytesCodec, ProtoCodec};
use carillon_proto::internal::change_replicas_request::Change;
use carillon_proto::internal::{
    BackupCommand, BackupEvent, ChangeReplicasRequest, ChangeReplicasResponse, ChecksumRequest,
    ChecksumResponse, CopySourceFileRequest, CopySourceFileResponse, EraseFromDiskRequest,
    EraseFromDiskResponse, FlushRequest, FlushResponse, GetActivityRequest, GetActivityResponse,
    GetLastLogPositionRequest, GetLastLogPositionResponse, GetMetricSamplesRequest,
    GetMetricSamplesResponse, IdentifyRequest, InstallSnapshotResponse, JoinRequest, JoinResponse,
    KnownNode, MergeRequest, MergeResponse, Packet, RecordSkipRequest, RecordSkipResponse,
    RecoverMetaGroupRequest, RecoverMetaGroupResponse, RestartRequest, RestartResponse,
    SnapshotChunk, SplitShardRequest, SplitShardResponse, StatusRequest, StatusResponse,
    TransferLeaderRequest, TransferLeaderResponse, UpdateAccountRequest, UpdateAccountResponse,
};
use carillon_proto::v1::{ListRecentErrorsRequest, ListRecentErrorsResponse};
use carillon_raft::{MembershipChange, TransferError};
use carillon_routing::activity;
use carillon_routing::calls::{MESSAGE_BYTES_MAX, PEER_PATH};
use carillon_routing::convert::{
    log_position_from_proto, log_position_to_proto, replica_from_proto,
};
use carillon_shard::Replica;
use carillon_shard::merge::MergeStepError;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codec::Codec as _;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status, Streaming};

use crate::node_control::NodeControl;
use crate::receive::{self, SnapshotInbox};
use crate::{LinkKind, Peers, replacement};

/// Timeout of a leadership transfer. After it the leader keeps leading.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the meta group's decision about a new node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request for a checksum waits for its log entry.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(120);

/// Converts the result of a merge step into a response. Only a superseded step can never succeed,
/// so all other errors are temporary.
fn merge_response(done: Result<(), MergeStepError>) -> Result<MergeResponse, Status> {
    match done {
        Ok(()) => Ok(MergeResponse {}),
        Err(error @ MergeStepError::Superseded) => {
            Err(Status::failed_precondition(error.to_string()))
        }
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// Checks that the cluster exists, and that a joining node has its name, version and tenancy.
fn check_fits_cluster(request: &JoinRequest, meta: &MetaState) -> Result<(), Status> {
    if !meta.exists() {
        let text = "this node does not belong to a cluster yet; retry";
        return Err(Status::unavailable(text));
    }
    if request.cluster_name != meta.cluster_name {
        return Err(Status::failed_precondition(format!(
            "the cluster's name is {:?}, not {:?}; check cluster_name and join.peers",
            meta.cluster_name, request.cluster_name
        )));
    }
    let (min, max) = (request.cluster_version_min, request.cluster_version_max);
    if let Some(why) = SupportedVersions::new(min, max).unsupported_reason(meta.cluster_version) {
        return Err(Status::failed_precondition(why));
    }
    let separator = request.tenant_separator.chars().next();
    let tenancy = separator.and_then(Tenancy::with_separator);
    if let Some(why) = meta.other_tenancy(tenancy.unwrap_or_default()) {
        return Err(Status::failed_precondition(why));
    }
    Ok(())
}

type HttpResponse = http::Response<Body>;

/// Decodes the messages of a streaming request.
fn messages<M: Message + Default + 'static>(request: Request<Body>) -> Streaming<M> {
    let decoder = ProtoCodec::<M, M>::default().decoder();
    // `None` means that the messages are not compressed.
    Streaming::new_request(decoder, request.into_inner(), None, Some(MESSAGE_BYTES_MAX))
}

/// Reads the message of a unary request.
async fn read_message(body: Body) -> Result<Bytes, Status> {
    let mut messages = Streaming::new_request(BytesCodec, body, None, Some(MESSAGE_BYTES_MAX));
    let message = messages.message().await?;
    // HTTP/2 resets a stream that is dropped before its end.
    messages.trailers().await?;
    message.ok_or_else(|| Status::invalid_argument("the call has no message"))
}

/// The internal service that other nodes call.
pub struct PeerService {
    /// The node, for calls that concern the whole node.
    pub node: Arc<dyn NodeControl>,
    /// What this node's part in a backup works with.
    pub context: NodeContext,
    /// The links to other nodes.
    pub peers: Arc<Peers>,
    /// Receives snapshots.
    pub inbox: SnapshotInbox,
}

impl PeerService {
    /// Answers a gRPC call of another node.
    pub fn answer(
        self: Arc<Self>,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, HttpResponse> {
        Box::pin(async {
            self.dispatch(request)
                .await
                .unwrap_or_else(Status::into_http)
        })
    }

    /// Checks the caller's identity, and runs the method with the name of the call. Only `Identify`,
    /// `Status` and `Join` need no identity: nodes call them before they belong to the cluster.
    async fn dispatch(
        self: Arc<Self>,
        request: http::Request<Body>,
    ) -> Result<HttpResponse, Status> {
        let uri = request.uri().clone();
        let method = uri
            .path()
            .strip_prefix(PEER_PATH)
            .ok_or_else(rpc::unknown_call)?;
        let request = Request::from_http(request);
        let answer = match method {
            "Identify" => return self.identify(request).await,
            "Raft" => return self.accept(LinkKind::Raft, self.caller(&request)?, request),
            "Relay" => return self.accept(LinkKind::Relay, self.caller(&request)?, request),
            "Backup" => self.backup(self.caller(&request)?, messages(request)),
            "InstallSnapshot" => {
                let from = self.caller(&request)?;
                Answer::message(&self.install_snapshot(from, messages(request)).await?)
            }
            _ => {
                if !matches!(method, "Status" | "Join") {
                    let from = self.caller(&request)?;
                    if method == "Restart" {
                        tracing::info!(peer = from.0, "restart requested");
                    }
                }
                let message = read_message(request.into_inner()).await?;
                // The macro maps the name of a call to the method of this type with that name.
                carillon_proto::peer_methods!(handlers)
                    .start(method, self, message)
                    .await?
            }
        };
        Ok(answer.into_http())
    }

    /// The node that has sent a request. Fails unless it belongs to this cluster.
    fn caller(&self, request: &Request<Body>) -> Result<NodeId, Status> {
        self.peers
            .identity
            .caller(request.metadata(), &self.peers.cluster.meta())
    }

    /// Tells another node who this one is. The response has the handshake for that node.
    async fn identify(&self, request: Request<Body>) -> Result<HttpResponse, Status> {
        let (metadata, extensions, body) = request.into_parts();
        let message: IdentifyRequest = rpc::decode(read_message(body).await?)?;
        let caller = NodeId(message.node_id);
        let request = Request::from_parts(metadata, extensions, message);
        let peers = &self.peers;
        let answer =
            peers
                .identity
                .answer(&request, peers.is_connected(caller), &peers.cluster.meta());
        let (metadata, message, _) = answer.into_parts();
        Ok(self.with_handshake(caller, metadata, Answer::message(&message).into_http()))
    }

    /// Adds metadata and this node's handshake to the response for a node.
    fn with_handshake(
        &self,
        node: NodeId,
        mut metadata: MetadataMap,
        mut response: HttpResponse,
    ) -> HttpResponse {
        self.peers.add_handshake(node, &mut metadata);
        response.headers_mut().extend(metadata.into_headers());
        response
    }

    /// Accepts a connection of a link. The request and the response stream its packets.
    fn accept(
        &self,
        kind: LinkKind,
        node: NodeId,
        request: Request<Body>,
    ) -> Result<HttpResponse, Status> {
        let (peers, cluster) = (&self.peers, &self.peers.cluster);
        // A *boot id* identifies one run of a node's process.
        let boot_id = peers
            .admit(node, request.metadata())
            .map_err(|mut status| {
                // From the handshake, a rejected node learns that its data is an old copy.
                peers.add_handshake(node, status.metadata_mut());
                status
            })?;
        let link = match kind {
            LinkKind::Raft => Some(self.peers.links.link(node)),
            LinkKind::Relay => cluster.relay(node),
        };
        let link = link.ok_or_else(|| {
            Status::not_found(format!("this node has no link to node {}; retry", node.0))
        })?;
        let out = match kind {
            LinkKind::Raft => link.open(),
            LinkKind::Relay => self.peers.accept_relay(&link),
        };
        let inbound = peers.inbound(node, boot_id, messages(request));
        task::spawn(peers.clone().serve(kind, link, out.epoch(), inbound));
        // Packets are encoded directly into the send buffer.
        let encoder = ProtoCodec::<Packet, Packet>::default().encoder();
        let response = rpc::respond(encoder, peers.outbound(kind, out).map(Ok).boxed());
        Ok(self.with_handshake(node, MetadataMap::new(), response))
    }

    /// The requested merge, if this node knows it and it is at one of these steps. `target` selects
    /// the shard that the request must name.
    /// The right shard of a merge is the *absorbed* one. It is prepared or rolled back, and the
    /// left one commits.
    fn merge(
        &self,
        request: MergeRequest,
        steps: &[MergeStep],
        target: impl Fn(&Merge) -> ShardId,
    ) -> Result<Merge, Status> {
        let meta = self.peers.cluster.meta();
        let mut running = meta.merges.values();
        let merge = running.find(|merge| {
            merge.merge_id.0 == request.merge_id
                && steps.contains(&merge.step)
                && target(merge).0 == request.shard_id
        });
        merge.cloned().ok_or_else(|| {
            let text = "this node does not know the merge, or the merge is at another step";
            Status::failed_precondition(text)
        })
    }

    fn replica(&self, shard: u32) -> Result<Arc<Replica>, Status> {
        self.peers
            .replicas
            .get(ShardId(shard))
            .ok_or_else(|| Status::not_found(format!("shard {shard} has no replica on this node")))
    }

    async fn install_snapshot(
        &self,
        from: NodeId,
        mut chunks: Streaming<SnapshotChunk>,
    ) -> Result<InstallSnapshotResponse, Status> {
        let header = receive::read_header(&mut chunks, from).await?;
        let replica = self.replica(header.shard_id)?;
        let received = self.inbox.receive(&header, chunks).await?;
        tracing::info!(
            shard = header.shard_id,
            peer = from.0,
            "installing snapshot"
        );
        let vote = replica
            .group()
            .install_snapshot(header.vote, header.meta, Arc::new(received))
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(InstallSnapshotResponse { vote })
    }

    /// Takes part in the backup that node `from` makes. The response streams the progress.
    fn backup(&self, from: NodeId, commands: Streaming<BackupCommand>) -> Answer {
        let (events, receiver) = mpsc::channel(1);
        let context = self.context.clone();
        task::spawn(async move {
            if let Err(error) = take_part(context, commands, events.clone()).await {
                let text = format!("{error:#}");
                tracing::info!(peer = from.0, error = text, "cannot take part in backup");
                // The node that makes the backup may have disconnected.
                let _ = events.send(Err(Status::unavailable(text))).await;
            }
        });
        Answer::stream::<BackupEvent>(ReceiverStream::new(receiver))
    }

    async fn copy_source_file(
        &self,
        request: CopySourceFileRequest,
    ) -> Result<CopySourceFileResponse, Status> {
        let copied = copy_source_file(&self.context, request).await;
        copied.map_err(|error| Status::unavailable(format!("{error:#}")))
    }

    async fn status(&self, _: StatusRequest) -> Result<StatusResponse, Status> {
        Ok(self.node.status())
    }

    /// Computes a checksum of the state that the replica had at the log entry with this nonce.
    async fn checksum(&self, request: ChecksumRequest) -> Result<ChecksumResponse, Status> {
        let replica = self.replica(request.shard_id)?;
        let pinned = replica.checksums().take(request.nonce);
        let (log_index, snapshot) = tokio::time::timeout(CHECKSUM_TIMEOUT, pinned)
            .await
            .map_err(|_| Status::deadline_exceeded("the checksum was not requested in time"))?
            .map_err(|error| Status::aborted(error.to_string()))?;

        let last_slot = Some(snapshot.slots().last.0.into());
        let bytes_max = match request.bytes_max {
            0 => u64::MAX,
            bytes_max => bytes_max,
        };
        let compute = move || snapshot.checksum_from(&request.from_key, bytes_max);
        let (checksum, next_key) = tokio::task::spawn_blocking(compute)
            .await
            .map_err(|error| Status::internal(error.to_string()))?
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(ChecksumResponse {
            log_index,
            next_key: next_key.unwrap_or_default().into(),
            last_slot,
            checksum: Some(ReplicaChecksum {
                node_id: self.peers.cluster.me().0,
                checksum: format!("{:032x}", checksum.xxh3_128),
                keys: checksum.keys,
                bytes: checksum.bytes,
            }),
        })
    }

    async fn split_shard(&self, request: SplitShardRequest) -> Result<SplitShardResponse, Status> {
        let meta = self.peers.cluster.meta();
        let running = meta.splits.get(&ShardId(request.shard_id));
        let split = running.filter(|split| split.new_shard_id.0 == request.new_shard_id);
        let split = split.ok_or_else(|| {
            let text = "this node does not know the split, or the split is done";
            Status::failed_precondition(text)
        })?;
        if self.replica(request.shard_id)?.propose_split(split) {
            Ok(SplitShardResponse {})
        } else {
            Err(Status::unavailable(format!(
                "this node does not lead shard {}",
                request.shard_id
            )))
        }
    }

    async fn prepare_merge(&self, request: MergeRequest) -> Result<MergeResponse, Status> {
        let steps = [MergeStep::Preparing];
        let merge = self.merge(request, &steps, |merge| merge.absorbed_shard_id)?;
        let replica = self.replica(merge.absorbed_shard_id.0)?;
        merge_response(replica.prepare_merge(merge.merge_id).await)
    }

    async fn persist_prepared_merge(&self, request: MergeRequest) -> Result<MergeResponse, Status> {
        // This call goes to all nodes of the shard, and the other steps only to a leader.
        let steps = [MergeStep::Preparing, MergeStep::Committing];
        let merge = self.merge(request, &steps, |merge| merge.absorbed_shard_id)?;
        merge_response(self.node.persist_prepared_merge(&merge).await)
    }

    async fn rollback_merge(&self, request: MergeRequest) -> Result<MergeResponse, Status> {
        let steps = [MergeStep::RollingBack];
        let merge = self.merge(request, &steps, |merge| merge.absorbed_shard_id)?;
        let replica = self.replica(merge.absorbed_shard_id.0)?;
        merge_response(replica.rollback_merge(merge.merge_id).await)
    }

    async fn commit_merge(&self, request: MergeRequest) -> Result<MergeResponse, Status> {
        let steps = [MergeStep::Committing];
        let merge = self.merge(request, &steps, |merge| merge.shard_id)?;
        merge_response(self.node.commit_merge(&merge).await)
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest,
    ) -> Result<TransferLeaderResponse, Status> {
        let TransferLeaderRequest {
            shard_id,
            target_node_id,
        } = request;
        self.replica(shard_id)?
            .group()
            .transfer_leader(NodeId(target_node_id), TRANSFER_TIMEOUT)
            .await
            .map_err(|error| match error {
                TransferError::NotLeader { .. } | TransferError::ElectionLost { .. } => {
                    Status::unavailable(error.to_string())
                }
                _ => Status::failed_precondition(error.to_string()),
            })?;
        Ok(TransferLeaderResponse {})
    }

    async fn get_last_log_position(
        &self,
        request: GetLastLogPositionRequest,
    ) -> Result<GetLastLogPositionResponse, Status> {
        let GetLastLogPositionRequest { shard_id } = request;
        let position = self.node.last_log_position(ShardId(shard_id)).await;
        let position = position.map_err(|error| Status::internal(format!("{error:#}")))?;
        let (replica, end) = position.ok_or_else(|| {
            Status::not_found(format!("shard {shard_id} has no replica on this node"))
        })?;
        // Only an entry with commands has a time. Without one, the response has 0.
        let payload = end
            .payload
            .and_then(|payload| BatchReader::new(payload).ok());
        let slot = self.node.other_last_slot(ShardId(shard_id)).await;
        let slot = slot.map_err(|error| Status::internal(format!("{error:#}")))?;
        Ok(GetLastLogPositionResponse {
            other_last_slot: slot.map(|slot| slot.0.into()),
            replica_id: replica.0,
            last: end.last.map(log_position_to_proto),
            committed: end.committed.map(log_position_to_proto),
            last_command_at_ms: payload.map_or(0, |batch| batch.at().0),
        })
    }

    async fn recover_meta_group(
        &self,
        request: RecoverMetaGroupRequest,
    ) -> Result<RecoverMetaGroupResponse, Status> {
        let lost = request.lost_node_ids.into_iter().map(NodeId).collect();
        let recovered = self.node.recover_meta_group(lost).await;
        recovered.map_err(|error| Status::unavailable(format!("{error:#}")))?;
        Ok(RecoverMetaGroupResponse {})
    }

    async fn record_skip(&self, request: RecordSkipRequest) -> Result<RecordSkipResponse, Status> {
        let missing = || Status::invalid_argument("the request has no entry");
        let entry = request.entry.ok_or_else(missing)?;
        let recorded = self.node.record_skip(entry).await;
        recorded.map_err(|error| Status::unavailable(format!("{error:#}")))?;
        Ok(RecordSkipResponse {})
    }

    async fn restart(&self, request: RestartRequest) -> Result<RestartResponse, Status> {
        let RestartRequest { boot_id } = request;
        // Another boot id means that the process has already restarted, so the call succeeds, too.
        let accepted = self.node.request_restart(boot_id);
        tracing::info!(accepted, "answering restart request");
        Ok(RestartResponse {})
    }

    async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Status> {
        let meta = self.peers.cluster.meta();
        check_fits_cluster(&request, &meta)?;

        // A node that replaces its damaged data needs no join token. Instead, the other nodes must show
        // that they do without its old replicas.
        let token = if !request.damage.is_empty() {
            let mut statuses = self.context.calls.statuses().await;
            statuses.insert(self.peers.cluster.me(), Some(self.node.status()));
            replacement::check(&request, &meta, &statuses)?;
            meta.join_token.clone()
        } else {
            JoinToken(request.join_token)
        };

        let command = JoinNode {
            node: NodeInfo {
                // The meta group assigns the id.
                node_id: NodeId(0),
                identity: request.identity,
                client_address: request.client_address,
                peer_address: request.peer_address,
                zone: Zone(request.zone),
                weight: request.weight,
                capacity_bytes: request.capacity_bytes,
            },
            token,
            damage: request.damage,
            at: clock::now(),
        };
        let deadline = tokio::time::Instant::now() + JOIN_TIMEOUT;
        let reply = self.peers.router.meta(command, deadline).await;
        let reply = reply.map_err(|error| Status::unavailable(error.to_string()))?;
        let NodeJoined { node_id, .. } = reply.map_err(|error| match error {
            MetaCommandError::WrongToken => Status::permission_denied(error.to_string()),
            _ => Status::failed_precondition(error.to_string()),
        })?;

        // `meta` is from before the command, so the list need not have the new node.
        let nodes = meta.map.nodes.iter().map(|node| KnownNode {
            node_id: node.node_id.0,
            identity: node.identity.clone(),
            client_address: node.client_address.clone(),
            peer_address: node.peer_address.clone(),
        });
        Ok(JoinResponse {
            cluster_id: meta.cluster_id.clone(),
            node_id: node_id.0,
            nodes: nodes.collect(),
        })
    }

    async fn drain(&self, request: GetDrainRequest) -> Result<GetDrainResponse, Status> {
        let drain = self.node.drain(request).await;
        drain.ok_or_else(|| Status::unavailable("this node does not lead the meta group"))
    }

    async fn plan_placement(
        &self,
        request: PlanPlacementRequest,
    ) -> Result<PlanPlacementResponse, Status> {
        let planned = self.node.plan_placement(request).await;
        planned.ok_or_else(|| Status::unavailable("this node does not lead the meta group"))
    }

    async fn change_replicas(
        &self,
        request: ChangeReplicasRequest,
    ) -> Result<ChangeReplicasResponse, Status> {
        let change = match request.change {
            Some(Change::AddLearner(learner)) => {
                MembershipChange::AddLearner(replica_from_proto(learner))
            }
            Some(Change::RemoveLearner(learner)) => {
                MembershipChange::RemoveLearner(replica_from_proto(learner))
            }
            Some(Change::Voters(voters)) => MembershipChange::Voters {
                voters: voters.voters.into_iter().map(replica_from_proto).collect(),
                // Former voters leave the group instead of becoming learners.
                retain: false,
            },
            None => return Err(Status::invalid_argument("change is missing")),
        };
        let config = request
            .config
            .ok_or_else(|| Status::invalid_argument("config is missing"))?;
        let replica = self.replica(request.shard_id)?;
        let changed = replica
            .group()
            .change_replicas(change, log_position_from_proto(config))
            .await;
        changed.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(ChangeReplicasResponse {})
    }

    async fn update_account(
        &self,
        request: UpdateAccountRequest,
    ) -> Result<UpdateAccountResponse, Status> {
        let UpdateAccountRequest { user } = request;
        let user = user.ok_or_else(|| Status::invalid_argument("user is missing"))?;
        self.node.update_account(user).await?;
        Ok(UpdateAccountResponse {})
    }

    async fn get_metric_samples(
        &self,
        request: GetMetricSamplesRequest,
    ) -> Result<GetMetricSamplesResponse, Status> {
        let GetMetricSamplesRequest { since_ms } = request;
        let samples = self.node.metric_samples(since_ms);
        Ok(GetMetricSamplesResponse { samples })
    }

    async fn get_load(&self, request: GetLoadRequest) -> Result<GetLoadResponse, Status> {
        Ok(self.node.load(request))
    }

    async fn list_recent_errors(
        &self,
        request: ListRecentErrorsRequest,
    ) -> Result<ListRecentErrorsResponse, Status> {
        Ok(recent_errors::list(&request))
    }

    async fn get_activity(
        &self,
        request: GetActivityRequest,
    ) -> Result<GetActivityResponse, Status> {
        let sessions = &*self.peers.sessions;
        Ok(activity::answer(sessions, &request))
    }

    async fn erase_from_disk(
        &self,
        request: EraseFromDiskRequest,
    ) -> Result<EraseFromDiskResponse, Status> {
        let erased = self.node.erase_from_disk(request).await;
        erased.map_err(|error| Status::internal(format!("{error:#}")))
    }

    async fn flush(&self, request: FlushRequest) -> Result<FlushResponse, Status> {
        let FlushRequest { shard_id } = request;
        let replica = self.replica(shard_id)?;
        let flushed_index = self
            .node
            .flush_and_purge(&replica)
            .await
            .map_err(|error| Status::internal(format!("{error:#}")))?;
        Ok(FlushResponse { flushed_index })
    }
}
