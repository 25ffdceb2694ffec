"""Reads scenarios from YAML, and rejects all that the driver would ignore."""

import functools
import json
import pathlib
import re
from typing import NamedTuple

import yaml

from . import random_steps

HERE = pathlib.Path(__file__).parent.parent
OPENAPI = HERE.parent.parent / "docs/reference/openapi.json"
USERS = ("alice", "bob", "carol", "dave")
# The devices that a scenario can start, and their users.
DEVICES = {"phone": "alice", "laptop": "alice", "tablet": "bob"}
CLUSTERS = ("development", "secured")
NETWORKS = (
    "online",
    "slow",
    "slow_uplink",
    "offline",
    "first_node_only",
    "lose_responses",
    "stall_responses",
    "stall_requests",
)
FAULTS = (
    "lose_pushes",
    "hide_inbox",
    "resync_pushes",
    "second_hello",
    "forget_send",
    "forget_stored_send",
    "break_uploads",
)
ITEM_FIELDS = set("sender kind text edited attachments reactions delivery reason".split())
# The runners of older SDKs do not print these.
NEWER_ITEM_FIELDS = {"reply_count"}
ROW_FIELDS = set("id title preview unread mentions pinned draft".split())
RANGE = re.compile(r"([a-z]+)(\d+)\.\.\1(\d+)")
# The length of a text with the tag `!long`: almost the limit of a content.
LONG_TEXT_BYTES = 60_000

# The arguments of each step. The first one can be given without its name; `!` marks required ones.
COMMAND = "conversation device error"
NODE_STEPS = dict.fromkeys(
    ["kill_node", "drain_node", "start_node", "pause_node", "resume_node"], "node!"
)
CLUSTER_STEPS = {"back_up": "", "restore": "loses!", "rotate_key": ""}
STEPS = {
    "start": "device limits token_seconds in_background",
    "release_and_start": "device",
    "incoming": "text! ack",
    "flush": "seconds error",
    "decrypt": "text! created_at_ms! outdated",
    "set_push_target": "app_id! error",
    "delete_push_target": "",
    "report": "message!",
    "pin": "message! error",
    "foreground": "device",
    "background": "device",
    "kill": "device",
    "stop": "device",
    "set_token": "token_seconds! device",
    "connect_with_short_token": "token_seconds! device",
    "suspend": "device",
    "resume": "device",
    "load_more": "device",
    "open": f"{COMMAND} around",
    "close": COMMAND,
    "load_older": COMMAND,
    "load_newer": COMMAND,
    "send": f"text! reply_to {COMMAND}",
    "send_file": f"text! mime_type! {COMMAND}",
    "edit": f"message! text! {COMMAND}",
    "delete": f"message! {COMMAND}",
    "react": f"message! reaction! {COMMAND}",
    "unreact": f"message! reaction! {COMMAND}",
    "mark_read": COMMAND,
    "set_draft": f"text! {COMMAND}",
    "retry": f"message! {COMMAND}",
    "discard": f"message! {COMMAND}",
    "open_feed": "device",
    "load_older_posts": "device",
    "jump_to_newest_posts": "device",
    "reload_feed": "device",
    "post": "text! device",
    "follow": "user! state device error",
    "unfollow": "user! device",
    "type_until_seen": "device! by! conversation",
    "network": "mode! device",
    "cut": "device",
    "transferred": "bytes_max! device",
    "fault": "fault! device",
    "fault_happened": "device",
    "say": "text! user conversation mentions expiry_seconds padding_bytes",
    "edit_repeatedly": "message! text!",
    "create_groups": "names!",
    "connect_as": "device",
    "status": "state! reason device",
    "list": "rows starts_with row_count unread_total has_more device",
    "timeline": "items ends_with includes has_older has_newer typing conversation device",
    "feed": "items has_older has_newer device",
    "stored": "texts! conversation",
    "delivered": "rows!",
    "inbox_expired": "user",
    "counted": "metric! label!",
    "random": "steps! seed!",
    **NODE_STEPS,
    **CLUSTER_STEPS,
}
LIMITS = {"sync_entries_max", "outbox_entries_max", "window_items_max"}
# The fields of the patterns in an argument.
PATTERN_FIELDS = {
    **dict.fromkeys(["items", "ends_with", "includes"], ITEM_FIELDS | NEWER_ITEM_FIELDS),
    **dict.fromkeys(["rows", "starts_with"], ROW_FIELDS),
}


class ScenarioError(Exception):
    """A scenario is invalid."""


class Step(NamedTuple):
    name: str
    arguments: dict

    def __str__(self) -> str:
        return f"{self.name}: {json.dumps(self.arguments, ensure_ascii=False)}"


class Scenario(NamedTuple):
    name: str
    about: str
    cluster: str
    # The conversation of the steps that name none.
    conversation: str
    steps: tuple[Step, ...]

    @property
    def disturbs_nodes(self) -> bool:
        return any(step.name in NODE_STEPS | CLUSTER_STEPS for step in self.steps)


class Call(NamedTuple):
    """A call of the contract: its path at the web port, and the fields of its request."""

    path: str
    fields: frozenset[str]


@functools.cache
def calls() -> dict[str, Call]:
    """Returns the unary calls of the contract by their names."""
    api = json.loads(OPENAPI.read_text())
    found = {}
    for path, item in api["paths"].items():
        schema = item["post"]["requestBody"]["content"]["application/json"]["schema"]
        request = api["components"]["schemas"][schema["$ref"].rsplit("/", 1)[1]]
        found[path.rsplit("/", 1)[1]] = Call(path, frozenset(request.get("properties", ())))
    return found


def expand(values: object) -> list:
    """Returns a value or a list as a list, with `m1..m3` replaced by `m1`, `m2` and `m3`.

    `m3..m1` counts down.
    """
    expanded = []
    for value in values if isinstance(values, list) else [values]:
        if isinstance(value, str) and (match := RANGE.fullmatch(value)):
            first, last = int(match[2]), int(match[3])
            step = 1 if first <= last else -1
            expanded += [f"{match[1]}{n}" for n in range(first, last + step, step)]
        else:
            expanded.append(value)
    return expanded


def check_keys(given: dict, known: object, place: str) -> None:
    if unknown := set(given) - set(known):
        raise ScenarioError(f"{place}: unknown {sorted(unknown, key=str)}; use {sorted(known)}")


def parse_step(source: object) -> Step:
    if isinstance(source, str):
        source = {source: {}}
    if not isinstance(source, dict) or len(source) != 1:
        raise ScenarioError(f"a step must have exactly one name: {source}")
    ((name, arguments),) = source.items()
    if name in calls():
        check_keys(arguments, {"user", *calls()[name].fields}, name)
        return Step(name, arguments)
    check_keys(source, STEPS, "step")
    declared = STEPS[name].split()
    known = [argument.rstrip("!") for argument in declared]
    if not isinstance(arguments, dict):
        arguments = {known[0]: arguments}
    check_keys(arguments, known, name)
    if missing := [one[:-1] for one in declared if one[-1] == "!" and one[:-1] not in arguments]:
        raise ScenarioError(f"{name}: missing {missing}")
    check_keys(arguments.get("limits", {}), LIMITS, name)
    values = {"device": DEVICES, "by": DEVICES, "user": USERS, "mode": NETWORKS, "fault": FAULTS}
    for key, allowed in values.items():
        if key in arguments:
            check_keys({arguments[key]: None}, allowed, name)
    for key, fields in PATTERN_FIELDS.items():
        for pattern in expand(arguments.get(key, [])):
            if isinstance(pattern, dict):
                check_keys(pattern, fields, name)
    return Step(name, arguments)


def parse(name: str, source: dict, seed: int | None = None) -> Scenario:
    """Returns a scenario, or raises ScenarioError. `seed` replaces that of `random` steps."""
    try:
        check_keys(source, {"about", "cluster", "conversation", "steps"}, "scenario")
        if not source.get("about") or not source.get("steps"):
            raise ScenarioError("`about` and `steps` are required")
        about, cluster = source["about"], source.get("cluster", CLUSTERS[0])
        check_keys({cluster: None}, CLUSTERS, "cluster")
        steps = []
        for step in map(parse_step, source["steps"]):
            if step.name == "random":
                used = step.arguments["seed"] if seed is None else seed
                about += f" Repeat it with --seed {used}."
                steps += map(parse_step, random_steps.generate(used, step.arguments["steps"]))
            else:
                steps.append(step)
    except ScenarioError as error:
        raise ScenarioError(f"{name}: {error}") from None
    return Scenario(name, about, cluster, source.get("conversation", "bob"), tuple(steps))


class StrictLoader(yaml.SafeLoader):
    """Rejects a repeated key, which would silently replace a scenario or an argument."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict:
        mapping = super().construct_mapping(node, deep)
        if len(mapping) != len(node.value):
            raise ScenarioError(f"a key is repeated{node.start_mark}")
        return mapping


StrictLoader.add_constructor("!long", lambda _, node: node.value.ljust(LONG_TEXT_BYTES, "."))


def load(seed: int | None = None) -> list[Scenario]:
    """Returns all scenarios, named `FILE.KEY`."""
    return [
        parse(f"{file.stem}.{key}", source, seed)
        for file in sorted((HERE / "scenarios").glob("*.yaml"))
        for key, source in yaml.load(file.read_text(), StrictLoader).items()
    ]
