"""A gRPC proxy in front of the node. It records each attempt, and can lose or change responses."""

import concurrent.futures
import dataclasses
import enum
import threading
import time

import grpc
from google.rpc import error_details_pb2, status_pb2
from runner import WAIT_S
from secured import Secured

DETAILS = "grpc-status-details-bin"
# Field 1,000 with the number 1.
UNKNOWN_FIELD = bytes([0xC0, 0x3E, 1])


class Fault(enum.Enum):
    LOSE_RESPONSE = enum.auto()
    NEVER_ANSWER = enum.auto()
    ADD_UNKNOWN_FIELD = enum.auto()
    # No node sends these two pairs of code and details. They show that the details alone decide.
    UNAVAILABLE_WITHOUT_RETRY_INFO = enum.auto()
    INVALID_ARGUMENT_WITH_RETRY_INFO = enum.auto()


@dataclasses.dataclass
class Attempt:
    request: bytes
    headers: dict[str, str]
    started_s: float
    reason: str = ""
    retry_delay_s: float = 0


def abort(context: grpc.ServicerContext, code: grpc.StatusCode, *, retry: bool) -> None:
    status = status_pb2.Status(code=code.value[0], message="from the proxy")
    status.details.add().Pack(error_details_pb2.ErrorInfo(reason="NEWER_REASON", domain="carillon"))
    if retry:
        status.details.add().Pack(error_details_pb2.RetryInfo(retry_delay={"nanos": 1_000_000}))
    context.set_trailing_metadata([(DETAILS, status.SerializeToString())])
    context.abort(code, status.message)


class Proxy(grpc.GenericRpcHandler):
    """Applies one fault to each of the first attempts, and forwards the others unchanged.

    `GetServerInfo` is no attempt. If `server_info` is set, the proxy answers it with that.
    """

    def __init__(self, secured: Secured, faults: tuple[Fault | None, ...]) -> None:
        self.attempts: list[Attempt] = []
        self.server_info: bytes | None = None
        self._channel, self._faults = secured.channel, iter(faults)
        self._server = grpc.server(concurrent.futures.ThreadPoolExecutor(), handlers=[self])
        credentials = grpc.ssl_server_credentials([secured.identity])
        self.endpoint = (
            f"https://127.0.0.1:{self._server.add_secure_port('127.0.0.1:0', credentials)}"
        )
        self.plain_endpoint = f"http://127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        self._server.start()

    def stop(self) -> None:
        self._server.stop(None).wait(WAIT_S)

    def service(self, call: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(lambda *rest: self._handle(call.method, *rest))

    def _handle(self, path: str, request: bytes, context: grpc.ServicerContext) -> bytes:
        attempt = Attempt(request, dict(context.invocation_metadata()), time.monotonic())
        if path.endswith("/GetServerInfo"):
            return self.server_info or self._forward(path, attempt, context)
        self.attempts.append(attempt)
        match fault := next(self._faults, None):
            case Fault.NEVER_ANSWER:
                ended = threading.Event()
                if context.add_callback(ended.set):
                    ended.wait(WAIT_S)
                context.abort(grpc.StatusCode.DEADLINE_EXCEEDED, "no answer")
            case Fault.UNAVAILABLE_WITHOUT_RETRY_INFO:
                abort(context, grpc.StatusCode.UNAVAILABLE, retry=False)
            case Fault.INVALID_ARGUMENT_WITH_RETRY_INFO:
                abort(context, grpc.StatusCode.INVALID_ARGUMENT, retry=True)
        response = self._forward(path, attempt, context)
        if fault is Fault.LOSE_RESPONSE:
            context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")
        return response + UNKNOWN_FIELD if fault is Fault.ADD_UNKNOWN_FIELD else response

    def _forward(self, path: str, attempt: Attempt, context: grpc.ServicerContext) -> bytes:
        names = ("authorization", "carillon-user", "carillon-reason", "carillon-actor")
        names += ("idempotency-key",)
        headers = [(name, value) for name, value in context.invocation_metadata() if name in names]
        try:
            return self._channel.unary_unary(path)(
                attempt.request, metadata=headers, timeout=WAIT_S
            )
        except grpc.RpcError as error:
            encoded = dict(error.trailing_metadata())[DETAILS]
            for detail in status_pb2.Status.FromString(encoded).details:
                if detail.Unpack(info := error_details_pb2.ErrorInfo()):
                    attempt.reason = info.reason
                elif detail.Unpack(retry := error_details_pb2.RetryInfo()):
                    attempt.retry_delay_s = retry.retry_delay.ToTimedelta().total_seconds()
            context.set_trailing_metadata([(DETAILS, encoded)])
            context.abort(error.code(), error.details())
