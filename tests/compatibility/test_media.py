"""Media files, with the HTTP client of the standard library."""

import urllib.error
import urllib.request
from collections.abc import Iterator

import grpc
import pytest
from carillon.v1 import chat_pb2 as chat
from client import attached, direct, rejected, unique
from cluster import Cluster

FILE = b"\x89PNG and more"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    """A cluster of one node with a media store."""
    store = tmp_path_factory.mktemp("media")
    with Cluster(nodes=1, shards=4, extra=f'[media]\nstore = "file://{store}"\n') as running:
        yield running


def picture(url: str) -> chat.Content:
    return attached(image=chat.Image(media=chat.Media(url=url, size_bytes=len(FILE))))


def test_picture_can_be_uploaded_sent_and_downloaded(caller):
    alice, bob = caller("alice"), caller("bob")
    upload = alice.CreateUpload(
        chat.CreateUploadRequest(mime_type="image/png", size_bytes=len(FILE))
    )
    send = chat.SendMessageRequest(
        conversation_id=direct(alice.user, bob.user),
        client_message_id=unique("m"),
        content=picture(upload.url),
    )
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "MEDIA_NOT_FOUND", url=upload.url):
        alice.SendMessage(send)
    request = urllib.request.Request(
        upload.upload_url, data=FILE, method=upload.method, headers=dict(upload.headers)
    )
    with urllib.request.urlopen(request, timeout=10) as answer:
        assert answer.status == 200
    alice.SendMessage(send)

    message = bob.inbox(head=1)[0].message
    address = message.content.attachments[0].image.media.url
    urls = bob.GetMediaUrls(chat.GetMediaUrlsRequest(urls=[address])).urls
    with urllib.request.urlopen(urls[0], timeout=10) as answer:
        assert answer.read() == FILE
    with pytest.raises(urllib.error.HTTPError) as forged:
        urllib.request.urlopen(urls[0][:-1] + "x", timeout=10)
    with forged.value as error:
        assert error.code == 403


def test_url_of_unknown_file_is_rejected(caller):
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_ID"):
        caller("alice").GetMediaUrls(chat.GetMediaUrlsRequest(urls=["https://example.com/a.png"]))
