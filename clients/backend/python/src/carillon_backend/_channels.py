"""The connections to the nodes, and the loops that retry calls on them.

The generated services make each call through a `Caller`, or an `AsyncCaller` with the same logic.
It repeats a failed attempt on the next node, as long as `Attempts` allows that.

All attempts of a change carry the same idempotency key, so the cluster applies the change once. A
key begins with the cluster's time, so the first attempt may have to ask a node for that.
"""

import asyncio
import dataclasses
import re
import time
from collections.abc import Sequence
from types import ModuleType
from typing import Any, TypeVar

import grpc
from google.protobuf.message import Message

from ._errors import CarillonError, from_rpc_error
from ._idempotency import SERVER_INFO_PATH, TAKES_NO_KEY, KeySource
from ._ids import with_retry_id
from ._retry import Attempts

ENDPOINT = re.compile(r"(https?)://([^/@?#\s]+:\d+)/?")
# By default gRPC waits up to two minutes before it connects to a restarted node.
CHANNEL_OPTIONS = [("grpc.max_reconnect_backoff_ms", 1_000)]

Headers = tuple[tuple[str, str], ...]
Response = TypeVar("Response", bound=Message)


class Channels:
    """A channel to each node. Calls stay with one node until it fails."""

    def __init__(self, api: ModuleType, endpoints: Sequence[str], ca: bytes | None) -> None:
        """`api` is `grpc` or `grpc.aio`."""
        parsed = [match for endpoint in endpoints if (match := ENDPOINT.fullmatch(endpoint))]
        if not parsed or len(parsed) != len(endpoints):
            raise ValueError(f"the endpoints {endpoints!r} are invalid; list https://HOST:PORT")
        self.endpoints = list(endpoints)
        self.all: list[Any] = [
            api.secure_channel(match[2], grpc.ssl_channel_credentials(ca), CHANNEL_OPTIONS)
            if match[1] == "https"
            else api.insecure_channel(match[2], CHANNEL_OPTIONS)
            for match in parsed
        ]
        self.current = 0
        # The last answer of `GetServerInfo`, which all callers share.
        self.key_source: KeySource | None = None

    def failed(self, index: int, path: str, cause: grpc.RpcError) -> CarillonError:
        """Returns the error of an attempt, and changes the node if another one may do better."""
        error = from_rpc_error(cause, path, self.endpoints[index])
        # Another call may have changed the node already.
        if error.retryable and self.current == index:
            self.current = (index + 1) % len(self.all)
        return error


@dataclasses.dataclass(repr=False)
class BaseCaller:
    channels: Channels
    headers: Headers
    timeout_s: float

    def _attempt(
        self, index: int, path: str, request: bytes, headers: Headers, attempts: Attempts
    ) -> Any:
        method = self.channels.all[index].unary_unary(path)
        return method(request, timeout=attempts.timeout_s(), metadata=headers)

    def _ask_for_server_info(self, index: int, attempts: Attempts) -> Any:
        # Only the API key. Otherwise the audit log would record it as a call of the user.
        headers = tuple(header for header in self.headers if header[0] == "authorization")
        return self._attempt(index, SERVER_INFO_PATH, b"", headers, attempts)

    def _prepare(
        self, path: str, request: Message, timeout_s: float | None
    ) -> tuple[bytes, Attempts]:
        # The node would read another type's bytes as a request with other values.
        service, name = path[1:].split("/")
        method = request.DESCRIPTOR.file.pool.FindServiceByName(service).methods_by_name[name]
        if request.DESCRIPTOR is not method.input_type:
            raise TypeError(
                f"{path} needs a {method.input_type.name}, not {type(request).__name__}"
            )
        attempts = Attempts(self.timeout_s if timeout_s is None else timeout_s)
        # Encoded once, so that all attempts have the same generated id.
        return with_retry_id(request).SerializeToString(), attempts


class Caller(BaseCaller):
    def call(
        self, path: str, request: Message, response: type[Response], timeout_s: float | None
    ) -> Response:
        encoded, attempts = self._prepare(path, request, timeout_s)
        # The header with the idempotency key. It stays empty if the cluster accepts none.
        key: Headers = ()
        while True:
            index = self.channels.current
            try:
                if not key and not TAKES_NO_KEY.search(path):
                    source = self.channels.key_source
                    if source is None or not source.is_current():
                        source = KeySource(self._ask_for_server_info(index, attempts))
                        self.channels.key_source = source
                    key = source.new_header()
                answer = self._attempt(index, path, encoded, self.headers + key, attempts)
                return response.FromString(answer)
            except grpc.RpcError as cause:
                error = self.channels.failed(index, path, cause)
                if (wait_s := attempts.wait_s(error)) is None:
                    raise error from cause
            time.sleep(wait_s)


class AsyncCaller(BaseCaller):
    async def call(
        self, path: str, request: Message, response: type[Response], timeout_s: float | None
    ) -> Response:
        encoded, attempts = self._prepare(path, request, timeout_s)
        key: Headers = ()
        while True:
            index = self.channels.current
            try:
                if not key and not TAKES_NO_KEY.search(path):
                    source = self.channels.key_source
                    if source is None or not source.is_current():
                        source = KeySource(await self._ask_for_server_info(index, attempts))
                        self.channels.key_source = source
                    key = source.new_header()
                answer = await self._attempt(index, path, encoded, self.headers + key, attempts)
                return response.FromString(answer)
            except grpc.RpcError as cause:
                error = self.channels.failed(index, path, cause)
                if (wait_s := attempts.wait_s(error)) is None:
                    raise error from cause
            await asyncio.sleep(wait_s)
