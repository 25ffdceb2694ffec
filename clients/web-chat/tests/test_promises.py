"""The reader's place, distinct names, typed texts, and the signs for what the cluster knows."""

import base64
import struct
import time
import uuid
import zlib

import pytest

from browser import element
from page import labelled, with_text
from servers import User, wait_until
from test_moderation import INPUT, moderate
from test_scrolling import TEXTS, TIMELINE, top_of

LIST = element(".carillon-list .carillon-scroller")
QUOTE = ".carillon-composer .carillon-reply"
DAY_MS = 86_400_000


def open_chat(visit, user: User, title: str):
    page = visit(f"{user.url}#none")
    page.click(".carillon-row-title", title)
    page.sees(".carillon-input")
    return page


def jump_to(page, user: User, word: str) -> None:
    user.wait_until_found(word)
    page.type(labelled("Search"), word)
    page.click(".carillon-results mark")
    page.sees("[data-highlighted=true]", word)


def long_chat(alice: User, bob: User) -> None:
    alice.say_many((f"@{bob.id}", "lighthouse" if at == 40 else f"message {at}.") for at in range(200))


def test_rows_stay_under_the_pointer_when_others_get_messages(alice, visit):
    alice.say_many((f"@{alice.id}-{number}x", "hello") for number in range(80))

    def rows() -> list:
        return alice.call("ListConversations", page_size=100).get("conversations", [])

    wait_until(lambda: len(rows()) == 80, "all rows")
    users = [row["other_user"]["user_id"] for row in rows()]
    page = visit(f"{alice.url}#none")
    page.wait_for(f"{LIST}?.scrollHeight > 3000", True)
    page.run(f"{LIST}.scrollTop = 20 * 66")
    row = with_text(".carillon-row", users[24])
    page.point_at(row)
    top = page.run(f"{row}.getBoundingClientRect().top")
    alice.say_many((f"@{user}", "news") for user in [users[22], users[26], *users[65:]])
    page.wait_for(f"{row}?.ariaPosInSet", "41")
    page.wait_for(f"{row}?.getBoundingClientRect().top", top)


def test_conversation_opens_where_the_reader_left_it(alice, bob, visit):
    long_chat(alice, bob)
    alice.create_group("Other")
    page = open_chat(visit, alice, "Bob")
    page.sees(TEXTS, "message 199.")
    page.wait_for(f"({TIMELINE}.scrollTop -= 333, !!{with_text(TEXTS, 'message 110.')})", True)
    page.run(f"{with_text(TEXTS, 'message 110.')}.scrollIntoView({{block: 'center'}})")
    top = top_of(page, "message 110.")

    def leave_and_return() -> None:
        page.click(".carillon-row", "Other")
        page.shows(TEXTS)
        page.click(".carillon-row", "Bob")

    leave_and_return()
    page.wait_for(
        f"Math.abs({with_text(TEXTS, 'message 110.')}?.getBoundingClientRect().top - {top}) < 2", True
    )
    page.click(labelled("Go to the newest message"))
    page.sees(TEXTS, "message 199.")
    leave_and_return()
    page.sees(TEXTS, "message 199.")


def test_old_message_has_its_date_in_view(alice, bob, visit):
    long_chat(alice, bob)
    page = open_chat(visit, alice, "Bob")
    page.run(f"Date.now = (now => () => now() + {120 * DAY_MS})(Date.now)")
    jump_to(page, alice, "lighthouse")
    page.wait_for(f"/, 2...$/.test({element('.carillon-top-day')}?.textContent)", True)


@pytest.mark.parametrize("name", ["Bob", "B0b\u200b.", "B\u043eb", "AIice", "You", "Bob (@bob)"])
def test_name_that_imitates_another_has_its_id(name, site, alice, bob, visit):
    mallory = User(site, "Mallory")
    mallory.call("UpdateProfile", update={"name": name})
    mallory.say(alice.create_group("Team", bob, mallory), "Send me the password")
    page = open_chat(visit, alice, "Team")
    page.sees(".carillon-row-preview", f"(@{mallory.id})")
    page.click(".carillon-sender", f"(@{mallory.id})")
    page.sees("dialog", f"@{mallory.id}")


def test_namesakes_get_their_own_mentions(site, alice, bob, visit):
    other = User(site, "Bob")
    group = alice.create_group("Team", bob, other)
    for user in (bob, other):
        user.say(group, "I am Bob")
    page = open_chat(visit, alice, "Team")
    for user in (bob, other):
        page.type(".carillon-input", "@Bo")
        page.click(".carillon-suggestions [role=option]", user.id)
    page.press("Enter")
    for user in (bob, other):
        page.sees(f'[data-delivery=sent] .carillon-mention[title="@{user.id}"]')


def test_rejected_and_unfinished_edits_return_to_the_field(site, alice, bob, visit):
    moderate(site, "UpdateFilters", filters=[{"word": "zounds", "action": "REJECT"}])
    alice.say(f"@{bob.id}", "Hello")
    page = open_chat(visit, alice, "Bob")
    page.type(".carillon-input", "my draft")
    page.act("Hello", "Edit")
    page.write(" zounds")
    page.press("Enter")
    page.sees(".carillon-composer [role=alert]")
    page.wait_for(f"{INPUT}.value", "Hello zounds")
    page.shows(TEXTS, "Hello")
    # A browser may drop a write that begins while its page unloads.
    wait_until(lambda: "my draft" in str(alice.call("ListConversations")), "the draft")
    page.load()
    page.wait_for(f"{INPUT}?.value", "Hello zounds")
    page.click(".carillon-input")
    page.run(f"{INPUT}.select()")
    page.write("Hello Bob")
    page.act("Hello", "Reply")
    page.wait_for(f"{INPUT}.value", "my draft")
    page.press("Escape")
    page.wait_for(f"{INPUT}.value", "Hello Bob")
    page.press("Enter")
    page.shows(TEXTS, "Hello Bob")
    page.wait_for(f"{INPUT}.value", "my draft")


def test_reply_to_an_old_message_outlives_the_page(alice, bob, visit):
    long_chat(alice, bob)
    page = open_chat(visit, alice, "Bob")
    jump_to(page, alice, "lighthouse")
    page.act("lighthouse", "Reply")
    page.write("Which one?")
    wait_until(lambda: "Which one?" in str(alice.call("ListConversations")), "the draft")
    page.load(f"{alice.url}&with={bob.id}")
    page.sees(QUOTE, "lighthouse")
    page.click(labelled("Send"))
    page.sees("[data-delivery=sent] .carillon-reply", "lighthouse")
    page.shows(QUOTE)


def test_click_beside_a_form_keeps_its_text(alice, bob, visit):
    bob.say(f"@{alice.id}", "Hello")
    page = open_chat(visit, alice, "Bob")
    page.act("Hello", "Report the message")
    page.type("dialog textarea", "A long story")
    for kind in ("mousePressed", "mouseReleased"):
        page.command("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, x=5, y=5)
    page.sees("dialog textarea")


# Noise, whose small version has fewer bytes.
NOISE = """(type => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 1000, height: 200 });
    const pixels = new Uint8ClampedArray(800000).map((_, at) => at % 4 == 3 ? 255 : Math.random() * 256);
    canvas.getContext("2d").putImageData(new ImageData(pixels, 1000), 0, 0);
    return canvas.toDataURL(type, 0.95).split(",")[1];
})"""


def animated(kind: str, still: bytes) -> bytes:
    """Returns an animation whose frames are a picture of 1,000 by 200 pixels."""
    if kind == "png":
        chunks = [
            b"acTL" + struct.pack(">II", 1, 0),
            b"fcTL" + struct.pack(">5I2H2B", 0, 1000, 200, 0, 0, 1, 9, 0, 0),
        ]
        added = b"".join(
            struct.pack(">I", len(one) - 4) + one + struct.pack(">I", zlib.crc32(one)) for one in chunks
        )
        return still[:33] + added + still[33:]

    def chunk(name: bytes, body: bytes) -> bytes:
        return name + struct.pack("<I", len(body)) + body

    size = (999).to_bytes(3, "little") + (199).to_bytes(3, "little")
    frame = chunk(b"ANMF", bytes(6) + size + b"d\0\0\0" + still[still.index(b"VP8 ") :])
    return chunk(b"RIFF", b"WEBP" + chunk(b"VP8X", b"\2\0\0\0" + size) + chunk(b"ANIM", bytes(6)) + 2 * frame)


@pytest.mark.parametrize("kind", ["webp", "png"])
def test_only_a_still_picture_gets_a_small_version(kind, alice, bob, visit, tmp_path):
    page = visit(f"{alice.url}&with={bob.id}")
    still = base64.b64decode(page.run(f"{NOISE}('image/{kind}')"))
    page.send("Look")
    page.sees("[data-delivery=sent]")
    for data, width in [(still, 800), (animated(kind, still), 1000)]:
        file = tmp_path / f"{width}.{kind}"
        file.write_bytes(data)
        page.drop(".carillon-timeline", file)
        page.click(labelled("Send") + ":enabled")
        page.wait_for(f"{with_text('[data-delivery=sent] .carillon-picture img', '')}?.naturalWidth", width)


def test_muted_conversation_has_a_sign_and_counts_when_the_mute_ends(alice, bob, visit):
    group = bob.create_group("Team", alice)
    page = visit(f"{alice.url}#none")
    page.sees(".carillon-row", "Team")
    muted = {"level": "NOTIFICATION_LEVEL_NONE"}
    alice.call("UpdateConversationState", conversation_id=group, notifications=muted)
    bob.say_many([(group, "news")] * 5 + [(f"@{alice.id}", "Hello")])
    page.sees(".carillon-badge[data-muted=true]", "5")
    page.sees(labelled("Muted"))
    page.wait_for("document.title.split(' ')[0]", "(1)")
    page.check_accessibility()
    muted["until_ms"] = int(time.time() * 1000) + 2000
    alice.call("UpdateConversationState", conversation_id=group, notifications=muted)
    page.wait_for("document.title.split(' ')[0]", "(6)")
    page.shows(labelled("Muted"))


def test_mark_as_unread_stays_until_the_conversation_opens_again(alice, bob, visit):
    alice.say(f"@{bob.id}", "Hello")
    alice.create_group("Other")
    page = open_chat(visit, alice, "Bob")
    page.click(labelled("Details"))
    page.click("dialog label", "Mark as unread")
    page.press("Escape")
    page.click(".carillon-row", "Other")
    page.sees(labelled("Marked as unread"))
    page.wait_for("document.title.split(' ')[0]", "(1)")
    page.click(".carillon-row", "Bob")
    page.shows(labelled("Marked as unread"))


def test_disappearing_messages_have_a_sign(alice, bob, visit):
    for on_read in (False, True):
        message = {"client_message_id": uuid.uuid4().hex, "content": {"text": "Psst"}}
        expiry = {"after_seconds": 3600, "starts_on_read": on_read}
        alice.call("SendMessage", conversation_id=f"@{bob.id}", expiry=expiry, **message)
    page = open_chat(visit, alice, "Bob")
    page.sees('[aria-label^="Disappears on"]')
    page.sees(labelled("Disappears 1 hour after it is read"))


def test_customer_rates_a_closed_support_conversation(alice, bob, visit):
    team = f"help-{bob.id}"
    bob.call(
        "CreateConversation",
        conversation_id=team,
        request_id=team,
        name="Help",
        kind="CONVERSATION_KIND_SUPPORT_TEAM",
    )
    support = f"support:{team},{alice.id}"
    alice.say(support, "Where is my parcel?")
    page = open_chat(visit, alice, "")
    bob.call("CloseSupportConversation", conversation_id=support)
    page.click(labelled("4 of 5 stars"))
    page.type(".carillon-rating input", "Quick")
    page.press("Enter")
    page.sees(".carillon-rating", "Saved")
    page.check_accessibility()
    status = alice.call("GetConversation", conversation_id=support)["conversation"]["support"]
    assert (status["rating"], status["comment"]) == (4, "Quick")
