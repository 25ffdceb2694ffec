"""The checker finds each kind of wrong screen, and the parser each kind of wrong scenario."""

import pytest
import yaml

from driver import Failure, patterns, scenario
from driver.checker import Checker, Written


def sent(seq: int, id_: str | None = None, text: str | None = None) -> dict:
    return {
        "id": id_ or f"id{seq}",
        "seq": seq,
        "sender": "alice",
        "kind": "content",
        "text": text or f"m{seq}",
        "edited": False,
        "attachments": [],
        "reactions": [],
        "delivery": "sent",
        "reason": "",
    }


def unsent(text: str, delivery: str = "queued") -> dict:
    return {**sent(0, f"id-{text}", text), "seq": None, "delivery": delivery}


def own(seq: int, text: str) -> dict:
    return sent(seq, f"id-{text}", text)


def screen(*items: dict, **flags: bool) -> dict:
    view = {"view": "timeline", "conversation": "team", "typing": [], "items": list(items)}
    return {**view, "has_older": False, "has_newer": False, **flags}


def check(history: list, stored: list[dict]) -> None:
    """Checks screens, written texts, and `...` for a restart."""
    checker = Checker()
    timeline = checker.timeline("team")
    timeline.opened()
    for event in history:
        if event is ...:
            timeline.opened()
        elif isinstance(event, str):
            timeline.written[f"id-{event}"] = Written(f"id-{event}", event)
        else:
            checker.check(event)
    timeline.check_history(stored)
    timeline.check_stored(stored, set())


ONE, TWO, THREE = sent(1), sent(2), sent(3)
ALL = [ONE, TWO, THREE]


def test_lost_message_may_show_only_until_device_has_learned_of_restore():
    checker = Checker()
    timeline = checker.timeline("team")
    timeline.opened()
    old, new = screen(ONE, own(2, "lost")), screen(ONE, TWO)
    checker.check(old)
    timeline.rewind({"lost"})
    for shown in old, screen(), new:
        checker.check(shown)
    timeline.check_history([ONE, TWO])
    with pytest.raises(Failure, match="a lost message is back"):
        checker.check(old)


@pytest.mark.parametrize(
    ("history", "stored"),
    [
        (
            ["a", screen(ONE, unsent("a")), ..., screen(), screen(ONE, own(2, "a"))],
            [ONE, own(2, "a")],
        ),
        ([screen(ONE, TWO), screen(TWO, THREE, has_older=True)], ALL),
        ([screen(TWO, THREE, has_older=True), screen(ONE, TWO, has_newer=True)], ALL),
        ([screen(*ALL), screen(ONE, THREE)], [ONE, THREE]),
    ],
    ids=["restart", "window moves on", "window moves back", "hidden message"],
)
def test_checker_accepts_correct_screens(history, stored):
    check(history, stored)


WRONG = [
    ("an id is doubled", [screen(ONE, sent(2, "id1"))], ALL),
    ("a seq is doubled", [screen(ONE, sent(1, "other", "other"))], ALL),
    ("a message is doubled", [screen(sent(1, text="a"), unsent("a"))], ALL),
    ("sent items are reordered", [screen(TWO, ONE)], ALL),
    ("unsent items are not last", [screen(unsent("a"), ONE)], ALL),
    ("unsent items are reordered", ["a", "b", screen(unsent("b"), unsent("a"))], ALL),
    ("only sent items have a seq", [screen(unsent("a", "sent"))], ALL),
    ("the id of seq 1 changed", [screen(ONE), ..., screen(sent(1, "other"))], ALL),
    ("the seq of id1 changed", [screen(ONE), screen(sent(2, "id1"))], ALL),
    ("not the one that `send` gave", ["a", screen(sent(1, text="a"))], ALL),
    ("hole at .2.", [screen(ONE, THREE), screen(*ALL)], ALL),
    ("id3 .* is lost", [screen(*ALL), screen(ONE, TWO), screen(*ALL)], ALL),
    ("id1 .* is lost", [screen(*ALL), screen(TWO, THREE)], ALL),
    ("id-a .* is lost", ["a", screen(ONE, unsent("a")), screen(ONE)], [ONE, own(2, "a")]),
    ("id-a .* is lost", ["a", ..., screen(ONE)], [ONE]),
    ("'a' is not stored", ["a", screen(ONE, unsent("a"))], [ONE]),
    ("twice", ["a"], [own(1, "a"), own(2, "a")]),
    ("'b' is stored before 'a'", ["a", "b"], [own(1, "b"), own(2, "a")]),
    ("wrong fields", [screen({"id": "id1", "seq": 1})], ALL),
]


@pytest.mark.parametrize(("problem", "history", "stored"), WRONG, ids=[one[0] for one in WRONG])
def test_checker_finds_wrong_screens(problem, history, stored):
    with pytest.raises(Failure, match=problem):
        check(history, stored)


def row(id_: str, **fields: object) -> dict:
    texts = {"id": id_, "title": id_, "preview": "", "draft": ""}
    return {**texts, "unread": 0, "mentions": 0, "pinned": False, **fields}


def rows(*shown: dict, **fields: object) -> dict:
    return {"view": "list", "rows": list(shown), "unread_total": 0, "has_more": False, **fields}


def status(state: str) -> dict:
    return {"view": "status", "state": state, "reason": ""}


@pytest.mark.parametrize(
    ("problem", "screens"),
    [
        ("a row is doubled", [rows(row("a"), row("a"))]),
        ("a pinned row is not first", [rows(row("a"), row("b", pinned=True))]),
        ("a closed chat reconnects", [status("closed"), status("connecting")]),
    ],
)
def test_checker_finds_wrong_lists_and_states(problem, screens):
    checker = Checker()
    with pytest.raises(Failure, match=problem):
        for one in screens:
            checker.check(one)


def test_final_views_must_equal_the_cluster():
    truth = rows(row("a"), row("b"))
    assert patterns.list_is_true(truth, truth)
    assert patterns.list_is_true(rows(row("a"), has_more=True), truth)
    for wrong in [
        rows(row("a")),
        rows(row("b"), row("a")),
        rows(row("a"), row("b", unread=1)),
        rows(row("a"), row("b", preview="stale")),
        rows(row("a"), row("b"), unread_total=1),
    ]:
        assert not patterns.list_is_true(wrong, truth)
    assert patterns.timeline_is_true(screen(TWO, THREE, has_older=True), ALL)
    for wrong in [
        screen(),
        screen(ONE, TWO),
        screen(*ALL, unsent("a")),
        screen(ONE, TWO, own(3, "a")),
    ]:
        assert not patterns.timeline_is_true(wrong, ALL)


@pytest.mark.parametrize(
    "source",
    [
        "{about: A., steps: [start], clusters: secured}",
        "{about: A., steps: [begin]}",
        "{about: A., steps: [start], steps: [kill]}",
        "{about: A., steps: [start: watch]}",
        "{about: A., steps: [start: {limits: {rows_max: 1}}]}",
        "{about: A., steps: [edit: {text: one}]}",
        "{about: A., steps: [timeline: {itmes: []}]}",
        "{about: A., steps: [timeline: [{state: sent}]]}",
        "{about: A., steps: [network: no_such_mode]}",
        "{about: A., steps: [AddMembers: {members: [bob]}]}",
        "{steps: [start]}",
    ],
)
def test_invalid_scenario_is_rejected(source):
    with pytest.raises(scenario.ScenarioError):
        scenario.parse("example", yaml.load(source, scenario.StrictLoader))
