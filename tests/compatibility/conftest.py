"""The fixtures: a cluster that all tests share, and its clients."""

import contextlib
from collections.abc import Callable, Iterator

import grpc
import pytest
from carillon.v1 import chat_pb2 as chat
from client import Caller, Device, unique
from cluster import Cluster
from web import CONNECT, OWN
from websockets.sync import client as websocket

# Short limits, so that the tests of timeouts are fast.
CLIENTS = '[clients]\nheartbeat = "1s"\nhello_timeout = "2s"\n'
CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", 8 << 20),
    # Reconnect quickly to a restarted node.
    ("grpc.max_reconnect_backoff_ms", 200),
    # Each test has its own connections.
    ("grpc.use_local_subchannel_pool", 1),
]


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    """A cluster of three nodes, in which no test causes faults."""
    with Cluster(extra=CLIENTS) as running:
        yield running


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Adds the end of each node's log to the report of a failed test."""
    report = yield
    if report.failed:
        for value in item.funcargs.values():
            if isinstance(value, Cluster):
                report.sections += [
                    (f"the end of {node.log}", node.log_end()) for node in value.nodes
                ]
    return report


@pytest.fixture
def open_channel() -> Iterator[Callable[[str], grpc.Channel]]:
    """Opens channels that are closed at the end of the test."""
    with contextlib.ExitStack() as opened:

        def open_one(address: str) -> grpc.Channel:
            channel = grpc.insecure_channel(address, options=CHANNEL_OPTIONS)
            return opened.enter_context(channel)

        yield open_one


@pytest.fixture
def channels(cluster: Cluster, open_channel) -> list[grpc.Channel]:
    """Returns a channel to each of the three nodes."""
    return [open_channel(node.client) for node in cluster.nodes]


@pytest.fixture
def caller(channels) -> Callable[..., Caller]:
    """Creates callers of one node, with user ids that no other test uses."""

    def new(name: str, node: int = 1) -> Caller:
        return Caller(channels[node - 1], unique(name))

    return new


@pytest.fixture
def at(channels) -> Callable[[Caller, int], Caller]:
    """Returns a caller of another node with the same user."""
    return lambda who, node: Caller(channels[node - 1], who.user)


@pytest.fixture
def connect(channels) -> Iterator[Callable[..., Device]]:
    """Opens Connect streams of a user. They are closed at the end of the test."""
    with contextlib.ExitStack() as opened:

        def new(
            user: str,
            node: int = 1,
            device: str = "phone",
            cursor: int | None = None,
        ) -> Device:
            hello = chat.Hello(
                user_id=user, device_id=device, platform="python", inbox_cursor=cursor
            )
            stream = Device(channels[node - 1], hello)
            opened.callback(stream.close)
            return stream

        yield new


@pytest.fixture
def group(caller) -> Callable[..., str]:
    """Creates a group with an owner and members, and returns its id."""

    def new(owner: Caller, *others: Caller, name: str = "a group") -> str:
        answer = owner.CreateConversation(
            chat.CreateConversationRequest(
                conversation_id=unique("group"),
                name=name,
                member_ids=[other.user for other in others],
                request_id=unique("r"),
            )
        )
        return answer.conversation.conversation_id

    return new


@pytest.fixture
def open_socket(cluster: Cluster) -> Iterator[Callable[..., websocket.ClientConnection]]:
    """Opens WebSockets that are closed at the end of the test."""
    with contextlib.ExitStack() as opened:

        def open_one(form: str = "json", origin: str | None = OWN) -> websocket.ClientConnection:
            url = f"ws://{cluster.nodes[0].web}{CONNECT}"
            protocols = [f"carillon.v1.{form}"]
            socket = websocket.connect(url, origin=origin, subprotocols=protocols)
            socket = opened.enter_context(socket)
            assert socket.subprotocol == protocols[0]
            return socket

        yield open_one
