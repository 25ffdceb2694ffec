"""A cluster with TLS, tokens, an API key and webhooks, and the receiver of its webhooks."""

import base64
import contextlib
import dataclasses
import hashlib
import http.server
import json
import os
import pathlib
import secrets
import threading
from collections.abc import Callable, Iterator

import grpc
import jwt
from carillon_backend import v1
from certificates import CertificateAuthority, openssl
from cluster import Cluster
from runner import WAIT_S

API_KEY = "carillon_" + secrets.token_urlsafe(32)
TOKEN_SECRET = secrets.token_hex(32)
WEBHOOK_KEY = os.urandom(32)
WEBHOOK_SECRET = "whsec_" + base64.b64encode(WEBHOOK_KEY).decode() + "\n"
# The arguments of `openssl genpkey`. The size of the RSA key would let a library choose RS384.
KEY_TYPES = {
    "EdDSA": "ED25519",
    "ES256": "EC -pkeyopt ec_paramgen_curve:P-256",
    "RS256": "RSA -pkeyopt rsa_keygen_bits:3072",
}


def generate_key(arguments: str) -> str:
    return openssl("genpkey", "-algorithm", *arguments.split()).decode()


def public_jwk(algorithm: str, key: str, key_id: str) -> dict:
    scheme = jwt.get_algorithm_by_name(algorithm)
    prepared = scheme.prepare_key(key)
    public = prepared if algorithm == "HS256" else prepared.public_key()
    return scheme.to_jwk(public, as_dict=True) | {"kid": key_id}


@dataclasses.dataclass
class Post:
    """A webhook request."""

    body: bytes
    headers: dict[str, str]

    def arguments(self) -> dict:
        return {"body": base64.b64encode(self.body).decode(), "headers": self.headers}


class Receiver(http.server.ThreadingHTTPServer):
    """Stores the requests with events, and passes reviews to `review`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.review: Callable[[Post], str] | None = None
        self.posts: list[Post] = []
        self.changed = threading.Condition()

    def wait_for(self, text: str) -> Post:
        """Returns the first request that contains this text."""
        with self.changed:
            found = self.changed.wait_for(
                lambda: next((post for post in self.posts if text.encode() in post.body), None),
                WAIT_S,
            )
        assert found, f"no webhook has {text!r}"
        return found


class Handler(http.server.BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        post = Post(self.rfile.read(int(self.headers["content-length"])), dict(self.headers))
        response = b""
        if self.path == "/events":
            with self.server.changed:
                self.server.posts.append(post)
                self.server.changed.notify_all()
        elif self.server.review:
            response = self.server.review(post).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    def log_message(self, *_: object) -> None:
        pass


@dataclasses.dataclass
class Secured:
    endpoint: str
    ca: str
    # The node's key and certificate, for proxies in front of it.
    identity: tuple[bytes, bytes]
    # The keys that sign tokens, by algorithm, which is also their `kid`.
    keys: dict[str, str]
    receiver: Receiver
    # A connection that uses none of the packages.
    channel: grpc.Channel
    web_url: str

    def token(self, user: str) -> str:
        claims = {"sub": user, "exp": 2**32}
        return jwt.encode(claims, TOKEN_SECRET, "HS256", {"kid": "HS256"})

    def call(self, path: str, request, response: type, token: str):
        method = self.channel.unary_unary(f"/carillon.v1.{path}")
        headers = [("authorization", f"Bearer {token}")]
        encoded = method(request.SerializeToString(), metadata=headers, timeout=WAIT_S)
        return response.FromString(encoded)

    def texts(self, conversation_id: str, token: str) -> list[str]:
        """Returns the texts of a conversation, oldest first."""
        request = v1.ListMessagesRequest(conversation_id=conversation_id, page_size=500)
        page = self.call("Chat/ListMessages", request, v1.ListMessagesResponse, token)
        return [message.content.text for message in reversed(page.messages)]


@contextlib.contextmanager
def start_secured(directory: pathlib.Path, limited_users: list[str]) -> Iterator[Secured]:
    """Starts a node. It lets `limited_users` send one message in a second, after a burst."""
    ca = CertificateAuthority(directory)
    certificate, key = ca.issue("carillon://compatibility/node/n1", "IP:127.0.0.1")
    keys = {name: generate_key(arguments) for name, arguments in KEY_TYPES.items()}
    keys["HS256"] = TOKEN_SECRET
    jwks = [public_jwk(name, key, name) for name, key in keys.items()]
    jwks.append(public_jwk("EdDSA", keys["EdDSA"], "key-1"))  # for the examples
    (directory / "jwks.json").write_text(json.dumps({"keys": jwks}))
    (directory / "webhook-secret").write_text(WEBHOOK_SECRET)
    (directory / "api-keys.toml").write_text(
        f'[[keys]]\nname = "tests"\nsha256 = "{hashlib.sha256(API_KEY.encode()).hexdigest()}"\n'
        'scopes = ["users", "chat.write", "moderation"]\n'
    )
    receiver = Receiver()
    url = f"http://127.0.0.1:{receiver.server_port}"
    sections = (
        f'[tls]\nca = "{ca.certificate}"\ncertificate = "{certificate}"\nkey = "{key}"\n'
        f'[auth]\njwks = "{directory}/jwks.json"\napi_keys = "{directory}/api-keys.toml"\n'
        "[push]\n"
        f'[webhooks]\nurl = "{url}/events"\nsecret_file = "{directory}/webhook-secret"\n'
        'events = ["message_created", "report_created", "notification_created"]\n'
        f'[webhooks.review]\nurl = "{url}/review"\ntimeout = "30s"\nfailure_policy = "reject"\n'
        'kinds = ["message", "profile"]\n'
        # The tests count attempts, so a busy machine must not cause further ones.
        '[clients]\nload_shedding_delay = "0s"\n'
        + "".join(
            f'[[clients.limits]]\nuser = "{user}"\nsends_per_s = 1\n' for user in limited_users
        )
    )
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    with receiver, Cluster(nodes=1, shards=2, extra=sections, dev=False) as cluster:
        address, trusted = cluster.nodes[0].client, ca.certificate.read_text()
        identity = (key.read_bytes(), certificate.read_bytes())
        with grpc.secure_channel(
            address, grpc.ssl_channel_credentials(trusted.encode())
        ) as channel:
            web_url = f"https://{cluster.nodes[0].web}"
            yield Secured(f"https://{address}", trusted, identity, keys, receiver, channel, web_url)
        receiver.shutdown()
