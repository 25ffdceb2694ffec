"""Checks each screen that a device has shown. Pure: it gets screens and the cluster's truth."""

import dataclasses
import itertools
import json

from . import Failure
from .scenario import ITEM_FIELDS, NEWER_ITEM_FIELDS, ROW_FIELDS

FIELDS = {
    "status": {"view", "state", "reason"},
    "list": {"view", "rows", "unread_total", "has_more"},
    "feed": {"view", "has_older", "has_newer", "items"},
    "timeline": {"view", "conversation", "has_older", "has_newer", "typing", "items"},
}
STATES = ("connecting", "online", "offline", "suspended", "closed")
DELIVERIES = ("preparing", "queued", "sending", "sent", "rejected")


def require(condition: object, problem: str, screen: dict | None = None) -> None:
    if not condition:
        raise Failure(problem if screen is None else f"{problem}\nscreen: {describe(screen)}")


def describe(screen: dict | None) -> str:
    """Returns a screen as text, with a line for each row or item."""
    if screen is None:
        return "(none)"
    head = {key: value for key, value in screen.items() if key not in ("rows", "items")}
    lines = [
        {key: value for key, value in line.items() if value}
        for line in screen.get("rows", screen.get("items", []))
    ]
    return "\n    ".join(json.dumps(line, ensure_ascii=False) for line in [head, *lines])


def repeated(values: list) -> list:
    return [] if len(set(values)) == len(values) else [v for v in values if values.count(v) > 1]


def check_list(screen: dict) -> None:
    rows = screen["rows"]
    require(all(set(row) == ROW_FIELDS for row in rows), "a row has wrong fields", screen)
    require(not repeated([row["id"] for row in rows]), "a row is doubled", screen)
    pinned = [row["pinned"] for row in rows]
    require(pinned == sorted(pinned, reverse=True), "a pinned row is not first", screen)


def check_item_fields(item: dict, screen: dict) -> None:
    fields = set(item) - NEWER_ITEM_FIELDS
    require(fields == {"id", "seq", *ITEM_FIELDS}, "an item has wrong fields", screen)


def check_feed(screen: dict) -> None:
    items = screen["items"]
    for item in items:
        check_item_fields(item, screen)
        is_post = (item["kind"], item["delivery"]) == ("content", "sent")
        require(is_post, "an item of a feed is no sent content", screen)
    require(not repeated([item["id"] for item in items]), "an id is doubled", screen)
    require(not repeated([item["text"] for item in items]), "a post is doubled", screen)


@dataclasses.dataclass
class Written:
    """A message that the device's outbox has accepted."""

    id: str
    text: str
    discarded: bool = False
    # A retried message may be stored after later ones.
    retried: bool = False
    file: bytes | None = None


@dataclasses.dataclass
class Opening:
    """The screens of a timeline from one `open` on."""

    # What the device had written before.
    written_ids: set[str]
    screens: list[dict] = dataclasses.field(default_factory=list)


class TimelineChecker:
    """Checks the screens of one conversation on one device, over all its restarts."""

    def __init__(self) -> None:
        self.written: dict[str, Written] = {}
        self.seqs: dict[str, int] = {}
        self._ids: dict[int, str] = {}
        self._openings: list[Opening] = []
        # The texts of the messages that a restore has lost.
        self._lost: set[str] = set()

    def opened(self) -> None:
        self._openings.append(Opening(set(self.written)))

    def rewind(self, lost: set[str]) -> None:
        """Removes the screens so far, because a restore loses messages and frees their seqs."""
        self._lost |= lost
        self.written = {id_: one for id_, one in self.written.items() if one.text not in lost}
        self.seqs, self._ids, self._openings = {}, {}, []
        self.opened()

    def check(self, screen: dict) -> None:
        """Checks what needs no knowledge of the cluster."""
        items = screen["items"]
        require(self._openings, "a timeline appeared without `open`", screen)
        for item in items:
            check_item_fields(item, screen)
            require(item["delivery"] in DELIVERIES, "an item has an unknown delivery", screen)
            sent = item["delivery"] == "sent"
            require(sent == (item["seq"] is not None), "only sent items have a seq", screen)
        seqs = [item["seq"] for item in items if item["seq"] is not None]
        require(not repeated([item["id"] for item in items]), "an id is doubled", screen)
        require(not repeated(seqs), "a seq is doubled", screen)
        require(seqs == sorted(seqs), "sent items are reordered", screen)
        require(
            all(item["seq"] for item in items[: len(seqs)]), "unsent items are not last", screen
        )
        texts = [item["text"] for item in items if item["text"]]
        require(not repeated(texts), "a message is doubled", screen)
        if self._lost.intersection(texts):
            # The device shows its store until it learns of the restore.
            has_learned = any(opening.screens for opening in self._openings)
            require(not has_learned, "a lost message is back", screen)
            return
        for item in items[: len(seqs)]:
            id_, seq = item["id"], item["seq"]
            require(self._ids.setdefault(seq, id_) == id_, f"the id of seq {seq} changed", screen)
            require(self.seqs.setdefault(id_, seq) == seq, f"the seq of {id_} changed", screen)
        # An empty first screen means that the timeline is still reading its store.
        if items or self._openings[-1].screens:
            self._openings[-1].screens.append(screen)

    def check_history(self, stored: list[dict], member: bool = True) -> None:
        """Checks all screens against the items that the cluster has at the end.

        The screens of a user who is no longer a `member` may lose messages.
        """
        stored_seqs = [item["seq"] for item in stored]
        by_text = {item["text"]: item["seq"] for item in stored}
        seqs = {one.id: by_text[one.text] for one in self.written.values() if one.text in by_text}
        seqs |= self.seqs
        for opening in self._openings:
            known = set(opening.written_ids)
            for screen in opening.screens:
                self._check_written(screen)
                shown = [item["seq"] for item in screen["items"] if item["seq"]]
                inside = [seq for seq in stored_seqs if shown and shown[0] < seq < shown[-1]]
                holes = sorted(set(inside) - set(shown))
                require(not holes, f"the window has a hole at {holes}", screen)
                ids = {item["id"] for item in screen["items"]}
                for id_ in known - ids if member and not screen["has_newer"] else ():
                    may_miss = self._may_miss(id_, seqs.get(id_), stored_seqs, screen)
                    require(may_miss, f"the item {id_} (seq {seqs.get(id_)}) is lost", screen)
                known |= ids

    def _may_miss(self, id_: str, seq: int | None, stored_seqs: list[int], screen: dict) -> bool:
        if seq is None:
            return id_ in self.written and self.written[id_].discarded
        if seq not in stored_seqs:
            # The user has hidden the message.
            return True
        first = next((item["seq"] for item in screen["items"] if item["seq"]), None)
        return screen["has_older"] and (first is None or seq < first)

    def _check_written(self, screen: dict) -> None:
        ids = {one.text: one.id for one in self.written.values()}
        for item in screen["items"]:
            same = ids.get(item["text"], item["id"]) == item["id"]
            require(same, f"the id of {item['text']!r} is not the one that `send` gave", screen)
        unsent = [item["id"] for item in screen["items"] if item["seq"] is None]
        ordered = [one.id for one in self.written.values() if not one.retried]
        shown = [id_ for id_ in unsent if id_ in ordered]
        require(shown == sorted(shown, key=ordered.index), "unsent items are reordered", screen)

    def check_stored(self, stored: list[dict], rejected_ids: set[str]) -> None:
        """Checks that the cluster has each written message once, in the order written."""
        texts = [item["text"] for item in stored if item["text"]]
        require(not repeated(texts), f"the cluster has {repeated(texts)} twice")
        by_text = {item["text"]: item["seq"] for item in stored}
        order = []
        for one in self.written.values():
            seq = by_text.get(one.text)
            if one.discarded or one.id in rejected_ids:
                require(seq is None, f"the cluster has {one.text!r}, which the device did not send")
                continue
            # An edit or a deletion has changed the text.
            seq = seq or self.seqs.get(one.id)
            require(any(item["seq"] == seq for item in stored), f"{one.text!r} is not stored")
            if not one.retried:
                order.append((seq, one.text))
        for before, after in itertools.pairwise(order):
            require(before < after, f"{after[1]!r} is stored before {before[1]!r}")


class Checker:
    """Checks the screens of one device, and keeps the last one of each view."""

    def __init__(self) -> None:
        self.timelines: dict[str, TimelineChecker] = {}
        # By "status", "list", "feed", or the id of a conversation.
        self.views: dict[str, dict] = {}

    def timeline(self, conversation: str) -> TimelineChecker:
        return self.timelines.setdefault(conversation, TimelineChecker())

    def check(self, screen: dict) -> None:
        require(set(screen) == FIELDS.get(screen["view"]), "a view has wrong fields", screen)
        match screen["view"]:
            case "status":
                require(screen["state"] in STATES, "the state is unknown", screen)
                was_closed = self.views.get("status", {}).get("state") == "closed"
                require(not was_closed or screen["state"] == "closed", "a closed chat reconnects")
            case "list":
                check_list(screen)
            case "feed":
                check_feed(screen)
            case "timeline":
                self.timeline(screen["conversation"]).check(screen)
        self.views[screen.get("conversation", screen["view"])] = screen
