"""Compares views with what a scenario expects."""

from .scenario import expand

# Short forms of items without a text.
KINDS = {"(system)": "system", "(deleted)": "deleted"}


def items(patterns: object) -> list[dict]:
    """Returns item patterns in their long form. A text stands for a sent message."""

    def long_form(pattern: object) -> dict:
        if isinstance(pattern, dict):
            return pattern
        return (
            {"kind": KINDS[pattern]} if pattern in KINDS else {"text": pattern, "delivery": "sent"}
        )

    return [long_form(pattern) for pattern in expand(patterns)]


def fits(pattern: dict, actual: dict) -> bool:
    """Returns whether each field of the pattern has its value."""
    for key, expected in pattern.items():
        if key == "delivery" and isinstance(expected, list):
            same = actual[key] in expected
        elif key == "reactions":
            # The model gives reactions no order.
            same = len(expected) == len(actual[key]) and all(r in actual[key] for r in expected)
        else:
            same = actual[key] == expected
        if not same:
            return False
    return True


def all_fit(patterns: list[dict], actual: list[dict]) -> bool:
    return len(patterns) == len(actual) and all(map(fits, patterns, actual, strict=True))


def view_fits(expected: dict, view: dict | None) -> bool:
    """Returns whether a view fits the arguments of the step that has the view's name."""
    if view is None:
        return False
    lines = view.get("rows", view.get("items"))

    def holds(key: str, value: object) -> bool:
        match key:
            case "rows" | "items":
                return all_fit(value, lines)
            case "starts_with":
                return all_fit(value, lines[: len(value)])
            case "ends_with":
                return all_fit(value, lines[-len(value) :])
            case "includes":
                return all(any(fits(pattern, line) for line in lines) for pattern in value)
            case "row_count":
                return len(lines) == value
            case "state":
                return view[key] in expand(value)
            case _:
                return view[key] == value

    return all(holds(key, value) for key, value in expected.items())


def list_is_true(view: dict | None, truth: dict) -> bool:
    """Returns whether a list shows the first rows of the cluster's, and knows of the others."""
    if view is None:
        return False
    rows = truth["rows"]
    return (
        view["rows"] == rows[: len(view["rows"])]
        and (view["has_more"] or len(view["rows"]) == len(rows))
        and bool(view["rows"]) == bool(rows)
        and view["unread_total"] == truth["unread_total"]
    )


def timeline_is_true(view: dict | None, stored: list[dict]) -> bool:
    """Returns whether a window shows a part of the stored items, and nothing waits to be sent."""
    if view is None:
        return False
    shown = [item for item in view["items"] if item["delivery"] != "rejected"]
    if any(item["seq"] is None for item in shown) or bool(shown) != bool(stored):
        return False
    if view["has_older"] and shown:
        stored = [item for item in stored if item["seq"] >= shown[0]["seq"]]
    if view["has_newer"] and shown:
        stored = [item for item in stored if item["seq"] <= shown[-1]["seq"]]
    return all_fit(stored, shown)
