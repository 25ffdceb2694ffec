"""Calls, their errors and their retries."""

import contextlib
import itertools
import re
import socket
import time

import grpc
import pytest
from carillon_backend import v1
from certificates import CertificateAuthority
from proxy import Fault
from runner import PackageError, fails

ATTEMPTS_MAX = 20
# The node allows a burst of 10 messages. A slow machine needs more to reach the limit.
BURST, BURSTS_MAX = 11, 20
NOTE = {"conversation_id": "@bob", "content": {"text": "hello"}}
TOMORROW_MS = (int(time.time()) + 86_400) * 1_000


def test_api_key_manages_users_and_acts_as_user(call, send, secured, user):
    (response,) = call("GetUsers", {"user_ids": [user]})
    assert response["users"][0]["profile"]["userId"] == user
    send("héllo 👋")
    assert secured.texts(f"@{user}", secured.token(user)) == ["héllo 👋"]


def test_wrong_api_key_is_rejected(send):
    with fails("call", reason="CREDENTIAL_INVALID", retryable=False) as error:
        send(api_key="carillon_wrong")
    assert "carillon_wrong" not in error["message"]


def test_error_has_the_request_id(call):
    with fails("call", reason="INVALID_ID") as error:
        call("GetUsers", {"user_ids": ["no id"]})
    assert re.fullmatch(r"\d+-[0-9a-f]{16}", error["request_id"])


def test_node_of_another_ca_gets_no_request(send, proxy, tmp_path):
    node = proxy()
    other = CertificateAuthority(tmp_path).certificate.read_text()
    with fails("call", reason="", request_id=""):
        send(endpoints=[node.endpoint], ca=other, timeout_ms=500)
    assert node.attempts == []


def test_http_endpoint_needs_no_tls(send, proxy):
    assert send(endpoints=[proxy().plain_endpoint])[0]["seq"] == "1"


def test_call_succeeds_when_first_endpoint_is_dead(send, secured, dead_endpoint):
    assert send(endpoints=[dead_endpoint, secured.endpoint])[0]["seq"] == "1"


def test_calls_stay_with_the_node_that_answers(send, proxy):
    first, second = proxy(Fault.LOSE_RESPONSE), proxy()
    send(endpoints=[first.endpoint, second.endpoint], times=3)
    assert (len(first.attempts), len(second.attempts)) == (1, 3)


@pytest.mark.parametrize("stops_at", ["handshake", "call"])
def test_node_that_never_answers_leaves_time_for_another(send, proxy, stops_at):
    def reaches_second_node(timeout_ms: int) -> bool:
        first, second = proxy(Fault.NEVER_ANSWER).endpoint, proxy()
        with socket.create_server(("127.0.0.1", 0)) as paused, contextlib.suppress(PackageError):
            if stops_at == "handshake":
                first = f"https://127.0.0.1:{paused.getsockname()[1]}"
            send(endpoints=[first, second.endpoint], timeout_ms=timeout_ms)
        return bool(second.attempts)

    # Only a slow machine needs the longer timeouts.
    assert any(map(reaches_second_node, [1_000, 5_000, 30_000]))


def test_call_ends_at_its_deadline_when_no_node_answers(send, dead_endpoint):
    with fails("call", reason="", retryable=True):
        send(endpoints=[dead_endpoint], timeout_ms=300)


def test_send_is_stored_once_when_responses_are_lost(send, proxy, secured, user):
    node = proxy(Fault.LOSE_RESPONSE, Fault.LOSE_RESPONSE)
    (response,) = send(endpoints=[node.endpoint])
    assert response["duplicate"]
    assert secured.texts(f"@{user}", secured.token(user)) == ["hello"]
    first, second, third = (attempt.started_s for attempt in node.attempts)
    assert second - first >= 0.045 and third - second >= 0.095, "the backoff grows"


@pytest.mark.parametrize(
    ("method", "fields", "id_field"),
    [
        ("SendMessage", NOTE, "client_message_id"),
        ("ScheduleMessage", NOTE | {"send_at_ms": TOMORROW_MS}, "client_message_id"),
        ("CreateConversation", {"name": "team"}, "request_id"),
    ],
    ids=["send", "schedule", "create"],
)
def test_retry_keeps_its_id_and_next_call_gets_another(call, proxy, user, method, fields, id_field):
    node = proxy(Fault.LOSE_RESPONSE, None, None, Fault.LOSE_RESPONSE)
    call(method, fields, user=user, endpoints=[node.endpoint], times=2)
    call(method, fields | {id_field: "own"}, user=user, endpoints=[node.endpoint])
    requests = (getattr(v1, f"{method}Request").FromString(each.request) for each in node.attempts)
    first, retry, second, *own = (getattr(request, id_field) for request in requests)
    assert first == retry != second
    assert own == ["own", "own"]


def rename(user: str) -> dict:
    attributes = {f"key{number}": "value" for number in range(8)}
    return {"users": [{"user_id": user, "update": {"name": "Ann", "attributes": attributes}}]}


def test_attempts_of_a_change_share_a_key(call, send, proxy, user):
    first, second = proxy(Fault.LOSE_RESPONSE), proxy()
    call("UpdateUsers", rename(user), endpoints=[first.endpoint, second.endpoint], times=2)
    call("GetUsers", {"user_ids": [user]}, endpoints=[second.endpoint])
    send(endpoints=[second.endpoint])
    keys = [attempt.headers.get("idempotency-key") for attempt in first.attempts + second.attempts]
    original, retry, next_change, *others = keys
    assert original == retry != next_change
    assert others == [None, None]


def test_key_has_the_time_of_the_cluster(call, proxy, user):
    node, hour_ago_ms = proxy(), int(time.time() - 3_600) * 1_000
    info = v1.GetServerInfoResponse(features=["idempotency_keys"], server_time_ms=hour_ago_ms)
    node.server_info = info.SerializeToString()
    with fails("call", reason="IDEMPOTENCY_KEY_EXPIRED", retryable=False):
        call("UpdateUsers", rename(user), endpoints=[node.endpoint])


def test_cluster_without_the_feature_gets_no_key(call, proxy, user):
    node = proxy()
    node.server_info = v1.GetServerInfoResponse(version="0.4.0").SerializeToString()
    call("UpdateUsers", rename(user), endpoints=[node.endpoint])
    assert ["idempotency-key" in attempt.headers for attempt in node.attempts] == [False]


def test_rate_limit_is_retried_after_its_delay(send, proxy, secured, client):
    # API keys have no rate limits, so the client gets a user's token in place of one.
    user, node = f"limited-{client}", proxy()
    token, sent = secured.token(user), 0
    while not any(attempt.reason == "RATE_LIMITED" for attempt in node.attempts):
        assert sent < BURST * BURSTS_MAX, "the node never limits the rate"
        sent += len(send(user=user, api_key=token, endpoints=[node.endpoint], times=BURST))
    assert len(secured.texts(f"@{user}", token)) == sent
    for attempt, following in itertools.pairwise(node.attempts):
        assert following.started_s - attempt.started_s >= attempt.retry_delay_s * 0.99


def test_permanent_error_is_typed_and_not_retried(call, proxy):
    node = proxy()
    code = grpc.StatusCode.INVALID_ARGUMENT.value[0]
    with fails("call", code=code, reason="TOO_LARGE", retryable=False, retry_delay_ms=0) as error:
        call("GetUsers", {"user_ids": [f"u{i}" for i in range(101)]}, endpoints=[node.endpoint])
    assert error["metadata"] == {"limit": "users_max", "max": "100", "actual": "101"}
    assert f"/carillon.v1.Backend/GetUsers at {node.endpoint}: TOO_LARGE: " in error["message"]
    assert len(node.attempts) == 1


def test_details_decide_the_retry_and_not_the_code(send, proxy):
    node = proxy(Fault.INVALID_ARGUMENT_WITH_RETRY_INFO, Fault.UNAVAILABLE_WITHOUT_RETRY_INFO)
    with fails(
        "call", code=grpc.StatusCode.UNAVAILABLE.value[0], reason="NEWER_REASON", retryable=False
    ):
        send(endpoints=[node.endpoint])
    assert len(node.attempts) == 2


def test_attempts_are_bounded(send, proxy):
    node = proxy(*[Fault.INVALID_ARGUMENT_WITH_RETRY_INFO] * 2 * ATTEMPTS_MAX)
    with fails("call", reason="NEWER_REASON", retryable=True, retry_delay_ms=1):
        send(endpoints=[node.endpoint])
    assert len(node.attempts) == ATTEMPTS_MAX


def test_unknown_field_of_response_is_ignored(send, proxy):
    assert send(endpoints=[proxy(Fault.ADD_UNKNOWN_FIELD).endpoint])[0]["seq"] == "1"


@pytest.mark.parametrize(
    "options",
    [
        {"endpoints": []},
        {"endpoints": ["127.0.0.1:7700"]},
        {"api_key": "two\nlines"},
        {"user": ""},
        # Libraries trim or replace such characters of a header, which would name another user.
        {"user": "alice\n"},
        {"user": "zoë"},
    ],
    ids=str,
)
def test_malformed_argument_is_rejected_before_any_attempt(send, proxy, options):
    node = proxy()
    with fails("argument"):
        send(**{"endpoints": [node.endpoint]} | options)
    assert node.attempts == []
