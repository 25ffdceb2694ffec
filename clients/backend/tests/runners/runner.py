"""Runs the commands of the tests with the Python package. ../runner.py describes them."""

import asyncio
import base64
import json
import os
import sys
import threading
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any

import carillon_backend as carillon
from carillon_backend import v1
from google.protobuf.json_format import MessageToDict, ParseDict
from google.protobuf.message import Message

Command = dict[str, Any]
METHODS = {
    "SendMessage": "send_message",
    "ScheduleMessage": "schedule_message",
    "CreateConversation": "create_conversation",
    "CreateReport": "create_report",
    "GetUsers": "get_users",
    "UpdateUsers": "update_users",
    "RevokeTokens": "revoke_tokens",
    "ListReports": "list_reports",
    "ResolveReport": "resolve_report",
}


def method_of(client: carillon.Client | carillon.AsyncClient, command: Command) -> Any:
    audited = client.with_audit(reason=command["reason"], actor=command["actor"])
    name = METHODS[command["method"]]
    if "user" in command:
        return getattr(audited.as_user(command["user"]), name)
    return getattr(audited.backend, name, None) or getattr(audited.moderation, name)


def call(command: Command) -> object:
    request = ParseDict(command["request"], getattr(v1, command["method"] + "Request")())
    options = {"api_key": command["api_key"], "ca": command["ca"].encode()}
    options["timeout_s"] = command["timeout_ms"] / 1_000

    async def call_async() -> list[Message]:
        async with carillon.AsyncClient(command["endpoints"], **options) as client:
            return [await method_of(client, command)(request) for _ in range(command["times"])]

    if "--asyncio" in sys.argv:
        return [MessageToDict(response) for response in asyncio.run(call_async())]
    with carillon.Client(command["endpoints"], **options) as client:
        return [MessageToDict(method_of(client, command)(request)) for _ in range(command["times"])]


def script(steps: list[str]) -> Iterator[str | carillon.Status | None]:
    """Yields the chunks, and None for a pause."""
    for step in steps:
        if step == "fail":
            raise ValueError("the model failed")
        while step == "endless":
            yield from (None, ".")
        if step.startswith("wait:"):
            while not os.path.exists(step[5:]):
                yield None
        else:
            yield carillon.Status(step[7:]) if step.startswith("status:") else step


def stream(command: Command) -> object:
    request = ParseDict(command["request"], v1.SendMessageRequest())
    options = {"api_key": command["api_key"], "ca": command["ca"].encode()}
    options["timeout_s"] = command["timeout_ms"] / 1_000
    may_stop, ended = command["stopper"].__eq__, threading.Event()

    def chunks() -> Iterator[str | carillon.Status]:
        try:
            for chunk in script(command["steps"]):
                if chunk is None:
                    time.sleep(0.01)
                else:
                    yield chunk
        finally:
            ended.set()

    async def chunks_async() -> AsyncIterator[str | carillon.Status]:
        try:
            for chunk in script(command["steps"]):
                if chunk is None:
                    await asyncio.sleep(0.01)
                else:
                    yield chunk
        finally:
            ended.set()

    async def stream_async() -> carillon.Streamed:
        async with carillon.AsyncClient(command["endpoints"], **options) as client:
            chat, source = client.as_user(command["user"]), chunks_async()
            try:
                return await carillon.stream_message_async(chat, request, source, may_stop=may_stop)
            finally:
                await asyncio.to_thread(ended.wait)

    if "--asyncio" in sys.argv:
        result = asyncio.run(stream_async())
    else:
        with carillon.Client(command["endpoints"], **options) as client:
            chat, source = client.as_user(command["user"]), chunks()
            try:
                result = carillon.stream_message(chat, request, source, may_stop=may_stop)
            finally:
                ended.wait()
    return {"seqs": [response.seq for response in result.sent], "stopped": result.stopped}


def mint(command: Command) -> object:
    key = {name: command[name].encode() for name in ("private_key", "secret") if name in command}
    names = {name: command[name] for name in ("key_id", "issuer", "audience")}
    signer = carillon.TokenSigner(**key, **names)
    return signer.mint(
        command["user"], lifetime_s=command["lifetime_s"], device_id=command["device_id"]
    )


def events(command: Command) -> object:
    verifier = carillon.WebhookVerifier(*command["secrets"])
    found = verifier.events(base64.b64decode(command["body"]), command["headers"])
    return [MessageToDict(event) for event in found]


def review(command: Command) -> object:
    verifier = carillon.WebhookVerifier(*command["secrets"])
    text = verifier.review(base64.b64decode(command["body"]), command["headers"]).content.text
    if text.startswith("reject:"):
        return carillon.reject_message(text.removeprefix("reject:")).decode()
    if text.startswith("replace:"):
        return carillon.replace_content(v1.Content(text=text.removeprefix("replace:"))).decode()
    return carillon.accept_message().decode()


def run(command: Command) -> object:
    operations = {"call": call, "stream": stream, "mint": mint, "events": events, "review": review}
    try:
        return {"ok": operations[command["op"]](command)}
    except carillon.CarillonError as error:
        fields = {"code": error.code.value[0], "reason": error.reason, "metadata": error.metadata}
        fields["request_id"] = error.request_id
        retry = {"retryable": error.retryable, "retry_delay_ms": (error.retry_delay_s or 0) * 1_000}
        return {"error": "call", "message": str(error), **fields, **retry}
    except carillon.WebhookError as error:
        return {"error": "webhook", "message": str(error)}
    except ValueError as error:
        return {"error": "argument", "message": str(error)}


for line in sys.stdin:
    print(json.dumps(run(json.loads(line))), flush=True)
