"""Clients of the web API: calls as HTTP requests with JSON, and streams as WebSockets."""

import json
from collections.abc import Callable

import requests
from client import WAIT_SECONDS_MAX, unique
from cluster import Node
from websockets.sync import client as websocket

CONNECT = "/carillon.v1.Chat/Connect"
# The origin of a developer's page.
OWN = "http://localhost:5173"


def post(node: Node, call: str, user: str, **request: object) -> requests.Response:
    url = f"http://{node.web}/carillon.v1.Chat/{call}"
    headers = {"carillon-user": user, "origin": OWN}
    return requests.post(url, json=request, headers=headers, timeout=WAIT_SECONDS_MAX)


def say(body: str, **more: object) -> dict:
    return {"client_message_id": unique("m"), "content": {"text": body}, **more}


class JsonCaller:
    """Calls of a new user, which must succeed: `alice.ListMessages(conversation_id="team")`."""

    def __init__(self, node: Node, name: str) -> None:
        self.node, self.user = node, unique(name)

    def __getattr__(self, call: str) -> Callable[..., dict]:
        def invoke(**request: object) -> dict:
            answer = post(self.node, call, self.user, **request)
            assert answer.status_code == 200, answer.text
            return answer.json()

        return invoke

    def say(self, conversation: str, body: str, **content: object) -> int:
        """Sends a text with further content, and returns its seq."""
        request = say(body, conversation_id=conversation, content={"text": body, **content})
        return self.SendMessage(**request)["seq"]

    def create(self, *members: "JsonCaller", **fields: object) -> str:
        """Creates a group, and returns its id."""
        ids = [member.user for member in members]
        created = self.CreateConversation(request_id=unique("r"), member_ids=ids, **fields)
        return created["conversation"]["conversation_id"]


class Page:
    """A WebSocket stream, as a web page uses it."""

    def __init__(self, socket: websocket.ClientConnection, user: str) -> None:
        self.socket = socket
        self.tell(hello={"user_id": user, "device_id": "page", "platform": "web"})

    def tell(self, **frame: object) -> None:
        self.socket.send(json.dumps(frame))

    def take(self, kind: str) -> dict:
        """Returns the next frame, which must be of this kind."""
        frame = json.loads(self.socket.recv(timeout=WAIT_SECONDS_MAX))
        assert list(frame) == [kind], frame
        return frame[kind]

    def find(self, kind: str) -> dict:
        """Returns the next frame of this kind, and skips others. Keeps the stream open."""
        self.tell(heartbeat={})
        while kind not in (frame := json.loads(self.socket.recv(timeout=WAIT_SECONDS_MAX))):
            pass
        return frame[kind]
