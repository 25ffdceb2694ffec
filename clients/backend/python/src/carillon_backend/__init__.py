"""Calls, user tokens and webhooks for application backends of Carillon.

`v1` has the messages of the contract. docs/backend/python.md has examples.
"""

from . import v1
from ._client import AsyncClient, Client
from ._errors import CarillonError
from ._services import AsyncBackend, AsyncChat, AsyncModeration, Backend, Chat, Moderation
from ._streaming import Status, Streamed, stream_message, stream_message_async
from ._tokens import TokenSigner
from ._webhooks import (
    WebhookError,
    WebhookVerifier,
    accept_message,
    reject_message,
    replace_content,
)

__all__ = [
    "AsyncBackend",
    "AsyncChat",
    "AsyncClient",
    "AsyncModeration",
    "Backend",
    "CarillonError",
    "Chat",
    "Client",
    "Moderation",
    "Status",
    "Streamed",
    "TokenSigner",
    "WebhookError",
    "WebhookVerifier",
    "accept_message",
    "reject_message",
    "replace_content",
    "stream_message",
    "stream_message_async",
    "v1",
]
