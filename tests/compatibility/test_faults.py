"""Errors and limits that clients see while nodes are paused, transfer leadership, or stop.

These tests cause faults, so they do not use the shared cluster.
"""

import concurrent.futures
import contextlib
import itertools
import os
import signal
from collections.abc import Iterator
from functools import partial

import grpc
import pytest
from carillon.admin.v1 import admin_pb2 as admin
from carillon.admin.v1 import admin_pb2_grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import chat_pb2_grpc
from client import Caller, Device, check_error, direct, rejected, text, unique, wait_until
from cluster import Cluster
from grpc_health.v1 import health_pb2, health_pb2_grpc

FAILED_PRECONDITION = grpc.StatusCode.FAILED_PRECONDITION
RESOURCE_EXHAUSTED = grpc.StatusCode.RESOURCE_EXHAUSTED
UNAVAILABLE = grpc.StatusCode.UNAVAILABLE
NOT_SERVING = health_pb2.HealthCheckResponse.NOT_SERVING
SERVING = health_pb2.HealthCheckResponse.SERVING
SHARDS = 4
# Sends on a stream, and calls without a deadline, wait this long for a majority.
CONFIG = '[clients]\ncall_timeout = "3s"\n'
# Maximum number of a member's earlier membership periods whose end is not delivered. With more, the
# member cannot be added again.
EARLIER_STAYS_MAX = 8


@pytest.fixture(scope="module")
def own_cluster() -> Iterator[Cluster]:
    """A cluster of three nodes. All of them must run and be ready after each test."""
    with Cluster(shards=SHARDS, extra=CONFIG) as running:
        yield running


@contextlib.contextmanager
def others_paused(cluster: Cluster) -> Iterator[None]:
    """Pauses all nodes except the first one, so that there is no quorum."""
    for node in cluster.nodes[1:]:
        node.signal(signal.SIGSTOP)
        os.waitpid(node.process.pid, os.WUNTRACED)
    try:
        yield
    finally:
        for node in cluster.nodes[1:]:
            node.signal(signal.SIGCONT)


@contextlib.contextmanager
def device(channel: grpc.Channel, user: str, name: str = "phone") -> Iterator[Device]:
    stream = Device(channel, chat.Hello(user_id=user, device_id=name))
    try:
        yield stream
    finally:
        stream.close()


def wait_for_sessions(channel: grpc.Channel, count: int) -> None:
    """Waits until the node has this number of streams and waiting calls."""
    stub = admin_pb2_grpc.AdminStub(channel)
    answering = stub.GetCluster(admin.GetClusterRequest(), timeout=5).answering_node_id
    wait_until(lambda: nodes(stub)[answering].sessions == count)


def nodes(stub: admin_pb2_grpc.AdminStub) -> dict:
    return {one.node_id: one for one in stub.ListNodes(admin.ListNodesRequest(), timeout=5).nodes}


def data_shards(stub: admin_pb2_grpc.AdminStub) -> dict:
    shards = stub.ListShards(admin.ListShardsRequest(), timeout=5).shards
    return {one.shard_id: one for one in shards if one.shard_id != 0}


def wait_for_status(watch, status: int) -> None:
    """Reads a health watch until it reports this status, or until the deadline of the watch."""
    assert any(answer.status == status for answer in watch)


def wait_answered(call, code: grpc.StatusCode, reason: str, **metadata: object):
    """Repeats a call while it fails in this way, and returns the answer."""

    def attempt():
        try:
            return call()
        except grpc.RpcError as error:
            check_error(error, code, reason, **metadata)

    return wait_until(attempt)


def in_time(call) -> object | None:
    """Returns the answer of a call, or None if the shard did not answer within the node's limit."""
    try:
        return call(timeout=None)
    except grpc.RpcError as error:
        check_error(error, grpc.StatusCode.DEADLINE_EXCEEDED, "TIMEOUT")
        return None


def covered(stream: Device) -> list[int]:
    """Returns the inbox entries that were pushed, or that a resync covers."""
    pushed = [entry.inbox_seq for entry in stream.left("inbox_entry")]
    assert pushed == sorted(set(pushed)), "entries are duplicated or out of order"
    gaps = [range(one.after_inbox_seq + 1, one.to_inbox_seq + 1) for one in stream.left("resync")]
    return sorted(itertools.chain(pushed, *gaps))


def test_sends_above_in_flight_limit_are_rejected(own_cluster, open_channel):
    """Of 300 sends without a quorum, 256 wait and are later stored in order."""
    alice, bob = unique("alice"), unique("bob")
    with device(open_channel(own_cluster.nodes[0].client), alice) as stream:
        stream.take("welcome")
        with others_paused(own_cluster):
            requests = [stream.say(direct(alice, bob), f"{number}") for number in range(300)]
            errors = [stream.take("error") for _ in range(44)]
            assert [error.request_id for error in errors] == requests[256:]
            for error in errors:
                assert error.code == RESOURCE_EXHAUSTED.value[0]
                assert error.reason == "RATE_LIMITED"
                assert error.metadata["limit"] == "sends_in_flight_max"
                assert error.metadata["max"] == "256"
                assert error.HasField("retry_delay_ms")
            assert not stream.left("send_ack"), "messages were acknowledged without a quorum"
        sent = {
            answer.request_id: answer.seq for answer in (stream.take("send_ack") for _ in range(256))
        }
        assert sent == {request: seq for seq, request in enumerate(requests[:256], 1)}


def test_commands_above_queue_limit_are_rejected(open_channel):
    """A leader rejects commands when its queue is full. The client can retry them later."""
    # A leader without answers accepts commands for `election_timeout_max`.
    config = (
        '[raft]\nelection_timeout_min = "1900ms"\nelection_timeout_max = "2s"\n'
        "proposals_waiting_max = 16\nentry_bytes_max = 4096\n"
    )
    total = 64
    with Cluster(nodes=2, shards=1, extra=config) as cluster:
        channel = open_channel(cluster.nodes[0].client)
        admin_pb2_grpc.AdminStub(channel).TransferLeader(
            admin.TransferLeaderRequest(shard_id=1, target_node_id=1), timeout=15
        )
        alice = Caller(channel, unique("alice"))
        conversation = direct(alice.user, unique("bob"))
        with device(channel, alice.user) as stream:
            stream.take("welcome")
            # Later sends wait for a stream's first one to a direct conversation.
            stream.say(conversation, "the first")
            stream.take("send_ack")
            with others_paused(cluster):
                # Each of these messages fills a log entry, and four entries can be in flight.
                for number in range(total):
                    stream.say(conversation, "x" * 3_000, message_id=f"{number}")
                error = stream.take("error")
                assert error.code == RESOURCE_EXHAUSTED.value[0]
                assert error.reason == "RATE_LIMITED"
                assert error.metadata["limit"] == "proposals_waiting_max"
                assert error.metadata["max"] == "16"
            for number in range(total):
                again = partial(alice.say, conversation, "x" * 3_000, message_id=f"{number}")
                wait_answered(
                    again, RESOURCE_EXHAUSTED, "RATE_LIMITED", limit="proposals_waiting_max"
                )
            assert alice.say(conversation, "the last").seq == total + 2, "missing or duplicated"


def test_sessions_above_limit_are_rejected(open_channel):
    """Streams and long polls count as sessions. Other calls do not."""
    with Cluster(nodes=1, shards=1, extra="[clients]\nsessions_max = 2\n") as cluster:
        channel = open_channel(cluster.nodes[0].client)
        alice = Caller(channel, unique("alice"))
        full = dict(limit="sessions_max", max=2, actual=3)
        with device(channel, alice.user) as phone:
            phone.take("welcome")
            follow = chat_pb2_grpc.ChatStub(channel).Sync.future(
                chat.SyncRequest(wait_ms=30_000), metadata=[("carillon-user", alice.user)]
            )
            wait_for_sessions(channel, 2)
            with device(channel, alice.user, "laptop") as laptop:
                check_error(laptop.end(), RESOURCE_EXHAUSTED, "RATE_LIMITED", **full)
            with rejected(RESOURCE_EXHAUSTED, "RATE_LIMITED", **full):
                alice.Sync(chat.SyncRequest(wait_ms=1_000))
            assert not alice.Sync(chat.SyncRequest()).entries
            follow.cancel()
            wait_for_sessions(channel, 1)
            with device(channel, alice.user, "laptop") as laptop:
                laptop.take("welcome")


def test_member_with_too_many_undelivered_removals_cannot_be_added(open_channel):
    """A group stores a limited number of membership periods whose end is not delivered yet."""
    config = '[clients]\ncall_timeout = "1s"\n'
    with Cluster(nodes=2, shards=SHARDS, replication_factor=1, extra=config) as cluster:
        channel = open_channel(cluster.nodes[0].client)

        def change(who: Caller, method: str, **fields):
            request = getattr(chat, f"{method}Request")(conversation_id=conversation, **fields)
            return getattr(who, method)(request)

        with others_paused(cluster):
            # Each shard is on a single node, so half of the users and groups are unavailable.
            users = [Caller(channel, unique("user")) for _ in range(30)]
            ask = chat.SyncRequest()
            away = next(user for user in users if in_time(partial(user.Sync, ask)) is None)
            here = (user for user in users if in_time(partial(user.Sync, ask)) is not None)
            owner, member = next(here), next(here)
            creations = (
                chat.CreateConversationRequest(conversation_id=unique("group"), request_id="r")
                for _ in range(30)
            )
            made = (in_time(partial(owner.CreateConversation, creation)) for creation in creations)
            conversation = next(filter(None, made)).conversation.conversation_id
        # Adding a user needs the user's shard. Afterwards, deliveries wait for that shard.
        addition = chat.AddMembersRequest(conversation_id=conversation, member_ids=[away.user])
        add_away = partial(owner.AddMembers, addition)
        assert any(in_time(add_away) for _ in range(30))
        with others_paused(cluster):
            for _ in range(EARLIER_STAYS_MAX + 1):
                assert change(owner, "AddMembers", member_ids=[member.user]).added_ids
                assert change(owner, "RemoveMembers", member_ids=[member.user]).removed_ids
            with rejected(UNAVAILABLE, "NOT_DELIVERED_YET"):
                change(owner, "AddMembers", member_ids=[member.user])
        come_back = partial(change, owner, "AddMembers", member_ids=[member.user])
        assert wait_answered(come_back, UNAVAILABLE, "NOT_DELIVERED_YET").added_ids
        told = 2 * (EARLIER_STAYS_MAX + 1) + 1
        entries = member.inbox(head=told)
        assert [entry.message.seq for entry in entries] == list(range(3, told + 3))


def test_retry_after_timeout_returns_result(own_cluster, open_channel):
    """A send that timed out without a quorum may still be stored. A retry gets the result."""
    channel = open_channel(own_cluster.nodes[0].client)
    alice = Caller(channel, unique("alice"))
    conversation = direct(alice.user, unique("bob"))
    request = chat.SendMessageRequest(
        conversation_id=conversation, client_message_id="two", content=text("a call")
    )
    with device(channel, alice.user) as stream:
        stream.take("welcome")
        with others_paused(own_cluster):
            stream.say(conversation, "on the stream", message_id="one")
            with rejected(grpc.StatusCode.DEADLINE_EXCEEDED, "TIMEOUT"):
                alice.SendMessage(request, timeout=None)
            error = stream.take("error")
            assert error.code == grpc.StatusCode.DEADLINE_EXCEEDED.value[0]
            assert error.reason == "TIMEOUT"
        for node in own_cluster.nodes:
            node.wait_ready()
        stream.say(conversation, "on the stream", message_id="one")
        seqs = [stream.take("send_ack").seq, alice.SendMessage(request).seq]
        assert sorted(seqs) == [1, 2], "messages are missing or duplicated"


def test_leadership_can_be_transferred_right_after_outage(own_cluster, open_channel):
    """After an outage, leaders also change between a status query and a transfer request."""
    channel = open_channel(own_cluster.nodes[0].client)
    stub = admin_pb2_grpc.AdminStub(channel)
    alice = Caller(channel, unique("alice"))
    request = chat.SendMessageRequest(
        conversation_id=direct(alice.user, unique("bob")),
        client_message_id="one",
        content=text("a call"),
    )
    for target in (2, 3, 2, 3):
        with others_paused(own_cluster), rejected(grpc.StatusCode.DEADLINE_EXCEEDED, "TIMEOUT"):
            # The call takes longer than an election, so the first node tries to become leader.
            alice.SendMessage(request, timeout=None)
        for shard_id in range(1, SHARDS + 1):
            change = admin.TransferLeaderRequest(shard_id=shard_id, target_node_id=target)
            assert stub.TransferLeader(change, timeout=15).leader_node_id == target


def test_stream_survives_leader_changes_splits_and_merges(open_channel):
    """Shards change while messages arrive: none is rejected, lost or reordered."""
    with Cluster(shards=SHARDS, extra=CONFIG) as cluster:
        channels = [open_channel(node.client) for node in cluster.nodes]
        stub = admin_pb2_grpc.AdminStub(channels[0])
        alice, bob = Caller(channels[0], unique("alice")), unique("bob")
        requests = []

        def say() -> None:
            requests.extend(sender.say(direct(alice.user, bob), "hello") for _ in range(20))

        def wait_for_shards(count: int) -> None:
            wait_until(lambda: len(data_shards(stub)) == count)
            wait_until(lambda: all(one.leader_node_id for one in data_shards(stub).values()))

        with device(channels[1], bob) as sender, device(channels[2], alice.user) as receiver:
            sender.take("welcome")
            assert receiver.take("welcome").inbox_head == 0
            for shard_id in [*range(1, SHARDS + 1)] * 2:
                say()
                target = data_shards(stub)[shard_id].leader_node_id % 3 + 1
                change = admin.TransferLeaderRequest(shard_id=shard_id, target_node_id=target)
                stub.TransferLeader(change, timeout=15)
            # The last split leaves shard 1 with a single slot.
            splits = [*((shard_id, None) for shard_id in range(1, SHARDS + 1)), (1, 1)]
            for new_id, (shard_id, slot) in enumerate(splits, SHARDS + 1):
                say()
                split = admin.SplitShardRequest(shard_id=shard_id, slot=slot)
                assert stub.SplitShard(split, timeout=15).new_shard_id == new_id
                wait_for_shards(new_id)
            for slot in (None, 0, 1, 4095, 70_000):
                with rejected(FAILED_PRECONDITION, "SPLIT_NOT_POSSIBLE"):
                    stub.SplitShard(admin.SplitShardRequest(shard_id=1, slot=slot), timeout=15)
            shards = sorted(data_shards(stub).values(), key=lambda one: one.slot_first)
            slots = [slot for one in shards for slot in range(one.slot_first, one.slot_last + 1)]
            assert slots == list(range(4096)), "a slot is in no shard or in several"
            for merges, neighbour in enumerate(shards[1:], 1):
                answer = stub.MergeShards(admin.MergeShardsRequest(shard_id=1), timeout=15)
                assert answer.absorbed_shard_id == neighbour.shard_id
                say()
                wait_for_shards(len(shards) - merges)
            seqs = list(range(1, len(requests) + 1))
            acks = [sender.take("send_ack") for _ in requests]
            assert {ack.request_id: ack.seq for ack in acks} == dict(zip(requests, seqs, strict=True))
            wait_until(lambda: covered(receiver) == seqs)
        (shard,) = data_shards(stub).values()
        assert (shard.shard_id, shard.slot_first, shard.slot_last) == (1, 0, 4095)
        # No other shard is left to merge with, and no merge to cancel.
        with rejected(FAILED_PRECONDITION, "MERGE_NOT_POSSIBLE"):
            stub.MergeShards(admin.MergeShardsRequest(shard_id=1), timeout=15)
        assert not stub.CancelMerge(admin.CancelMergeRequest(shard_id=1), timeout=15).changed


def test_node_reports_not_serving_when_quorum_is_lost(open_channel):
    """When two of three nodes are down, the third one reports NOT_SERVING."""
    with Cluster(shards=SHARDS, extra=CONFIG) as cluster:
        node = cluster.nodes[0]
        health = health_pb2_grpc.HealthStub(open_channel(node.client))
        services = ["", "carillon.v1.Chat", "carillon.admin.v1.Admin"]
        watches = [
            health.Watch(health_pb2.HealthCheckRequest(service=service), timeout=20)
            for service in services
        ]
        for watch in watches:
            wait_for_status(watch, SERVING)
        for other in cluster.nodes[1:]:
            other.kill()
        for watch in watches:
            wait_for_status(watch, NOT_SERVING)
        status, body = node.probe("/readyz")
        assert status == 503
        assert "without a leader" in body
        for other in cluster.nodes[1:]:
            other.start()
        for watch in watches:
            wait_for_status(watch, SERVING)
        # Leaders return to their preferred nodes, so a shard may have none for a moment.
        node.wait_ready()


def test_node_that_starts_alone_is_not_ready_and_rejects_calls(open_channel):
    """Without the other two, a node is live, reports what it waits for, and knows no leader."""
    cluster = Cluster(shards=SHARDS, extra=CONFIG)
    with contextlib.closing(cluster):
        node = cluster.nodes[0]
        node.start()
        wait_until(lambda: node.probe("/healthz")[0] == 200)
        status, body = node.probe("/readyz")
        assert status == 503
        assert "waiting for" in body
        for other in cluster.nodes[1:]:
            other.start()
        for running in cluster.nodes:
            running.wait_ready()
        transfer = admin.TransferLeaderRequest(shard_id=1, target_node_id=1)
        admin_pb2_grpc.AdminStub(open_channel(node.client)).TransferLeader(transfer, timeout=15)
        for running in cluster.nodes:
            running.kill()
        node.start()
        wait_until(lambda: node.probe("/healthz")[0] == 200)
        stub = admin_pb2_grpc.AdminStub(open_channel(node.client))
        with rejected(UNAVAILABLE, "NO_LEADER", shard_id=1):
            stub.ChecksumShard(admin.ChecksumShardRequest(shard_id=1), timeout=15)


def test_call_that_needs_down_node_names_it(open_channel):
    """A call that needs a node that is down returns an error with the node's name."""
    with Cluster(nodes=2, shards=1, replication_factor=1) as cluster:
        stub = admin_pb2_grpc.AdminStub(open_channel(cluster.nodes[0].client))
        (shard,) = stub.ListShards(admin.ListShardsRequest(shard_id=1), timeout=5).shards
        other = 3 - shard.replicas[0].node_id

        def flush(node_id: int) -> None:
            request = admin.FlushShardRequest(shard_id=1, node_id=node_id)
            stub.FlushShard(request, timeout=15)

        with rejected(grpc.StatusCode.NOT_FOUND, "REPLICA_NOT_FOUND", node_id=other):
            flush(other)
        cluster.nodes[1].kill()
        with rejected(UNAVAILABLE, "NODE_UNREACHABLE", node_id=2):
            flush(2)


def test_unsafe_calls_are_rejected_when_node_is_lost(open_channel):
    """One of three nodes loses its disk: the calls that are rejected until it is replaced."""
    with Cluster(shards=SHARDS, extra=CONFIG) as cluster:
        stub = admin_pb2_grpc.AdminStub(open_channel(cluster.nodes[0].client))
        lost = cluster.nodes[2]

        def set_node_state(node_id: int, state: admin.NodeState) -> bool:
            request = admin.SetNodeStateRequest(node_id=node_id, state=state)
            return stub.SetNodeState(request, timeout=15).changed

        # The controller must not be on the lost node.
        stub.TransferLeader(admin.TransferLeaderRequest(shard_id=0, target_node_id=1), timeout=15)
        lost.kill()
        with rejected(FAILED_PRECONDITION, "DRAIN_UNSAFE"):
            set_node_state(2, admin.NODE_STATE_DRAINING)
        assert set_node_state(3, admin.NODE_STATE_LOST)
        assert not set_node_state(3, admin.NODE_STATE_LOST), "the node was marked lost before"
        with rejected(FAILED_PRECONDITION, "DRAIN_UNSAFE"):
            set_node_state(2, admin.NODE_STATE_LOST)
        with rejected(FAILED_PRECONDITION, "NODE_IN_USE"):
            stub.RemoveNode(admin.RemoveNodeRequest(node_id=3), timeout=15)
        token = stub.GetJoinToken(admin.GetJoinTokenRequest(), timeout=5).join_token
        new = cluster.replacement(lost, token)
        new.start()
        wait_until(lambda: new.node_id in nodes(stub))
        with rejected(FAILED_PRECONDITION, "PRECONDITION_FAILED"):
            set_node_state(3, admin.NODE_STATE_ACTIVE)


def test_lost_node_can_be_replaced_at_its_address(open_channel):
    """As docs/operate/node-failure.md says: the replicas are rebuilt, and the old node can be removed."""
    with Cluster(shards=SHARDS, extra=CONFIG) as cluster:
        stub = admin_pb2_grpc.AdminStub(open_channel(cluster.nodes[0].client))
        lost = cluster.nodes[2]

        def remove() -> bool:
            return stub.RemoveNode(admin.RemoveNodeRequest(node_id=3), timeout=15).changed

        stub.TransferLeader(admin.TransferLeaderRequest(shard_id=0, target_node_id=1), timeout=15)
        lost.kill()
        token = stub.GetJoinToken(admin.GetJoinTokenRequest(), timeout=5).join_token
        new = cluster.replacement(lost, token)
        new.start()
        wait_until(lambda: new.node_id in nodes(stub))
        assert wait_answered(remove, FAILED_PRECONDITION, "NODE_IN_USE")
        assert not remove(), "the node was removed before"
        placed = {node_id: node.replicas_placed for node_id, node in nodes(stub).items()}
        assert placed == dict.fromkeys([1, 2, new.node_id], SHARDS)


def test_stopping_node_disconnects_clients_and_exits_with_0(open_channel):
    """After SIGTERM, streams get DRAINING, waiting calls are answered, and the exit code is 0."""
    with (
        Cluster(shards=SHARDS, extra=CONFIG) as cluster,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        node = cluster.nodes[0]
        channel = open_channel(node.client)
        alice = Caller(channel, unique("alice"))
        watch = health_pb2_grpc.HealthStub(channel).Watch(
            health_pb2.HealthCheckRequest(service="carillon.v1.Chat"), timeout=30
        )
        wait_for_status(watch, SERVING)
        with device(channel, alice.user) as stream:
            stream.take("welcome")
            poll = pool.submit(alice.Sync, chat.SyncRequest(wait_ms=20_000), timeout=30)
            wait_for_sessions(channel, 2)
            node.signal(signal.SIGTERM)
            disconnect = stream.take("disconnect")
            assert disconnect.reason == chat.Disconnect.DRAINING
            assert disconnect.reconnect_after_ms <= 500
            assert stream.end() is None
        assert not poll.result(timeout=10).entries
        wait_for_status(watch, NOT_SERVING)
        assert node.wait() == 0
