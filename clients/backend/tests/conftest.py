"""The fixtures: one secured cluster, and a runner of each package."""

import contextlib
import socket
import uuid
from collections.abc import Callable, Iterator

import pytest
from proxy import Fault, Proxy
from runner import LANGUAGES, Runner, command_line, start
from secured import API_KEY, Secured, start_secured

# Python has two clients.
CLIENTS = [*LANGUAGES, "python-asyncio"]
TIMEOUT_MS = 60_000


@pytest.fixture(scope="session")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    limited_users = [f"limited-{client}" for client in CLIENTS]
    with start_secured(tmp_path_factory.mktemp("secured"), limited_users) as running:
        yield running


@pytest.fixture(scope="session", params=CLIENTS)
def client(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="session")
def runner(client: str) -> Iterator[Runner]:
    language, *variant = client.split("-")
    with start(command_line(language, "runner") + [f"--{name}" for name in variant]) as program:
        yield Runner(program)


@pytest.fixture
def user() -> str:
    """A user that no other test has. The id has the form of an identity provider's."""
    return f"auth0|{uuid.uuid4().hex}"


@pytest.fixture
def call(runner: Runner, secured: Secured) -> Callable[..., list[dict]]:
    """Makes a call with the API key. Returns a response for each of `times`."""
    # The key ends as the file of `carillon api-key create` does.
    defaults = {"endpoints": [secured.endpoint], "api_key": API_KEY + "\n", "ca": secured.ca}
    defaults |= {"timeout_ms": TIMEOUT_MS, "times": 1, "reason": "", "actor": ""}
    return lambda method, request, **options: runner.run(
        "call", method=method, request=request, **defaults | options
    )


@pytest.fixture
def send(call, user: str) -> Callable[..., list[dict]]:
    """Sends a text to the user's own notes, without an id."""
    return lambda text="hello", user=user, **options: call(
        "SendMessage",
        {"conversation_id": f"@{user}", "content": {"text": text}},
        user=user,
        **options,
    )


@pytest.fixture
def proxy(secured: Secured) -> Iterator[Callable[..., Proxy]]:
    with contextlib.ExitStack() as started:

        def new(*faults: Fault) -> Proxy:
            proxy = Proxy(secured, faults)
            started.callback(proxy.stop)
            return proxy

        yield new


@pytest.fixture
def dead_endpoint() -> Iterator[str]:
    """A port that refuses connections. It stays bound, so that no other process gets it."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"https://127.0.0.1:{bound.getsockname()[1]}"
