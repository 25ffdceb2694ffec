"""The table of platforms claims only what has passed."""

import platforms
from driver import scenario, selection
from driver.device import RUNNERS

PARTS = {one.part for one in platforms.PLATFORMS}
COMPLETE = platforms.table(PARTS, set(RUNNERS))


def test_runner_passes_only_with_all_its_scenarios():
    report = """<testsuite>
        <testcase name="test_play[rust-a.b]"><properties/></testcase>
        <testcase name="test_play[node-a.b]"/>
        <testcase name="test_play[node-a.c]"><failure/></testcase>
        <testcase name="test_play[kotlin-a.b]"><skipped/></testcase>
    </testsuite>"""
    assert platforms.passed_runners(report) == {"rust"}


def test_claim_is_false_when_a_runner_or_a_part_has_not_passed():
    assert platforms.false_claims(COMPLETE, COMPLETE) == []
    shown = platforms.table(PARTS - {"kotlin"}, set(RUNNERS) - {"android", "chromium"})
    claims = platforms.false_claims(COMPLETE, shown)
    assert [claim.split()[0] for claim in claims] == ["Kotlin", "Android", "Chromium"]
    assert platforms.false_claims(shown, COMPLETE) == []


def test_claim_is_false_when_the_table_is_edited():
    for old, new in [("Swift | run on Linux", "Swift | supported"), ("| Swift |", "| iOS |")]:
        assert platforms.false_claims(COMPLETE.replace(old, new), COMPLETE)


def test_selected_scenarios_exist():
    names = {one.name for one in scenario.load()}
    for runner, selected in selection.SELECTED.items():
        assert runner in RUNNERS
        assert set(selected) - names == set()
