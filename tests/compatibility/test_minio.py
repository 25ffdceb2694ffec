"""Files and server-side encryption in a real S3 server: MinIO, with its built-in KMS."""

import base64
import contextlib
import dataclasses
import os
import pathlib
import shutil
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator

import boto3
import grpc
import pytest
from carillon.admin.v1 import admin_pb2 as admin
from carillon.admin.v1 import admin_pb2_grpc
from carillon.v1 import backend_pb2 as backend
from carillon.v1 import backend_pb2_grpc, moderation_pb2_grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import moderation_pb2 as moderation
from client import CALL_SECONDS_MAX, Caller, attached, direct, rejected, text, unique, wait_until
from cluster import Cluster, free_ports

FILE = b"a secret of the uploader"
ERASED_FILE = b"a marker of the erased user"
KEY_ID, SECRET_KEY, KMS_KEY = "carillon", "carillon-secret", "chat"
SLOW_SECONDS_MAX = 60.0
URL_TTL_SECONDS = 8
OLD_MESSAGES = 500
ERASED_MESSAGES = 100
SENT_AT_MS = 1_600_000_000_000


@dataclasses.dataclass
class Minio:
    url: str
    directory: pathlib.Path
    client: object

    def keys(self, prefix: str) -> list[str]:
        """Returns the objects with this prefix, without the markers of the cluster."""
        listed = self.client.list_objects_v2(Bucket="chat", Prefix=prefix)
        return [entry["Key"] for entry in listed.get("Contents", []) if "/_markers/" not in entry["Key"]]

    def keys_with(self, marker: bytes) -> list[str]:
        """Returns the objects of the whole bucket whose decrypted body has the marker."""
        found = []
        for key in self.keys(""):
            # The node may delete an object after the listing.
            with contextlib.suppress(self.client.exceptions.NoSuchKey):
                if marker in self.client.get_object(Bucket="chat", Key=key)["Body"].read():
                    found.append(key)
        return found

    def encryption(self, key: str) -> tuple[str | None, str | None]:
        head = self.client.head_object(Bucket="chat", Key=key)
        return head.get("ServerSideEncryption"), head.get("SSEKMSKeyId")


def http(method: str, url: str, data: bytes | None = None, headers=()) -> tuple[int, dict, bytes]:
    """Returns the status (0 without an answer), the headers and the body."""
    request = urllib.request.Request(url, data, dict(headers), method=method)
    try:
        with urllib.request.urlopen(request, timeout=CALL_SECONDS_MAX) as answer:
            return answer.status, answer.headers, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.headers, error.read()
    except OSError as error:
        return 0, {}, str(error).encode()


@pytest.fixture(scope="module")
def minio(tmp_path_factory) -> Iterator[Minio]:
    """Returns a server with a bucket `chat`, which has no default encryption."""
    program = shutil.which(os.environ["CARILLON_MINIO"]) or shutil.which("minio")
    if not program:
        pytest.skip("minio is not installed")
    directory, address = tmp_path_factory.mktemp("minio"), f"127.0.0.1:{free_ports(1)[0]}"
    url = f"http://{address}"
    environment = os.environ | {
        "MINIO_ROOT_USER": KEY_ID,
        "MINIO_ROOT_PASSWORD": SECRET_KEY,
        "MINIO_KMS_SECRET_KEY": f"{KMS_KEY}:{base64.b64encode(os.urandom(32)).decode()}",
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
    }
    command = [program, "server", "--quiet", "--address", address, directory]
    with subprocess.Popen(command, env=environment) as process:
        try:
            wait_until(lambda: http("GET", f"{url}/minio/health/cluster")[0] == 200, SLOW_SECONDS_MAX)
            keys = {"aws_access_key_id": KEY_ID, "aws_secret_access_key": SECRET_KEY}
            client = boto3.client("s3", endpoint_url=url, region_name="us-east-1", **keys)
            client.create_bucket(Bucket="chat")
            yield Minio(url, directory, client)
        finally:
            process.kill()


@pytest.fixture(scope="module")
def cluster(minio: Minio) -> Iterator[Cluster]:
    """A cluster of one node. Files and old messages have SSE-KMS, and backups SSE-S3."""
    sections = (
        f'[media]\nstore = "s3://chat/media"\nurl_ttl = "{URL_TTL_SECONDS}s"\n'
        f'orphan_ttl = "{URL_TTL_SECONDS}s"\ntypes = ["image/png", "text/html"]\n'
        '[cold]\nstore = "s3://chat/old"\nscan_interval = "1s"\nhot_entries_min = 5\n'
        'batch_linger = "0s"\norphan_ttl = "8s"\n'
        f'[media.encryption]\nmode = "kms"\nkms_key_id = "{KMS_KEY}"\n'
        f'[cold.encryption]\nmode = "kms"\nkms_key_id = "{KMS_KEY}"\n'
        '[backups.encryption]\nmode = "s3"\n'
    )
    environment = {
        "AWS_REGION": "us-east-1",
        "AWS_ENDPOINT": minio.url,
        "AWS_ALLOW_HTTP": "true",
        "AWS_ACCESS_KEY_ID": KEY_ID,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    }
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environment.items():
            patch.setitem(os.environ, name, value)
        with Cluster(nodes=1, shards=4, extra=sections) as running:
            yield running


@pytest.fixture
def channels(cluster: Cluster, open_channel) -> list[grpc.Channel]:
    return [open_channel(node.client) for node in cluster.nodes]


def upload(user: Caller, mime_type: str = "image/png", data: bytes = FILE) -> str:
    made = user.CreateUpload(chat.CreateUploadRequest(mime_type=mime_type, size_bytes=len(data)))
    status, _, body = http(made.method, made.upload_url, data, made.headers)
    assert status == 200, body
    return made.url


def send(user: Caller, url: str, name: str = "", **more: object) -> None:
    """Posts a file, so that all users can read and forward it."""
    content = attached(file=chat.File(media=chat.Media(url=url, name=name)))
    posts, message_id = f"posts:{user.user}", unique("m")
    user.SendMessage(
        chat.SendMessageRequest(
            conversation_id=posts, client_message_id=message_id, content=content, **more
        )
    )


def signed(user: Caller, url: str) -> str:
    return user.GetMediaUrls(chat.GetMediaUrlsRequest(urls=[url])).urls[0]


def kept(url: str) -> str:
    return "media/kept/" + url.removeprefix("media:")


def test_download_has_the_name_and_cannot_run_a_script(caller):
    ann = caller("ann")
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "MEDIA_TYPE_NOT_ALLOWED"):
        upload(ann, "image/png;,text/html")
    url = upload(ann, "Text/HTML; a=b")
    send(ann, url, "Budget 2027 ä.html")
    status, headers, body = http("GET", signed(ann, url))
    assert (status, body) == (200, FILE)
    assert headers["content-type"] == "text/html"
    assert headers["content-disposition"] == (
        'attachment; filename="Budget 2027 _.html"; '
        "filename*=UTF-8''Budget%202027%20%C3%A4.html"
    )
    assert http("GET", signed(ann, url).replace("attachment", "inline"))[0] == 403


def test_file_of_a_disappearing_message_leaves_the_bucket(caller, minio):
    ann, bob = caller("ann"), caller("bob")
    url, forwarded = upload(ann), upload(ann)
    expiry = chat.Expiry(after_seconds=3)
    send(ann, forwarded, expiry=expiry)
    send(bob, forwarded)
    send(ann, url, expiry=expiry)
    assert minio.keys(kept(url))
    wait_until(lambda: http("GET", signed(bob, url))[0] == 404, SLOW_SECONDS_MAX)
    wait_until(lambda: not minio.keys(kept(url)), SLOW_SECONDS_MAX)
    assert http("GET", signed(bob, forwarded))[2] == FILE


def test_moderator_deletes_a_file_for_all_messages(caller, channels, minio):
    ann, bob = caller("ann"), caller("bob")
    url = upload(ann)
    send(ann, url)
    send(bob, url)
    stub = moderation_pb2_grpc.ModerationStub(channels[0])
    request = moderation.DeleteMediaRequest(urls=[url])
    counts = [stub.DeleteMedia(request, timeout=CALL_SECONDS_MAX).deleted_count for _ in range(2)]
    assert counts == [1, 0]
    assert not minio.keys(kept(url))
    assert http("GET", signed(bob, url))[0] == 404
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "MEDIA_NOT_FOUND", url=url):
        send(ann, url)


def test_uploads_and_their_copies_are_encrypted(caller, minio):
    ann = caller("ann")
    made = ann.CreateUpload(chat.CreateUploadRequest(mime_type="image/png", size_bytes=len(FILE)))
    plain = http("PUT", made.upload_url, FILE, {"content-type": "image/png"})
    assert plain[0] in (400, 403), "a client can turn the encryption off"
    url, wanted = upload(ann), ("aws:kms", f"arn:aws:kms:{KMS_KEY}")
    assert minio.encryption(kept(url).replace("kept", "new")) == wanted
    send(ann, url)
    assert minio.encryption(kept(url)) == wanted
    on_disk = [file for file in (minio.directory / "chat" / kept(url)).rglob("*") if file.is_file()]
    assert on_disk and not any(FILE in file.read_bytes() for file in on_disk)


def test_erasure_deletes_files_and_segments_from_the_bucket(caller, channels, minio):
    ann, eve = caller("ann"), caller("eve")
    of_ann, sent = upload(ann), upload(eve, data=ERASED_FILE)
    send(ann, of_ann)
    send(eve, of_ann)
    send(eve, sent)
    # With this forward, only the erasure can delete the file.
    send(ann, sent)
    assert not minio.keys("old/segments/"), "the segments of an earlier test would count as those of Eve"
    messages = [
        backend.ImportedMessage(
            sender_id=eve.user, client_message_id=f"m{n}", content=text("old"), sent_at_ms=SENT_AT_MS
        )
        for n in range(ERASED_MESSAGES)
    ]
    request = backend.ImportMessagesRequest(
        conversation_id=direct(ann.user, eve.user), first_seq=1, messages=messages
    )
    backend_pb2_grpc.BackendStub(channels[0]).ImportMessages(request, timeout=CALL_SECONDS_MAX)
    # Segments are compressed, so the test follows their names.
    segments = wait_until(lambda: set(minio.keys("old/segments/")), SLOW_SECONDS_MAX)
    stub = moderation_pb2_grpc.ModerationStub(channels[0])
    links = stub.ReadMedia(moderation.ReadMediaRequest(urls=[sent]), timeout=CALL_SECONDS_MAX).urls
    assert http("GET", links[0])[2] == ERASED_FILE
    assert kept(sent) in minio.keys_with(ERASED_FILE)
    request = admin.EraseUserRequest(user_ids=[eve.user])
    *_, last = admin_pb2_grpc.AdminStub(channels[0]).EraseUser(request, timeout=2 * SLOW_SECONDS_MAX)
    assert (last.done, last.messages, last.files) == (True, ERASED_MESSAGES + 2, 1)
    # The claim has only a random name. It stays, so that the upload's URL cannot replace the file.
    digits = sent.removeprefix("media:")
    assert {key for key in minio.keys("media/") if digits in key} <= {f"media/claims/{digits}"}
    assert minio.keys_with(ERASED_FILE) == []
    assert http("GET", signed(ann, of_ann))[2] == FILE
    wait_until(lambda: not segments & set(minio.keys("old/segments/")), SLOW_SECONDS_MAX)


def test_old_messages_and_backups_are_encrypted(caller, channels, minio):
    ann, bob = caller("ann"), caller("bob")
    messages = [
        backend.ImportedMessage(
            sender_id=ann.user, client_message_id=f"m{n}", content=text("old"), sent_at_ms=SENT_AT_MS
        )
        for n in range(OLD_MESSAGES)
    ]
    request = backend.ImportMessagesRequest(
        conversation_id=direct(ann.user, bob.user), first_seq=1, messages=messages
    )
    backend_pb2_grpc.BackendStub(channels[0]).ImportMessages(request, timeout=CALL_SECONDS_MAX)
    segments = wait_until(lambda: minio.keys("old/segments/"), SLOW_SECONDS_MAX)
    assert {minio.encryption(key)[0] for key in segments} == {"aws:kms"}
    request = admin.CreateBackupRequest(name="first", store="s3://chat/backups")
    *_, last = admin_pb2_grpc.AdminStub(channels[0]).CreateBackup(request, timeout=SLOW_SECONDS_MAX)
    assert last.done.name == "first"
    assert {minio.encryption(key) for key in minio.keys("backups/")} == {("AES256", None)}
