"""The error of a call."""

from collections.abc import Iterable

import grpc
from google.rpc import error_details_pb2, status_pb2


class CarillonError(Exception):
    """A call failed. After retries, this is the error of the last attempt."""

    code: grpc.StatusCode
    reason: str = ""
    """A stable name such as `CONVERSATION_NOT_FOUND`. Empty if no node answered."""
    metadata: dict[str, str]
    """The values that belong to the reason, such as `limit` and `max`."""
    retryable: bool = True
    """Whether the same request can succeed later. It may also have succeeded already."""
    retry_delay_s: float | None = None
    """The time to wait before a retry, if the node named one."""
    request_id: str = ""
    """The id of the call in the node's log. Empty if no node answered."""


def from_rpc_error(cause: grpc.RpcError, path: str, endpoint: str) -> CarillonError:
    """Converts the error of one attempt. Its details decide about a retry, and its code does not.

    Each error of a node has details, and a temporary one has a RetryInfo among them.
    """
    error = CarillonError()
    error.code, error.metadata = cause.code(), {}
    trailers: Iterable[tuple[str, bytes]] = cause.trailing_metadata() or ()  # type: ignore[assignment]
    error.request_id = next((str(value) for key, value in trailers if key == "x-request-id"), "")
    encoded = next((value for key, value in trailers if key == "grpc-status-details-bin"), b"")
    details = status_pb2.Status.FromString(encoded).details
    for detail in details:
        if detail.Unpack(info := error_details_pb2.ErrorInfo()):
            error.reason, error.metadata = info.reason, dict(info.metadata)
        elif detail.Unpack(retry := error_details_pb2.RetryInfo()):
            error.retry_delay_s = retry.retry_delay.ToTimedelta().total_seconds()

    # An error without details does not come from a node, so another attempt may succeed.
    error.retryable = not details or error.retry_delay_s is not None
    error.args = (f"{path} at {endpoint}: {error.reason or error.code.name}: {cause.details()}",)
    return error
