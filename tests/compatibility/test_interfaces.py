"""The configuration, the chart's values, the metrics and the command line only grow.

Each release in tests/baseline has its facts in `interfaces.txt`; interfaces.py says what a fact is.
"""

import os
import pathlib
import re

import interfaces
import pytest

ROOT = pathlib.Path(__file__).parents[2]
WRITTEN_RELEASE = os.environ.get("CARILLON_WRITE_BASELINE")

# Facts of a release that a later one has changed, each with its words in the changelog.
CHANGED = {
    "config clients.connections_max default `65536`": "`clients.connections_max`",
    "config clients.sessions_max default `65536`": "`clients.sessions_max`",
    'config logging.filter default `"info,openraft=error"`': "`logging.filter`",
    "config store.block_cache_bytes default `268435456`": "`store.block_cache_bytes`",
    "config store.shard_cache_bytes default `201326592`": "`store.shard_cache_bytes`",
}


@pytest.fixture(scope="module")
def present() -> list[str]:
    return interfaces.facts(ROOT, pathlib.Path(os.environ["CARILLON_NODE_BIN"]).parent)


def test_baseline_interfaces_still_hold(present):
    if WRITTEN_RELEASE:
        pathlib.Path(WRITTEN_RELEASE, "interfaces.txt").write_text("\n".join(present) + "\n")
    releases = sorted(ROOT.glob("tests/baseline/*/interfaces.txt"))
    assert releases, "tests/baseline has no interfaces.txt"
    broken = {fact for file in releases for fact in interfaces.broken(file.read_text().splitlines(), present)}
    assert broken == CHANGED.keys(), "keep these, or name them in CHANGED and in the changelog"
    changelog = (ROOT / "CHANGELOG.md").read_text()
    assert [words for words in CHANGED.values() if words not in changelog] == []


def test_each_kind_of_fact_is_found(present):
    """A changed form of the help or of a declaration must not leave new facts unprotected."""
    assert {
        "chart image.repository",
        "command carillon --endpoint env CARILLON_ENDPOINTS",
        "command carillon -o value json",
        "command carillon admin backup create",
        "command carillon send --user VALUE",
        "command carillon send requires --as",
        "config auth.issuers[].audiences",
        "config raft.heartbeat_interval default `150ms`",
        "metric carillon_gateway_sends label outcome",
        "metric carillon_operator_reconciles counter",
        "metric carillon_search_index_messages",
    } <= set(present)


def test_lost_fact_and_new_demand_are_broken():
    released = ["command a", "command a --b VALUE", "command a requires --b"]
    grown = [*released[:2], "command a --c", "command a d", "command a d requires --e"]
    assert interfaces.broken(released, grown) == []
    assert interfaces.broken(released, ["command a", "command a requires --c"]) == [
        "command a --b VALUE",
        "command a requires --c",
    ]


def test_reference_has_each_field_of_the_configuration(present):
    page = (ROOT / "docs/reference/configuration.md").read_text()
    sections = page.split("\n## ")

    def is_documented(field: str) -> bool:
        path = field.replace("[]", "").split(".")
        own = "".join(text for text in sections if re.match(rf"`\[+{path[0]}\]", text))
        return f"`{field}`" in page or re.search(rf"\b{path[-1]}\b", own) is not None

    fields = [fact.split()[1] for fact in present if re.fullmatch(r"config \S+", fact)]
    assert [field for field in fields if not is_documented(field)] == []
