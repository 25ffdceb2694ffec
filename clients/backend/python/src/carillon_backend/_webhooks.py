"""The requests that a cluster posts to your backend, as in docs/backend/webhooks.md.

A node posts two kinds of signed requests: batches of events, and reviews. In a review, the backend
accepts, rejects or replaces a message before the cluster stores it.
"""

import base64
import contextlib
from collections.abc import Iterable
from typing import Protocol, TypeVar

from google.protobuf import json_format
from google.protobuf.message import Message
from standardwebhooks import Webhook, WebhookVerificationError

from . import v1

SECRET_PREFIX = "whsec_"
SECRET_BYTES_MIN = 16

Body = TypeVar("Body", bound=Message)


class Headers(Protocol):
    """The headers of a request: a dictionary, or the object of a web framework."""

    def items(self) -> Iterable[tuple[str, str]]: ...


class WebhookError(Exception):
    """A request is forged, stale or malformed. Respond with 401, so that a node retries it."""


def decode_secret(secret: str) -> bytes:
    """Reads a secret as the nodes do: base64 after `whsec_`, and otherwise the text's bytes."""
    secret = secret.strip()
    key = secret.encode()
    if secret.startswith(SECRET_PREFIX):
        key = base64.b64decode(secret.removeprefix(SECRET_PREFIX), validate=True)
    if len(key) < SECRET_BYTES_MIN:
        raise ValueError("the webhook secret has fewer than 16 bytes; pass that of the nodes")
    return key


class WebhookVerifier:
    """Verifies and parses requests. Their timestamp may differ from the clock by 5 minutes."""

    def __init__(self, *secrets: str) -> None:
        """Takes the text of `webhooks.secret_file`; during a rotation, the old and the new one.

        Raises:
            ValueError: There is no secret, or one is malformed.
        """
        if not secrets:
            raise ValueError("there is no webhook secret; pass that of the nodes")
        self._verifiers = [Webhook(decode_secret(secret)) for secret in secrets]

    def events(self, body: bytes, headers: Headers) -> list[v1.WebhookEvent]:
        """Returns the events of a request, or raises `WebhookError`. Pass the body unchanged."""
        return list(self._parse(body, headers, v1.WebhookBatch()).events)

    def review(self, body: bytes, headers: Headers) -> v1.ReviewRequest:
        """Returns the texts to review, or raises `WebhookError`. Pass the body unchanged."""
        return self._parse(body, headers, v1.ReviewRequest())

    def _parse(self, body: bytes, headers: Headers, message: Body) -> Body:
        try:
            self._verify(body, dict(headers.items()))
            # A newer node may send more fields.
            return json_format.Parse(body, message, ignore_unknown_fields=True)
        # The library raises ValueError for a malformed signature, and for invalid UTF-8.
        except (WebhookVerificationError, ValueError, json_format.ParseError) as cause:
            raise WebhookError(f"the webhook request is invalid: {cause}") from cause

    def _verify(self, body: bytes, headers: dict[str, str]) -> None:
        # One secret must verify the request. If none does, the caller gets the last one's error.
        *others, last = self._verifiers
        for verifier in others:
            with contextlib.suppress(WebhookVerificationError):
                verifier.verify(body, headers, json_parse=False)
                return
        last.verify(body, headers, json_parse=False)


def accept_message() -> bytes:
    """Returns the response body of a review that accepts the message."""
    return b"{}"


def reject_message(reason: str) -> bytes:
    """Returns the response body of a review that rejects the message. The sender gets `reason`."""
    if not reason:
        raise ValueError("the reason is empty, which would accept the message; name a reason")
    return json_format.MessageToJson(v1.ReviewResponse(rejection_reason=reason)).encode()


def replace_content(content: v1.Content) -> bytes:
    """Returns the response body of a review that accepts the message with this content instead."""
    return json_format.MessageToJson(v1.ReviewResponse(content=content)).encode()
