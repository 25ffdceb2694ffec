"""carillon.admin.v1: every node answers for the whole cluster."""

import grpc
import pytest
from carillon.admin.v1 import admin_pb2 as admin
from carillon.admin.v1 import admin_pb2_grpc
from client import CALL_SECONDS_MAX, check_error, rejected

NODES = {1, 2, 3}
SHARDS = 16
LEADER, FOLLOWER = admin.ReplicaStatus.LEADER, admin.ReplicaStatus.FOLLOWER


@pytest.fixture
def stubs(channels) -> list[admin_pb2_grpc.AdminStub]:
    return [admin_pb2_grpc.AdminStub(channel) for channel in channels]


def shards(stub, **fields) -> list[admin.ShardStatus]:
    request = admin.ListShardsRequest(**fields)
    return list(stub.ListShards(request, timeout=CALL_SECONDS_MAX).shards)


def test_every_node_reports_leaders_and_versions(stubs):
    for stub in stubs:
        assert stub.GetCluster(admin.GetClusterRequest(), timeout=5).meta_leader_node_id in NODES
        nodes = stub.ListNodes(admin.ListNodesRequest(), timeout=5).nodes
        assert all(node.version for node in nodes)
        assert sum(node.leaders for node in nodes) >= SHARDS


def test_node_status_counts_sessions(stubs, caller, connect):
    devices = [connect(caller("alice").user, node=2) for _ in range(3)]
    for device in devices:
        device.take("welcome")
    nodes = stubs[0].ListNodes(admin.ListNodesRequest(), timeout=5).nodes
    assert nodes[1].sessions >= 3


def test_every_shard_reports_its_replicas(stubs):
    for stub in stubs:
        for shard in shards(stub):
            assert {replica.node_id for replica in shard.replicas} == NODES
            leaders = [replica for replica in shard.replicas if replica.role == LEADER]
            assert [leader.node_id for leader in leaders] == [shard.leader_node_id]
            for replica in shard.replicas:
                assert replica.role in (LEADER, FOLLOWER)
                assert replica.term >= 1
                # The replicas are asked one after the other, so indexes are comparable only within
                # a replica.
                assert replica.purged_index <= replica.flushed_index <= replica.last_log_index
                assert replica.applied_index <= replica.last_log_index


def test_shard_0_is_the_meta_group(stubs):
    (meta,) = shards(stubs[0], shard_id=0)
    assert meta.shard_id == 0


def test_checksum_has_its_log_index(stubs):
    request = admin.ChecksumShardRequest(shard_id=1)
    answer = stubs[1].ChecksumShard(request, timeout=CALL_SECONDS_MAX)
    assert answer.log_index > 0
    assert [replica.node_id for replica in answer.replicas] == [1, 2, 3]


@pytest.mark.parametrize(
    ("method", "request_"),
    [
        ("ListShards", admin.ListShardsRequest(shard_id=99)),
        ("ChecksumShard", admin.ChecksumShardRequest(shard_id=99)),
        ("TransferLeader", admin.TransferLeaderRequest(shard_id=99, target_node_id=1)),
        ("FlushShard", admin.FlushShardRequest(shard_id=99)),
        ("SplitShard", admin.SplitShardRequest(shard_id=99)),
        ("MergeShards", admin.MergeShardsRequest(shard_id=99)),
    ],
)
def test_unknown_shard_is_rejected(stubs, method, request_):
    with rejected(grpc.StatusCode.NOT_FOUND, "SHARD_NOT_FOUND", shard_id=99):
        getattr(stubs[0], method)(request_, timeout=CALL_SECONDS_MAX)


def test_transfer_to_unknown_node_is_rejected(stubs):
    with pytest.raises(grpc.RpcError) as raised:
        stubs[0].TransferLeader(
            admin.TransferLeaderRequest(shard_id=1, target_node_id=9), timeout=CALL_SECONDS_MAX
        )
    check_error(raised.value, grpc.StatusCode.FAILED_PRECONDITION, "TARGET_NOT_READY", node_id=9)
    with pytest.raises(grpc.RpcError) as raised:
        stubs[0].FlushShard(
            admin.FlushShardRequest(shard_id=1, node_id=9), timeout=CALL_SECONDS_MAX
        )
    check_error(raised.value, grpc.StatusCode.NOT_FOUND, "NODE_NOT_FOUND", node_id=9)


@pytest.mark.parametrize(
    ("method", "request_"),
    [
        ("SetNodeState", admin.SetNodeStateRequest(node_id=9, state=admin.NODE_STATE_CORDONED)),
        ("SetNodeState", admin.SetNodeStateRequest(node_id=9, state=admin.NODE_STATE_DRAINING)),
        ("GetDrain", admin.GetDrainRequest(node_id=9)),
        ("RemoveNode", admin.RemoveNodeRequest(node_id=9)),
    ],
)
def test_drain_of_unknown_node_is_rejected(stubs, method, request_):
    for stub in stubs:
        with rejected(grpc.StatusCode.NOT_FOUND, "NODE_NOT_FOUND"):
            getattr(stub, method)(request_, timeout=CALL_SECONDS_MAX)


@pytest.mark.parametrize("state", [admin.NODE_STATE_UNSPECIFIED, 99])
def test_unknown_node_state_is_rejected(stubs, state):
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_NODE_STATE"):
        stubs[0].SetNodeState(
            admin.SetNodeStateRequest(node_id=1, state=state), timeout=CALL_SECONDS_MAX
        )


def test_needed_node_cannot_be_decommissioned_or_removed(stubs):
    """With three nodes and three replicas, no node can be decommissioned or removed."""
    ask = admin.GetDrainRequest(node_id=2, target_state=admin.NODE_STATE_DECOMMISSIONING)
    assert stubs[0].GetDrain(ask, timeout=CALL_SECONDS_MAX).violations
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "DRAIN_UNSAFE"):
        stubs[0].SetNodeState(
            admin.SetNodeStateRequest(node_id=2, state=admin.NODE_STATE_DECOMMISSIONING),
            timeout=CALL_SECONDS_MAX,
        )
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "NODE_IN_USE"):
        stubs[1].RemoveNode(admin.RemoveNodeRequest(node_id=2), timeout=CALL_SECONDS_MAX)
    nodes = stubs[2].ListNodes(admin.ListNodesRequest(), timeout=5).nodes
    assert {node.state for node in nodes} == {admin.NODE_STATE_ACTIVE}, "a node's state has changed"


def test_recovery_of_healthy_shard_is_rejected(stubs):
    for stub in stubs:
        recovery = stub.PlanShardRecovery(admin.PlanShardRecoveryRequest(shard_id=7), timeout=CALL_SECONDS_MAX)
        assert {replica.node_id for replica in recovery.replicas} == NODES
        for replica in recovery.replicas:
            assert replica.reachable and replica.voter
            assert replica.last.term >= 1 and replica.last.index >= replica.applied_index
        assert recovery.survivor_node_id in NODES and recovery.reason
        assert len(recovery.blockers) == 1 and "led by node" in recovery.blockers[0]
        assert recovery.confirmation == "shard 7"
    recover = admin.RecoverShardRequest(
        shard_id=7, survivor_replica_id=recovery.survivor_replica_id, confirmation="shard 7"
    )
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "RECOVERY_NOT_POSSIBLE", shard_id=7):
        stubs[1].RecoverShard(recover, timeout=CALL_SECONDS_MAX)
    recover.confirmation = "shard 8"
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "CONFIRMATION_REQUIRED"):
        stubs[1].RecoverShard(recover, timeout=CALL_SECONDS_MAX)


def test_recovery_of_unknown_shard_is_rejected(stubs):
    shard_id = SHARDS + 1
    with rejected(grpc.StatusCode.NOT_FOUND, "SHARD_NOT_FOUND"):
        stubs[0].PlanShardRecovery(admin.PlanShardRecoveryRequest(shard_id=shard_id), timeout=5)
    with rejected(grpc.StatusCode.NOT_FOUND, "SHARD_NOT_FOUND"):
        stubs[0].RecoverShard(admin.RecoverShardRequest(shard_id=shard_id), timeout=5)


def test_recovery_of_a_meta_group_with_a_quorum_is_rejected(stubs):
    request = admin.RecoverShardRequest(shard_id=0, survivor_replica_id=1, confirmation="meta group")
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "RECOVERY_NOT_POSSIBLE"):
        stubs[0].RecoverShard(request, timeout=5)


def test_events_name_the_actor(stubs):
    def cordon(state, **call) -> admin.Event:
        request = admin.SetNodeStateRequest(node_id=2, state=state)
        stubs[0].SetNodeState(request, timeout=CALL_SECONDS_MAX, **call)
        events = stubs[0].ListEvents(admin.ListEventsRequest(), timeout=5).events
        return [event for event in events if event.actor != "cluster"][-1]

    try:
        event = cordon(admin.NODE_STATE_CORDONED, metadata=[("carillon-actor", "ann@desk")])
        assert event.actor == "ann@desk" and "node 2 is cordoned" in event.message
    finally:
        event = cordon(admin.NODE_STATE_ACTIVE)
    assert event.actor == "unknown"
    with rejected(
        grpc.StatusCode.INVALID_ARGUMENT,
        "TOO_LARGE",
        limit="actor_bytes_max",
        max=128,
        actual=129,
    ):
        cordon(admin.NODE_STATE_CORDONED, metadata=[("carillon-actor", "a" * 129)])
