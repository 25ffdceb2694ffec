"""Media files, the cold tier and backups in an independent S3 implementation: moto."""

import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator

import grpc
import pytest
from carillon.admin.v1 import admin_pb2 as admin
from carillon.admin.v1 import admin_pb2_grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import backend_pb2 as backend
from carillon.v1 import backend_pb2_grpc
from client import CALL_SECONDS_MAX, Caller, direct, unique, wait_until
from cluster import Cluster, free_ports

FILE = b"\x89PNG and more"
START_SECONDS_MAX = 60.0
MOVE_SECONDS_MAX = 60.0
POLL_SECONDS = 0.1
# The newest of the messages stay on the nodes' disks.
MESSAGES = 500
HOT_ENTRIES_MIN = 5
SENT_AT_MS = 1_600_000_000_000


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    """Returns the URL of an S3 server with a bucket `chat`."""
    port = free_ports(1)[0]
    command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    started = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    url = f"http://127.0.0.1:{port}"
    try:
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            try:
                bucket = urllib.request.Request(f"{url}/chat", method="PUT")
                urllib.request.urlopen(bucket, timeout=START_SECONDS_MAX).close()
                break
            except urllib.error.URLError:
                assert started.poll() is None and time.monotonic() < deadline, "no S3"
                time.sleep(POLL_SECONDS)
        yield url
    finally:
        started.kill()
        started.wait()


@pytest.fixture(scope="module")
def cluster(endpoint: str) -> Iterator[Cluster]:
    """A cluster of one node that stores media files and old messages in the bucket."""
    sections = (
        '[media]\nstore = "s3://chat/media"\n'
        f'[cold]\nstore = "s3://chat/old"\nscan_interval = "1s"\nhot_entries_min = {HOT_ENTRIES_MIN}\n'
        'batch_linger = "0s"\n[search]\n'
    )
    environment = {
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_REGION": "us-east-1",
        "AWS_ENDPOINT": endpoint,
        "AWS_ALLOW_HTTP": "true",
    }
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environment.items():
            patch.setitem(os.environ, name, value)
        with Cluster(nodes=1, shards=4, extra=sections) as running:
            yield running


@pytest.fixture
def channels(cluster: Cluster, open_channel) -> list[grpc.Channel]:
    return [open_channel(node.client) for node in cluster.nodes]


def test_media_file_is_stored_in_s3(caller):
    alice, bob = caller("alice"), caller("bob")
    upload = alice.CreateUpload(
        chat.CreateUploadRequest(mime_type="image/png", size_bytes=len(FILE))
    )
    request = urllib.request.Request(
        upload.upload_url, data=FILE, method=upload.method, headers=dict(upload.headers)
    )
    urllib.request.urlopen(request, timeout=10).close()
    image = chat.Image(media=chat.Media(url=upload.url, size_bytes=len(FILE)))
    alice.SendMessage(
        chat.SendMessageRequest(
            conversation_id=direct(alice.user, bob.user),
            client_message_id=unique("m"),
            content=chat.Content(attachments=[chat.Attachment(image=image)]),
        )
    )
    urls = bob.GetMediaUrls(chat.GetMediaUrlsRequest(urls=[upload.url])).urls
    with urllib.request.urlopen(urls[0], timeout=10) as answer:
        assert answer.read() == FILE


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
    wait_until(lambda: cold_messages(channels[0]) >= MESSAGES - HOT_ENTRIES_MIN, MOVE_SECONDS_MAX)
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


def test_search_ignores_case_and_accents(channels):
    alice = Caller(channels[0], unique("alice"))
    conversation = direct(alice.user, unique("bob"))
    sent = alice.say(conversation, "Grüße aus Köln")
    request = chat.SearchRequest(query="grusse koln", page_size=5)
    hits = wait_until(lambda: alice.Search(request).hits, MOVE_SECONDS_MAX)
    assert [hit.message.seq for hit in hits] == [sent.seq]
    words = [hits[0].snippet.encode()[part.start : part.end] for part in hits[0].ranges]
    assert [word.decode() for word in words] == ["Grüße", "Köln"]
