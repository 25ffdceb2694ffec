"""A node accepts the requests that docs/reference/openapi.json allows, and rejects the others.

CARILLON_TEST_SEED selects the requests that Schemathesis generates.
"""

import base64
import copy
import functools
import json
import os
import pathlib
import re
import time
from collections.abc import Iterator

import hypothesis
import jsonschema_rs
import pytest
import requests
import schemathesis
import yaml
from client import WAIT_SECONDS_MAX, wait_until
from cluster import Cluster
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from hypothesis import strategies

ROOT = pathlib.Path(__file__).parents[2]
DESCRIPTION = json.loads((ROOT / "docs/reference/openapi.json").read_text(encoding="utf-8"))
STEPS = yaml.safe_load((ROOT / "node/proto/openapi/examples.yaml").read_text(encoding="utf-8"))
SCHEMAS = DESCRIPTION["components"]["schemas"]
PATHS = {item["post"]["operationId"]: path for path, item in DESCRIPTION["paths"].items()}
SEED = int(os.environ.get("CARILLON_TEST_SEED") or 1)
RULES = "node/proto/openapi/rules.yaml"
# A call gets the larger sample only if the node rejects most of the smaller one.
SAMPLE_SIZES = [15, 150]
# For calls whose success does not matter: `Sync` would wait.
SHORT_TIMEOUT_MS = 500
KEY = ec.generate_private_key(ec.SECP256R1())
POINT = KEY.public_key().public_bytes(serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint)
# Values for the formats that a fuzzer cannot invent.
FORMATS = {
    "page-token": [""],
    "time-zone": ["", "Europe/Berlin"],
    "words": ["jackpot", "free money", "中奖"],
    "report-id": ["7-1"],
    "event-id": ["message_created/team/1"],
    "web-push-url": ["https://push.invalid/1"],
    "p256-point": [base64.b64encode(POINT).decode()],
}
# The largest values that are valid now and with any text.
MAXIMUMS = {
    ("RevokeTokensRequest", "issued_before_ms"): int(time.time()) * 1_000,
    ("TextStyleInput", "start"): 0,
    ("TextStyleInput", "length"): 1,
}
# The rules that OpenAPI 3.0 cannot express, by the text of their errors.
INEXPRESSIBLE = [
    # Rules between values.
    "has its users in the wrong order",
    "does not cover whole characters of the text",
    "an unverified text is repeated, or its seq is not in seqs",
    "is forwarded too deeply",
    "the repost is (not in a post|not the only one|inside a forwarded message)",
    "only a direct message to another user can be withheld",
    # Limits of several values together.
    "(content|notification|unverified)_bytes_max is",
    r"the query has \d+ (words|characters)|the filter (has \d+ parts|is nested)",
    # The keys of maps.
    "an attribute name is empty|the attribute (lacks its name|has a name that)|attribute_name_bytes_max is",
    # The time of the call.
    "schedule_ahead_ms_max is",
    # The separator of the cluster.
    "the name of the tenant is invalid",
    # The tables of IDNA.
    "is not a domain",
]
# `maxLength` counts characters, so a text beyond ASCII may have too many bytes.
TOO_MANY_BYTES = "_bytes_max is|is too long|bytes, but this one has|has \\d+ bytes|at most \\d+ bytes|cannot lock"
CONFIG = """
[clients]
sends_per_s = 10000
calls_per_s = 10000
device_sends_per_s = 10000
device_calls_per_s = 10000
work_ms_per_s = 10000
[search.attributes]
price = "number"
[media]
store = "file://{directory}/media"
upload_bytes_max = 5368709120
[push.web]
key_file = "{directory}/vapid.pem"
subject = "mailto:admin@example.com"
# Nothing listens there, and any file can be the secret.
[webhooks]
url = "http://127.0.0.1:1/events"
secret_file = "{directory}/vapid.pem"
events = ["presence_changed"]
"""


@functools.cache
def validator(name: str) -> jsonschema_rs.Draft4Validator:
    # The description allows further fields in responses, because later releases add some.
    schemas = {one: {**schema, "additionalProperties": False} for one, schema in SCHEMAS.items()}
    root = {"$ref": f"#/components/schemas/{name}", "components": {"schemas": schemas}}
    return jsonschema_rs.Draft4Validator(root, validate_formats=False)


def schema_name(schema: dict) -> str | None:
    """Returns the name of the schema that a field, an item or a body refers to."""
    schema = schema.get("content", {}).get("application/json", {}).get("schema", schema)
    return schema.get("allOf", [schema])[0].get("$ref", "").rpartition("/")[2] or None


def operation(call: str) -> dict:
    return DESCRIPTION["paths"][PATHS[call]]["post"]


def is_allowed(call: str, request: dict) -> bool:
    return validator(schema_name(operation(call)["requestBody"])).is_valid(request)


class Api:
    """Calls a node, and checks that each response fits the description."""

    def __init__(self, cluster: Cluster, with_tenants: Cluster, session: requests.Session) -> None:
        self.address, self.session = cluster.nodes[0].web, session
        self.address_of_tenants = with_tenants.nodes[0].web

    def call(self, call: str, request: dict, user: str = "alice", timeout_ms: int = 10_000) -> tuple[str, dict]:
        """Returns the gRPC code and the body of the response."""
        headers = {"connect-timeout-ms": str(timeout_ms)}
        if operation(call)["tags"] == ["Chat"]:
            headers["carillon-user"] = user
        address = self.address_of_tenants if "Tenant" in call else self.address
        url = f"http://{address}{PATHS[call]}"
        answer = self.session.post(url, json=request, headers=headers, timeout=WAIT_SECONDS_MAX)
        body = answer.json()
        validator(schema_name(operation(call)["responses"]["200"]) if answer.ok else "Error").validate(body)
        code = "ok" if answer.ok else body["code"]
        assert code not in ("internal", "unknown"), f"{call} {request}: {body}"
        return code, body


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    """A new node with all features, and without rate limits that these tests reach."""
    pem = KEY.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (tmp_path / "vapid.pem").write_bytes(pem)
    with Cluster(nodes=1, shards=1, extra=CONFIG.format(directory=tmp_path)) as running:
        yield running


@pytest.fixture
def api(cluster) -> Iterator[Api]:
    # The line continues the section [cluster].
    with Cluster(nodes=1, shards=1, extra='tenant_separator = "_"\n') as with_tenants, requests.Session() as session:
        session.trust_env = False
        yield Api(cluster, with_tenants, session)


def examples() -> Iterator[tuple[str, dict, dict]]:
    """Yields the call, the request and the step of each example, in their order."""
    for step in STEPS:
        call = next(iter(step))
        described = operation(call)["requestBody"]["content"]["application/json"]["examples"]
        request = described[step.get("name", "basic")]["value"]
        if "send_at_ms" in request:
            # No fixed date stays within the next year, and a past one sends the message at once.
            request = request | {"send_at_ms": int(time.time() + 3_600) * 1_000}
        yield call, request, step


def objects(value: object, name: str | None, path: tuple = ()) -> Iterator[tuple[tuple, dict, str]]:
    """Yields the path, the value and the name of the schema of each message in a request."""
    if isinstance(value, dict) and name:
        yield path, value, name
        for key, inner in value.items():
            field = SCHEMAS[name]["properties"][key]
            yield from objects(inner, schema_name(field.get("items", field)), (*path, key))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from objects(item, name, (*path, index))


def changed(request: dict, path: tuple, key: str, value: object = None) -> dict:
    """Returns the request with another value of a field, or without the field."""
    request = copy.deepcopy(request)
    message = functools.reduce(lambda parent, at: parent[at], path, request)
    if value is None:
        del message[key]
    else:
        message[key] = value
    return request


def sized(field: dict, example: object, excess: int) -> object:
    """Returns a value at the upper limit of a field or beyond it; None if this test can make none."""
    # The range of uint32 is no limit of a field.
    if field.get("maximum", 2**32 - 1) != 2**32 - 1:
        return field["maximum"] + excess
    if "maxLength" in field and field.get("format") == "byte":
        return base64.b64encode(bytes(field["maxLength"] // 4 * 3 - 2 + 3 * excess)).decode()
    if "maxLength" in field and "format" not in field:
        start = example if "pattern" in field and example else ""
        return start + "x" * (field["maxLength"] + excess - len(start.encode()))
    if "maxProperties" in field:
        return {str(number): "x" for number in range(field["maxProperties"] + excess)}
    if "maxItems" in field and example:
        # Nodes count different items.
        numbers, first = range(1, field["maxItems"] + excess + 1), example[0]
        if isinstance(first, str):
            return [f"{first[:-3]}{number + 100}" for number in numbers]
        return list(numbers) if isinstance(first, int) else [first] * len(numbers)
    return None


def answer_without_retry(api: Api, call: str, request: dict, user: str) -> tuple[str, dict] | None:
    code, body = api.call(call, request, user)
    return None if code != "ok" and re.search("RetryInfo|ATTRIBUTE_NOT_INDEXED", str(body["details"])) else (code, body)


def at_limits(call: str, request: dict, excess: int) -> Iterator[tuple[str, dict]]:
    """Yields the name of each field with a limit, and a request in which it reaches or exceeds it."""
    for path, message, name in objects(request, schema_name(operation(call)["requestBody"])):
        for key, field in SCHEMAS[name]["properties"].items():
            if (value := sized(field, message.get(key), excess)) is not None:
                yield f"{name}.{key}", changed(request, path, key, value)


def without_fields(call: str, request: dict) -> Iterator[tuple[str, dict]]:
    for path, message, name in objects(request, schema_name(operation(call)["requestBody"])):
        for key in message:
            yield f"{name}.{key}", changed(request, path, key)


def is_inexpressible(request: dict, error: dict) -> bool:
    is_ascii = json.dumps(request, ensure_ascii=False).isascii()
    return any(re.search(text, error["message"]) for text in INEXPRESSIBLE + ([] if is_ascii else [TOO_MANY_BYTES]))


def test_node_accepts_examples_but_not_without_required_fields_or_beyond_limits(api):
    returned, wrong = {}, []
    for call, example, step in examples():
        assert is_allowed(call, example), f"the example of {call} does not fit its schema"
        text = json.dumps(example)
        for described, real in returned.items():
            text = text.replace(described, real)
        request, user = json.loads(text), step.get("user", "alice")
        # These go first: the success of the example then shows that only their change was wrong.
        for field, other in without_fields(call, request):
            if not is_allowed(call, other) and api.call(call, other, user)[0] == "ok":
                wrong.append(f"{call} succeeds without {field}")
        for field, other in at_limits(call, request, excess=1):
            if (code := api.call(call, other, user)[0]) != "invalid_argument":
                wrong.append(f"{call} returns {code} beyond the limit of {field}")
        code, body = wait_until(functools.partial(answer_without_retry, api, call, request, user))
        if code != "ok":
            wrong.append(f"the example of {call} fails: {body['message']}")
            continue
        for path, described in step.get("returns", {}).items():
            keys = [int(key) if key.isdigit() else key for key in path.split(".")]
            returned[described] = functools.reduce(lambda parent, key: parent[key], keys, body)
    assert not wrong, "\n".join(wrong)


def test_node_takes_values_at_limits_and_requests_without_optional_fields(api):
    wrong = []
    for call, example, step in examples():
        for field, request in [*without_fields(call, example), *at_limits(call, example, excess=0)]:
            if is_allowed(call, request):
                code, body = api.call(call, request, step.get("user", "alice"), timeout_ms=SHORT_TIMEOUT_MS)
                if code == "invalid_argument" and not is_inexpressible(request, body):
                    wrong.append(f"{call} with a change of {field}: {body['message']}")
    assert not wrong, "\n".join(wrong)


def generated(schema, call: str, count: int) -> list[dict]:
    bodies = []

    @hypothesis.seed(f"{SEED} {call}")
    @hypothesis.settings(
        max_examples=count,
        phases=[hypothesis.Phase.generate],
        suppress_health_check=list(hypothesis.HealthCheck),
        database=None,
        deadline=None,
    )
    @hypothesis.given(schema[PATHS[call]]["POST"].as_strategy())
    def collect(case) -> None:
        bodies.append(case.body)

    collect()
    return bodies


def test_node_takes_most_generated_requests_of_each_call(api, tmp_path):
    print(f"CARILLON_TEST_SEED={SEED}")
    hypothesis.configuration.set_hypothesis_home_dir(tmp_path)
    change_token = api.call("ListConversations", {})[1]["change_token"]
    for name, values in {**FORMATS, "change-token": [change_token]}.items():
        schemathesis.openapi.format(name, strategies.sampled_from(values))
    description = copy.deepcopy(DESCRIPTION)
    for (name, field), maximum in MAXIMUMS.items():
        description["components"]["schemas"][name]["properties"][field]["maximum"] = maximum
    for item in description["paths"].values():
        # Only the bodies vary, and the examples must not raise the share of accepted ones.
        item["post"] |= {"parameters": [], "security": []}
        item["post"]["requestBody"]["content"]["application/json"].pop("examples", None)
    schema, wrong = schemathesis.openapi.from_dict(description), set()
    # The backend's calls come last, because they may ban or delete the caller.
    for call in sorted(PATHS, key=lambda call: operation(call)["tags"] != ["Chat"]):
        for count in SAMPLE_SIZES:
            bodies, invalid = generated(schema, call, count), []
            for body in bodies:
                code, answer = api.call(call, body, timeout_ms=SHORT_TIMEOUT_MS)
                if code == "invalid_argument":
                    invalid.append(answer["message"])
                    if not is_inexpressible(body, answer):
                        wrong.add(f"{call} rejects {json.dumps(body)[:300]}: {answer['message']}")
            if 2 * len(invalid) <= len(bodies):
                break
        else:
            wrong.add(f"{call} rejects {len(invalid)} of {len(bodies)} requests, such as: {invalid[-1]}")
    assert not wrong, "\n".join([f"correct {RULES}:", *sorted(wrong)])
