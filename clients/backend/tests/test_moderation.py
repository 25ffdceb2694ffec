"""Reports, locked fields, and the texts for the audit log."""

import urllib.parse

import grpc
import pytest
from carillon_backend import v1
from proxy import Fault
from secured import WEBHOOK_SECRET

AUDIT_TEXT_BYTES_MAX = 1_024


def test_report_is_posted_listed_and_resolved(call, runner, proxy, secured, user):
    node = proxy(Fault.LOSE_RESPONSE)
    report = {"user_id": user, "reason": "REPORT_REASON_SPAM"}
    call("CreateReport", report, user="reporter", endpoints=[node.endpoint])
    first, retry = (v1.CreateReportRequest.FromString(each.request) for each in node.attempts)
    assert first.request_id == retry.request_id != ""

    post = secured.receiver.wait_for(user)
    events = runner.run("events", secrets=[WEBHOOK_SECRET], **post.arguments())
    reports = [event.get("reportCreated", {}) for event in events]
    (created,) = [each for each in reports if each.get("userId") == user]
    by_id = {"report_id": created["reportId"]}
    (listed,) = call("ListReports", by_id)
    assert listed["reports"][0]["reporterCount"] == 1
    (resolved,) = call("ResolveReport", by_id | {"decision": "REPORT_DECISION_UPHELD"})
    assert resolved["resolution"]["apiKeyName"] == "tests"


def test_user_cannot_change_a_locked_field(call, secured, user):
    call("UpdateUsers", {"users": [{"user_id": user, "locked_fields": {"fields": ["name"]}}]})
    request = v1.UpdateProfileRequest(update={"name": "Staff"})
    with pytest.raises(grpc.RpcError, match="PERMISSION_DENIED"):
        secured.call("Chat/UpdateProfile", request, v1.UpdateProfileResponse, secured.token(user))


def test_each_attempt_of_each_service_has_the_audit_texts(call, send, proxy, user):
    node = proxy(Fault.LOSE_RESPONSE)
    texts = {"reason": " Löschung\n100%41 + 投诉", "actor": "Zoë"}
    options = {"endpoints": [node.endpoint], **texts}
    call("ListReports", {}, **options)
    call("GetUsers", {"user_ids": [user]}, **options)
    send(**options)
    assert len(node.attempts) == 4
    for attempt in node.attempts:
        sent = {name: urllib.parse.unquote(attempt.headers[f"carillon-{name}"]) for name in texts}
        assert sent == texts


def test_long_reason_is_cut_and_empty_actor_is_left_out(send, proxy):
    node = proxy()
    send(endpoints=[node.endpoint], reason="x" * 100_000)
    (attempt,) = node.attempts
    assert attempt.headers["carillon-reason"] == "x" * AUDIT_TEXT_BYTES_MAX
    assert "carillon-actor" not in attempt.headers
