"""Media files, the cold tier and backups in an independent S3 implementation: moto."""

import contextlib
import dataclasses
import json
import os
import pathlib
import shutil
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from xml.etree import ElementTree

import grpc
import pytest
from carillon.admin.v1 import admin_pb2 as admin
from carillon.admin.v1 import admin_pb2_grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import backend_pb2 as backend
from carillon.v1 import backend_pb2_grpc
from certificates import CertificateAuthority
from client import CALL_SECONDS_MAX, Caller, direct, unique, wait_until
from cluster import Cluster, free_ports, node_binary

FILE = b"\x89PNG and more"
ARCHIVE = "s3://chat/archive"
START_SECONDS_MAX = 60.0
MOVE_SECONDS_MAX = 60.0
POLL_SECONDS = 0.1
# The newest of the messages stay on the nodes' disks.
MESSAGES = 500
HOT_ENTRIES_MIN = 5
SENT_AT_MS = 1_600_000_000_000


@dataclasses.dataclass
class S3:
    """An S3 server with a private CA. It accepts any key, except in `checking_keys`."""

    url: str
    ca: pathlib.Path

    def request(self, method: str, url: str, data: bytes | None = None, headers=()) -> bytes:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca)
        request = urllib.request.Request(url, data, dict(headers), method=method)
        with urllib.request.urlopen(request, timeout=START_SECONDS_MAX, context=context) as answer:
            return answer.read()

    def create_key(self) -> tuple[str, str]:
        """Returns the id and the secret of a key that may do everything."""
        user = {"UserName": unique("node")}
        # moto finds the service in this header.
        headers = {"Authorization": "AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/iam/aws4_request"}
        statement = {"Effect": "Allow", "Action": "*", "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        for call in (
            {"Action": "CreateUser"},
            {"Action": "PutUserPolicy", "PolicyName": "all", "PolicyDocument": policy},
            {"Action": "CreateAccessKey"},
        ):
            form = urllib.parse.urlencode(call | user).encode()
            answer = ElementTree.fromstring(self.request("POST", self.url, form, headers))
        return answer.findtext(".//{*}AccessKeyId"), answer.findtext(".//{*}SecretAccessKey")

    @contextlib.contextmanager
    def checking_keys(self) -> Iterator[None]:
        """Accepts only requests that are signed with a key of `create_key`."""
        # The body is the number of requests that moto still accepts without a check.
        url, headers = f"{self.url}/moto-api/reset-auth", {"Content-Type": "text/plain"}
        self.request("POST", url, b"0", headers)
        try:
            yield
        finally:
            self.request("POST", url, b"inf", headers)


@pytest.fixture(scope="module")
def s3(tmp_path_factory) -> Iterator[S3]:
    """Returns an S3 server with a bucket `chat`."""
    ca = CertificateAuthority(tmp_path_factory.mktemp("s3"))
    certificate, key = ca.issue("spiffe://test/store/s3", "IP:127.0.0.1")
    port = free_ports(1)[0]
    command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    command += ["--ssl-cert", str(certificate), "--ssl-key", str(key)]
    started = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    server = S3(f"https://127.0.0.1:{port}", ca.certificate)
    try:
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            try:
                server.request("PUT", f"{server.url}/chat")
                break
            except urllib.error.URLError:
                assert started.poll() is None and time.monotonic() < deadline, "no S3"
                time.sleep(POLL_SECONDS)
        yield server
    finally:
        started.kill()
        started.wait()


def mount(secret: pathlib.Path, s3: S3, key_id: str, secret_key: str) -> None:
    """Replaces the files of a directory as Kubernetes does for a Secret."""
    version = secret / unique("..version")
    version.mkdir()
    (version / "AWS_ACCESS_KEY_ID").write_text(key_id)
    (version / "AWS_SECRET_ACCESS_KEY").write_text(secret_key)
    shutil.copy(s3.ca, version / "ca.crt")
    (secret / "..data_tmp").symlink_to(version.name)
    (secret / "..data_tmp").replace(secret / "..data")


@pytest.fixture(scope="module")
def secret(s3: S3, tmp_path_factory) -> pathlib.Path:
    """The credentials directory of the cluster."""
    directory = tmp_path_factory.mktemp("secret")
    mount(directory, s3, "old", "old")
    return directory


@pytest.fixture(scope="module")
def cluster(s3: S3, secret: pathlib.Path) -> Iterator[Cluster]:
    """A cluster of one node that stores media files, old messages and its log in the bucket."""
    sections = (
        '[media]\nstore = "s3://chat/media"\n'
        f'[cold]\nstore = "s3://chat/old"\nscan_interval = "1s"\nhot_entries_min = {HOT_ENTRIES_MIN}\n'
        'batch_linger = "0s"\n[search]\n'
        f'[log_archive]\nstore = "{ARCHIVE}"\ninterval = "1s"\n'
    )
    environment = {"AWS_REGION": "us-east-1", "AWS_ENDPOINT": s3.url}
    for purpose in ("MEDIA", "COLD", "BACKUP"):
        environment[f"CARILLON_{purpose}_CREDENTIALS_DIR"] = str(secret)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environment.items():
            patch.setitem(os.environ, name, value)
        with Cluster(nodes=1, shards=4, extra=sections) as running:
            yield running


@pytest.fixture
def channels(cluster: Cluster, open_channel) -> list[grpc.Channel]:
    return [open_channel(node.client) for node in cluster.nodes]


def test_media_file_is_stored_in_s3(caller, s3):
    alice, bob = caller("alice"), caller("bob")
    upload = alice.CreateUpload(
        chat.CreateUploadRequest(mime_type="image/png", size_bytes=len(FILE))
    )
    s3.request(upload.method, upload.upload_url, FILE, upload.headers)
    image = chat.Image(media=chat.Media(url=upload.url, size_bytes=len(FILE)))
    alice.SendMessage(
        chat.SendMessageRequest(
            conversation_id=direct(alice.user, bob.user),
            client_message_id=unique("m"),
            content=chat.Content(attachments=[chat.Attachment(image=image)]),
        )
    )
    urls = bob.GetMediaUrls(chat.GetMediaUrlsRequest(urls=[upload.url])).urls
    assert s3.request("GET", urls[0]) == FILE


def cold_messages(channel: grpc.Channel) -> int:
    stub = admin_pb2_grpc.AdminStub(channel)
    tiers = stub.GetTiers(admin.GetTiersRequest(), timeout=CALL_SECONDS_MAX)
    assert tiers.configured
    return sum(shard.cold_messages for shard in tiers.shards)


def bodies(reader: Caller, conversation: str) -> list[str]:
    request = chat.ListMessagesRequest(conversation_id=conversation, after_seq=0, page_size=100)
    found = []
    while True:
        page = reader.ListMessages(request)
        found += [message.content.text for message in page.messages]
        if not page.next_page_token:
            return found
        request.page_token = page.next_page_token


def test_old_messages_are_offloaded_to_s3_and_readable(caller, channels):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    said = [f"message {number}" for number in range(MESSAGES)]
    messages = [
        backend.ImportedMessage(
            sender_id=alice.user,
            client_message_id=f"old{number}",
            content=chat.Content(text=body),
            sent_at_ms=SENT_AT_MS + number,
        )
        for number, body in enumerate(said)
    ]
    backend_pb2_grpc.BackendStub(channels[0]).ImportMessages(
        backend.ImportMessagesRequest(
            conversation_id=conversation, first_seq=1, messages=messages
        ),
        timeout=CALL_SECONDS_MAX,
    )
    # A rest that is too short for a range may stay, too.
    wait_until(lambda: cold_messages(channels[0]) > MESSAGES - HOT_ENTRIES_MIN - 64, MOVE_SECONDS_MAX)
    assert bodies(bob, conversation) == said


def test_cluster_can_be_backed_up_to_s3(cluster, channels):
    operator = admin_pb2_grpc.AdminStub(channels[0])
    place = {"store": "s3://chat/backups"}
    for name in ("first", "second"):
        request = admin.CreateBackupRequest(name=name, **place)
        *_, last = operator.CreateBackup(request, timeout=CALL_SECONDS_MAX)
        assert last.done.name == name and last.slots == 4096
    assert last.done.new_bytes < last.done.bytes
    listed = operator.ListBackups(admin.ListBackupsRequest(**place)).backups
    assert [backup.name for backup in listed] == ["first", "second"]
    operator.DeleteBackups(admin.DeleteBackupsRequest(names=["first"], **place))
    request = admin.VerifyBackupRequest(name="second", **place)
    *_, last = operator.VerifyBackup(request, timeout=CALL_SECONDS_MAX)
    assert last.files == last.files_total > 0 and not last.problems


def archived_through_ms(channel: grpc.Channel) -> int:
    request = admin.ListBackupsRequest(store=ARCHIVE)
    listed = admin_pb2_grpc.AdminStub(channel).ListBackups(request, timeout=CALL_SECONDS_MAX)
    return max((archive.through_ms for archive in listed.log_archives), default=0)


def archive_has_valid_key(channel: grpc.Channel) -> bool:
    """Call this in `checking_keys`. Each store of a node reloads its key at a time of its own."""
    try:
        archived_through_ms(channel)
    except grpc.RpcError as error:
        if "InvalidAccessKeyId" not in error.details():
            raise
        return False
    return True


def test_rotated_key_is_used_without_a_restart(s3, secret, caller, channels):
    alice = caller("alice")
    wait_until(lambda: archived_through_ms(channels[0]), MOVE_SECONDS_MAX)
    key_id, secret_key = s3.create_key()
    mount(secret, s3, key_id, secret_key)
    upload = chat.CreateUploadRequest(mime_type="image/png", size_bytes=len(FILE))
    wait_until(lambda: key_id in alice.CreateUpload(upload).upload_url)
    with s3.checking_keys():
        wait_until(lambda: archive_has_valid_key(channels[0]))
        revoked_ms = time.time() * 1000
        alice.say(direct(alice.user, unique("bob")), "after the rotation")
        wait_until(lambda: archived_through_ms(channels[0]) > revoked_ms, MOVE_SECONDS_MAX)


def test_rejected_key_is_reported_and_no_call_uses_it(s3, secret, channels):
    operator = admin_pb2_grpc.AdminStub(channels[0])

    def is_reported() -> bool:
        problems = operator.ListProblems(admin.ListProblemsRequest(), timeout=CALL_SECONDS_MAX).problems
        return any(ARCHIVE in problem.message and "rejects" in problem.message for problem in problems)

    wait_until(lambda: archived_through_ms(channels[0]), MOVE_SECONDS_MAX)
    key = s3.create_key()
    mount(secret, s3, *key)
    with s3.checking_keys():
        wait_until(lambda: archive_has_valid_key(channels[0]))
        mount(secret, s3, "misspelt", "key")
        wait_until(is_reported, MOVE_SECONDS_MAX)
        assert archived_through_ms(channels[0])
        assert is_reported()

        mount(secret, s3, *key)
        wait_until(lambda: not is_reported(), MOVE_SECONDS_MAX)


def check_stores(cluster: Cluster, **variables: str) -> str:
    """Returns the error of `--check-stores` with more variables, or "" if it succeeds."""
    config = cluster.nodes[0].directory / "node.toml"
    command = [node_binary(), "--dev", "--check-stores", "--config", config]
    run = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, timeout=CALL_SECONDS_MAX, check=False
    )
    assert bool(run.returncode) == bool(run.stderr), run
    return run.stderr


def test_store_check_passes_and_leaves_no_object(cluster, s3):
    assert check_stores(cluster, CARILLON_NODE__RESTORE__STORE=ARCHIVE) == ""
    assert b"_check" not in s3.request("GET", f"{s3.url}/chat")


@pytest.mark.parametrize("section", ["cold", "log_archive", "media", "restore"])
def test_store_check_names_the_field_of_a_misspelt_bucket(cluster, section):
    error = check_stores(cluster, **{f"CARILLON_NODE__{section.upper()}__STORE": "s3://chta/x"})
    operation = "list" if section == "restore" else "write to"
    assert f"{section}.store: cannot {operation} s3://chta/x: the bucket does not exist" in error


def test_store_check_fails_without_the_private_ca(cluster, s3):
    variables = {
        "CARILLON_COLD_CREDENTIALS_DIR": "",
        "CARILLON_COLD_AWS_ACCESS_KEY_ID": "unknown",
        "CARILLON_COLD_AWS_SECRET_ACCESS_KEY": "unknown",
    }
    assert "set CARILLON_COLD_CA_FILE" in check_stores(cluster, **variables)
    variables["CARILLON_COLD_CA_FILE"] = str(s3.ca)
    assert check_stores(cluster, **variables) == ""
    with s3.checking_keys():
        assert "s3://chat/old: access is denied" in check_stores(cluster, **variables)


def test_search_ignores_case_and_accents(channels):
    alice = Caller(channels[0], unique("alice"))
    conversation = direct(alice.user, unique("bob"))
    sent = alice.say(conversation, "Grüße aus Köln")
    request = chat.SearchRequest(query="grusse koln", page_size=5)
    hits = wait_until(lambda: alice.Search(request).hits, MOVE_SECONDS_MAX)
    assert [hit.message.seq for hit in hits] == [sent.seq]
    words = [hits[0].snippet.encode()[part.start : part.end] for part in hits[0].ranges]
    assert [word.decode() for word in words] == ["Grüße", "Köln"]
