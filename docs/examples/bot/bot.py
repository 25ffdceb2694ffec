"""A chat bot in Python: write "/roll 6" to it, alone or in a group, and it rolls a die.

It answers each message once, also after a crash: it saves its positions after the answer, and each
answer has an ID that follows from its question, so the cluster stores a repeated answer once.

    cd docs/examples/bot
    python -m pip install grpcio-status grpcio-tools
    python -m grpc_tools.protoc --proto_path ../../../node/proto/proto \\
        --python_out . --grpc_python_out . carillon/v1/chat.proto
    python bot.py --user dice          # with `carillon dev` running
"""

import argparse
import json
import os
import pathlib
import random
import time

import grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import chat_pb2_grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status

RETRY_SECONDS = 1.0
WAIT_SECONDS = 25
# The messages of a group with over 500 members are in no inbox, so they do not end a wait.
LARGE_GROUP_WAIT_SECONDS = 1
SIDES_MAX = 1_000


def answer_to(question: str) -> str | None:
    """Returns the answer to a message, or None if it is no command."""
    command, _, rest = question.partition(" ")
    if command != "/roll":
        return None
    sides = rest.strip() or "6"
    if not sides.isdecimal() or not 2 <= int(sides) <= SIDES_MAX:
        return f"A die has 2 to {SIDES_MAX} sides: /roll 20"
    return f"You rolled {random.randint(1, int(sides))}."


def can_retry(error: grpc.RpcError) -> bool:
    """An error of a node says when to retry, if at all. One without details is of the connection."""
    status = rpc_status.from_call(error)
    retry = error_details_pb2.RetryInfo.DESCRIPTOR
    return status is None or any(detail.Is(retry) for detail in status.details)


class Bot:
    def __init__(self, channel: grpc.Channel, user: str, token: str | None, cursor: pathlib.Path):
        self.stub = chat_pb2_grpc.ChatStub(channel)
        self.user = user
        self.cursor = cursor
        self.metadata = [("carillon-user", user)]
        if token:
            self.metadata.append(("authorization", f"Bearer {token}"))

    def follow(self) -> None:
        """Answers new messages until a call fails."""
        # The position in the inbox, and that in the timeline of each large group.
        done, timelines = json.loads(self.cursor.read_text()) if self.cursor.exists() else (0, {})
        while True:
            wait_ms = (LARGE_GROUP_WAIT_SECONDS if timelines else WAIT_SECONDS) * 1_000
            request = chat.SyncRequest(inbox_cursor=done, wait_ms=wait_ms, large_groups=True)
            page = self.stub.Sync(request, metadata=self.metadata, timeout=WAIT_SECONDS + 5)
            for entry in page.entries:
                self.read(entry.message)
                # The bot may have joined a large group here, or the group may have become large.
                if entry.message.HasField("system"):
                    name, seq = entry.message.conversation_id, entry.message.seq
                    timelines[name] = min(seq, timelines.get(name, seq))
            done, timelines = page.inbox_cursor, self.follow_groups(page, timelines)
            # Replace the file atomically: a crash must not leave part of it.
            new = self.cursor.with_suffix(".new")
            new.write_text(json.dumps([done, timelines]))
            new.replace(self.cursor)

    def follow_groups(self, page: chat.SyncResponse, timelines: dict[str, int]) -> dict[str, int]:
        """Answers the messages that are in no inbox. Returns the new positions."""
        # A later page may tell since when a group is large.
        if page.inbox_cursor < page.inbox_head:
            return timelines
        large = {group.conversation_id: group for group in page.large_groups}
        starts = {name: group.read_seq for name, group in large.items()} | timelines
        for name, seq in starts.items():
            # A group that is small again is read one last time.
            if name not in large or large[name].last_seq > seq:
                self.read_timeline(name, seq)
        return {name: group.last_seq for name, group in large.items()}

    def read_timeline(self, conversation_id: str, after_seq: int) -> None:
        request = chat.ListMessagesRequest(conversation_id=conversation_id, after_seq=after_seq)
        while True:
            try:
                page = self.stub.ListMessages(request, metadata=self.metadata, timeout=10)
            except grpc.RpcError as error:
                if can_retry(error):
                    raise
                return  # The bot was removed from the group.
            for message in page.messages:
                self.read(message)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def read(self, message: chat.Message) -> None:
        answer = answer_to(message.content.text)
        if answer is None or message.sender_id == self.user:
            return
        request = chat.SendMessageRequest(
            conversation_id=message.conversation_id,
            client_message_id=f"to-{message.seq}",
            content=chat.Content(text=answer, reply_to_seq=message.seq),
        )
        try:
            self.stub.SendMessage(request, metadata=self.metadata, timeout=10)
        except grpc.RpcError as error:
            # If not, skip the message: the bot was removed from the group or muted, for example.
            if can_retry(error):
                raise


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--endpoint", default="127.0.0.1:7401", help="host:port of a node")
    arguments.add_argument("--user", default="dice", help="user ID of the bot")
    arguments.add_argument("--ca", type=pathlib.Path, help="CA certificates of the nodes (PEM)")
    arguments.add_argument("--cursor", type=pathlib.Path, default=pathlib.Path("bot.cursor"))
    given = arguments.parse_args()
    if given.ca:
        credentials = grpc.ssl_channel_credentials(given.ca.read_bytes())
        channel = grpc.secure_channel(given.endpoint, credentials)
    else:
        channel = grpc.insecure_channel(given.endpoint)
    bot = Bot(channel, given.user, os.environ.get("CARILLON_TOKEN"), given.cursor)
    while True:
        try:
            bot.follow()
        except grpc.RpcError as error:
            print(f"call failed, will retry: {error.code().name}: {error.details()}", flush=True)
        time.sleep(RETRY_SECONDS)


if __name__ == "__main__":
    main()
