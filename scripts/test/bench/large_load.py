"""A load from all users of the large store. A million devices do not fit, so it makes HTTP calls in their names."""

import collections
import contextlib
import json
import random
import selectors
import socket
import time

from parts import ROOT
from servers import BenchError

# As in node/store/examples/fill.rs.
TEAM_USERS, TEXT_BYTES = 10, 100
WORDS = [word for word in (ROOT / "clients/tools/bench/src/prose.txt").read_text().split() if word.isascii()]
PAGE_MESSAGES = 50
BUSY_USERS = 1000
TOKEN_BYTES = 32
# Each call in flight has a connection. At a rate, further calls wait, and their latency includes that.
CONNECTIONS_MAX = 1000
ANSWER_LIMIT_S = 30
# A burst of new connections would overflow the listen queue of the node, which costs a second.
CONNECT_INTERVAL_S = 0.001
READ_BYTES = 1 << 16


def send(user):
    """A message to the user's group or direct chat. Returns the caller, method, request and check of the response."""
    request = {
        "conversation_id": random.choice([f"group-{user // TEAM_USERS}", f"@user-{user ^ 1}"]),
        "client_message_id": random.randbytes(8).hex(),
        "content": {"text": " ".join(random.choices(WORDS, k=TEXT_BYTES // 4))[:TEXT_BYTES]},
    }
    return user, "Chat/SendMessage", request, lambda response: response["seq"] > 1


def skewed_send(user):
    """Half of these sends come from a few users. Only their inboxes grow fast enough to expire within minutes."""
    return send(random.choice([user, user % BUSY_USERS]))


def old_page(user):
    """The oldest page of the user's group."""
    request = {"conversation_id": f"group-{user // TEAM_USERS}", "after_seq": 0, "page_size": PAGE_MESSAGES}
    return user, "Chat/ListMessages", request, lambda response: len(response["messages"]) == PAGE_MESSAGES


def set_push_target(user):
    """A phone whose notifications go to the application backend."""
    request = {"device_id": "phone", "webhook_token": random.randbytes(TOKEN_BYTES).hex(), "unencrypted": True}
    return user, "Chat/SetPushTarget", request, lambda _: True


def erase(user):
    """The call waits for up to 3 s until no answer has the user's data."""
    request = {"user_id": f"user-{user}"}
    return user, "Backend/EraseUser", request, lambda response: response["erasure"]["state"] == "ERASURE_STATE_HIDDEN"


class Connection:
    def __init__(self, address):
        self.address = address
        self.connect()

    def connect(self):
        self.socket = socket.create_connection(tuple(self.address.split(":")))

    def begin(self, call, user, due):
        user, method, request, self.check = call(user)
        self.due, self.received, body = due, b"", json.dumps(request)
        self.socket.sendall(
            f"POST /carillon.v1.{method} HTTP/1.1\r\nhost: {self.address}\r\ncarillon-user: user-{user}\r\n"
            f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()
        )

    def read(self):
        """Returns None until the response is complete, and then "ok" or the kind of failure."""
        try:
            data = self.socket.recv(READ_BYTES)
        except ConnectionError:
            data = b""
        if not data:
            return "closed"
        self.received += data
        head, has_head, body = self.received.partition(b"\r\n\r\n")
        if not has_head or len(body) < int(head.partition(b"content-length:")[2].split()[0]):
            return None
        if (status := head.split()[1].decode()) != "200":
            return f"HTTP {status}"
        return "ok" if self.check(json.loads(body)) else "wrong response"


@contextlib.contextmanager
def connections(address, count):
    opened = []
    try:
        for _ in range(count):
            opened.append(Connection(address))
            time.sleep(CONNECT_INTERVAL_S)
        yield opened
    finally:
        for connection in opened:
            connection.socket.close()


def random_users(count):
    while True:
        yield random.randrange(count)


def run(opened, users, call, rate, duration_s, in_flight):
    """Makes a call for each user: at random times with this rate, or without one as fast as the node answers.

    The load ends with the users, or after its duration. Latency counts from the intended time of a call.
    A failed call is not repeated.
    """
    latencies, failures, idle, busy = [], collections.Counter(), collections.deque(opened), set()
    due = time.monotonic()
    end = due + duration_s
    with selectors.DefaultSelector() as selector:
        for connection in opened:
            selector.register(connection.socket, selectors.EVENT_READ, connection)
        while (due < end or busy) and time.monotonic() < end + ANSWER_LIMIT_S:
            while due <= min(end, now := time.monotonic()) and len(busy) < in_flight:
                if (user := next(users, None)) is None:
                    due = end = now
                    break
                # In turns, so that the node closes none as idle.
                busy.add(connection := idle.popleft())
                connection.begin(call, user, due if rate else now)
                due = due + random.expovariate(rate) if rate else now
            for key, _ in selector.select(due - now if due < end and len(busy) < in_flight else 1):
                connection = key.data
                if not (outcome := connection.read()):
                    continue
                if connection in busy:
                    busy.remove(connection)
                    idle.append(connection)
                    if outcome == "ok":
                        latencies.append(time.monotonic() - connection.due)
                    else:
                        failures[outcome] += 1
                if outcome == "closed":
                    selector.unregister(connection.socket)
                    connection.socket.close()
                    connection.connect()
                    selector.register(connection.socket, selectors.EVENT_READ, connection)
    failures += {"no response": len(busy), "not sent": round((end - due) * (rate or 0))}
    if not latencies:
        raise BenchError(f"no call succeeded: {dict(failures)}")
    latencies.sort()
    quantiles = {f"p{percent}_ms": 1000 * latencies[len(latencies) * percent // 100] for percent in (50, 99)}
    return quantiles | {"rate": rate, "calls": len(latencies), "failed": failures.total(), "failures": dict(failures)}
