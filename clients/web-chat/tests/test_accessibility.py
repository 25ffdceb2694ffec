"""The web chat with axe-core, and with the keyboard alone."""

import pytest

from browser import element
from page import SHIFT, labelled

TAB_STOPS_MAX = 20
EMPHASES = ["BOLD", "CODE", "SPOILER", "QUOTE"]


@pytest.fixture
def group(alice, bob) -> str:
    """A group with most kinds of content."""
    group = alice.create_group("Team", bob)
    styles = [
        {"start": 4 * at, "length": 3, "emphasis": f"EMPHASIS_{one}"} for at, one in enumerate(EMPHASES)
    ]
    seq = bob.say(group, "one two 333 444 https://example.com", styles=styles, mentioned_user_ids=[alice.id])
    bob.call("AddReaction", conversation_id=group, seq=seq, reaction="👍")
    file = {"file": {"media": {"url": "https://example.com/plan", "name": "plan.pdf", "size_bytes": 12_345}}}
    alice.say(group, "مرحبا بالعالم!", reply_to_seq=seq, attachments=[file])
    bob.say(group, "last")
    return group


@pytest.mark.parametrize(
    ("scheme", "direction", "width"),
    [("light", "ltr", 1000), ("dark", "rtl", 1000), ("light", "rtl", 320), ("dark", "ltr", 320)],
)
def test_screens_have_no_violations(alice, group, visit, scheme, direction, width):
    page = visit(f"{alice.url}#none")
    page.resize(width, 700)
    page.command("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
    page.run(f"document.dir = '{direction}'")
    page.sees(".carillon-badge")
    if width == 320:
        page.check_accessibility()
    page.click(".carillon-row")
    page.act("last", "Reply")
    page.write("@")
    page.sees(".carillon-suggestions")
    page.check_accessibility()
    own, other = (
        f"{element(f'[data-own={own}] .carillon-bubble')}.getBoundingClientRect().right"
        for own in ("true", "false")
    )
    assert page.run(f"{own} > {other}") == (direction == "ltr")

    page.press("Escape")
    page.click(labelled("Details"))
    page.click("[role=tab]", "Members")
    page.sees(".carillon-members li")
    page.check_accessibility()
    page.press("Escape")
    if width == 320:
        page.click(labelled("Back"))
    alice.wait_until_found("last")
    page.type(labelled("Search"), "last")
    page.sees(".carillon-results mark")
    page.check_accessibility()


def test_keyboard_opens_conversation_reacts_and_replies(alice, bob, group, visit):
    bob.say(f"@{alice.id}", "newer")
    page = visit(f"{alice.url}#none")
    page.shows(".carillon-row-title", "Bob", "Team")
    focused = "document.activeElement.ariaLabel ?? document.activeElement.textContent"

    page.press(*["Tab"] * 6)
    page.wait_for(focused, "Conversations")
    page.press("ArrowDown", "Enter")
    page.sees(".carillon-text", "last")
    page.sees(labelled("Details"))
    page.wait_for(focused, "Message")
    for _ in range(TAB_STOPS_MAX):
        if page.run(focused) != "Messages":
            page.press("Tab", modifiers=SHIFT)
    page.wait_for(focused, "Messages")
    page.press("ArrowUp", "Tab")
    page.wait_for(focused, "Bob")
    page.press("Tab", "Enter")
    page.wait_for(focused, "Search emoji")
    page.write("bellhop")
    page.shows("[role=gridcell][data-active]", "🛎️")
    page.check_accessibility()
    page.press("Enter")
    page.shows(".carillon-reaction[aria-pressed=true]", "🛎️ 1")
    page.wait_for(focused, "Add a reaction")
    page.press("Tab", "Enter")
    page.wait_for(focused, "Message")
    page.write("done")
    page.press("Enter")
    page.sees("[data-delivery=sent] .carillon-reply", "last")
