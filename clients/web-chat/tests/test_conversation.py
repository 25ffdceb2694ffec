"""The promises of the timeline and the composer."""

import pytest
import requests

from browser import element
from page import labelled, png, with_text
from servers import User, serve
from test_web_chat import SHORT_LIVED_URLS, silence, stored_texts

TEXTS = ".carillon-text"
SENT = f"[data-delivery=sent] {TEXTS}"
INPUT = element(".carillon-input")
# What a browser's translation does: it puts other elements in place of the text nodes.
TRANSLATE = """
    const walker = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT);
    const nodes = [];
    while (walker.nextNode()) nodes.push(walker.currentNode);
    for (const node of nodes.filter(node => node.parentElement.closest(".carillon-timeline, .carillon-list"))) {
        node.replaceWith(Object.assign(document.createElement("font"), { textContent: node.data }));
    }
"""


def open_group(visit, user: User, name: str):
    page = visit(f"{user.url}#none")
    page.click(".carillon-row", name)
    return page


def unread_of(user: User) -> int:
    return user.call("ListConversations")["conversations"][0]["state"].get("unread", 0)


def test_texts_and_urls_arrive_as_typed(alice, bob, visit):
    url = "https://zh.wikipedia.org/wiki/钟_(乐器)"
    texts = ["rm -r build/_tmp_/", "  __init__ ¯\\_(ツ)_/¯", f"见{url}，很好", "**bold**"]
    page = visit(f"{alice.url}&with={bob.id}")
    for text in texts:
        page.send(text)
    page.sees(f"{SENT} strong", "bold")
    assert stored_texts(bob, f"@{alice.id}") == texts
    page.wait_for(f"{element(f'{TEXTS} a')}?.getAttribute('href')", url)

    page.write("a" * 16_005)
    page.sees(".carillon-obstacle", "5 characters too long")
    assert page.run(f"{INPUT}.value.length") == 16_005


def test_long_draft_and_files_stay_while_another_chat_is_open(site, alice, bob, visit, tmp_path):
    for sender in (bob, User(site, "Carol")):
        sender.say(f"@{alice.id}", "hello")
    page = open_group(visit, alice, "Bob")
    page.type(".carillon-input", "钟" * 1_400)
    (tmp_path / "notes.txt").write_text("the notes")
    page.choose_file(".carillon-composer [type=file]", tmp_path / "notes.txt")
    page.click(".carillon-row", "Carol")
    page.wait_for(f"{INPUT}?.value", "")
    page.click(".carillon-row", "Bob")
    page.wait_for(f"{INPUT}?.value", "钟" * 1_400)
    page.shows(".carillon-files li", "notes.txt")


def test_enter_starts_a_line_on_a_touch_screen(alice, bob, visit):
    page = visit(f"{alice.url}&with={bob.id}")
    page.command("Emulation.setTouchEmulationEnabled", enabled=True)
    page.send("one")
    page.write("two")
    page.click(labelled("Send"))
    page.shows(SENT, "one\ntwo")


def test_opening_focuses_composer_and_up_edits_last_message(alice, bob, visit):
    alice.say(f"@{bob.id}", "helo")
    bob.say(f"@{alice.id}", "what?")
    page = open_group(visit, alice, "Bob")
    page.shows(TEXTS, "helo", "what?")
    page.wait_for(f"document.activeElement === {INPUT}", True)
    page.press("ArrowUp")
    page.wait_for(f"{INPUT}.value", "helo")
    page.write("!")
    page.press("Enter")
    page.shows(TEXTS, "helo!", "what?")


def test_timeline_opens_at_first_of_many_unread_messages_and_jumps_to_mention(alice, bob, visit):
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(100))
    bob.say(f"@{alice.id}", "your turn", mentioned_user_ids=[alice.id])
    bob.say_many((f"@{alice.id}", f"later {number}.") for number in range(80))
    alice.call("MarkRead", conversation_id=f"@{bob.id}", read_seq=10)
    page = open_group(visit, alice, "Bob")
    page.sees(".carillon-item:has(.carillon-unread)", "message 10.")
    page.click(labelled("Go to the next mention"))
    page.sees("[data-highlighted=true]", "your turn")
    page.shows(labelled("1 mention"))
    assert unread_of(alice) > 50


def test_messages_stay_unread_without_focus_and_timeline_returns_to_them(alice, bob, visit):
    alice.say(f"@{bob.id}", "hello")
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(TEXTS, "hello")
    page.run("document.hasFocus = () => false; dispatchEvent(new Event('blur'))")
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(60))
    page.sees(TEXTS, "message 59.")
    page.sees(labelled("60 unread"))
    page.run("delete document.hasFocus; dispatchEvent(new Event('focus'))")
    page.sees(".carillon-item:has(.carillon-unread)", "message 0.")
    page.sees(f".carillon-badge:not({labelled('60 unread')})")


# A busy device draws no frame before the news has come, so its first scroll is still running then.
HOLD_FRAMES = """{
    const request = requestAnimationFrame;
    const hasNews = () => document.querySelector(".carillon-badge");
    const hold = callback => request(time => (hasNews() ? release(callback, time) : hold(callback)));
    const release = (callback, time) => ((window.requestAnimationFrame = request), callback(time));
    window.requestAnimationFrame = hold;
}"""


@pytest.mark.parametrize("script", ["", HOLD_FRAMES], ids=["fast", "busy"])
def test_page_with_old_store_opens_at_first_unread_message(site, alice, bob, visit, script):
    alice.say(f"@{bob.id}", "hello")
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(TEXTS, "hello")
    page.load(f"{site.url}icon.png")
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(80))
    bob.say(f"@{alice.id}", "last")
    alice.wait_until_found("last")
    page.command("Page.addScriptToEvaluateOnNewDocument", source=script)
    page.load(f"{alice.url}&with={bob.id}")
    page.sees(".carillon-item:has(.carillon-unread)", "message 0.")


def test_foreign_picture_loads_only_after_a_click(alice, bob, visit, tmp_path):
    (tmp_path / "view.png").write_bytes(png(240, 120))
    with serve(tmp_path) as host:
        media = {"media": {"url": f"{host}view.png"}}
        bob.call("UpdateProfile", update={"avatar_url": f"{host}view.png"})
        bob.say(f"@{alice.id}", "look", attachments=[{"image": media}, {"video": media}])
        page = visit(f"{alice.url}&with={bob.id}")
        page.sees(".carillon-consent", host.split("/")[2])
        page.sees("video[src]")
        assert page.run(f"performance.getEntriesByName('{host}view.png').length") == 0
        page.click(".carillon-consent")
        page.wait_for(f"{element('.carillon-picture img')}?.naturalWidth", 240)


def test_files_form_one_message_with_grid_and_viewer(alice, bob, visit, tmp_path):
    left, right = visit(f"{alice.url}&with={bob.id}"), visit(f"{bob.url}&with={alice.id}")
    left.sees("#state", "Connected")
    for width in (100, 150, 200):
        (tmp_path / f"{width}.png").write_bytes(png(width, 120))
        left.choose_file(".carillon-composer [type=file]", tmp_path / f"{width}.png")
    left.send("**three** views")
    widths = "[...document.querySelectorAll('[data-grid=true] img')].map(one => one.naturalWidth)"
    for page in (left, right):
        page.shows(SENT, "three views")
        page.wait_for(widths, [100, 150, 200])
    right.click(labelled("150.png"))
    right.wait_for(f"{element('.carillon-viewer img')}?.naturalWidth", 150)
    right.check_accessibility()
    right.press("ArrowRight")
    right.wait_for(f"{element('.carillon-viewer img')}?.naturalWidth", 200)
    right.press("Escape")
    right.wait_for("document.activeElement.ariaLabel", "150.png")


def test_back_closes_the_top_dialog_and_then_the_conversation(alice, bob, visit):
    image = {"media": {"url": "https://127.0.0.1:1/a.png", "mime_type": "image/png"}}
    bob.say(alice.create_group("Team", bob), "Look", attachments=[{"fallback": "Sea", "image": image}])
    page = open_group(visit, alice, "Team")
    page.resize(360, 640)
    page.click(".carillon-consent")
    page.click(labelled("Sea"))
    page.sees(".carillon-viewer")
    page.run("history.back()")
    page.shows(".carillon-dialog")
    page.sees(TEXTS, "Look")

    # A dialog that closes in another way costs no further step.
    page.click(labelled("Details"))
    page.sees(".carillon-dialog")
    page.press("Escape")
    page.shows(".carillon-dialog")
    page.run("history.back()")
    page.wait_for("location.hash", "#none")


def test_video_plays_on_while_its_message_is_out_of_the_window(alice, bob, visit):
    sound = silence()
    upload = bob.call("CreateUpload", mime_type="audio/wav", size_bytes=len(sound))
    requests.put(upload["upload_url"], sound, headers=upload.get("headers")).raise_for_status()
    page = visit(f"{alice.url}&with={bob.id}")
    page.run(SHORT_LIVED_URLS)
    seq = bob.say(f"@{alice.id}", "", attachments=[{"video": {"media": {"url": upload["url"]}}}])
    page.sees("video[src]")
    page.click_on(INPUT)
    page.run(f"window.video = {element('video')}; video.loop = true; video.play()")
    page.run("window.stops = 0; video.onpause = video.onemptied = () => stops++; renewals = 0")
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(60))
    bob.say(f"@{alice.id}", "that one", reply_to_seq=seq)
    page.sees(".carillon-dock video")
    page.click(".carillon-reply")
    page.sees(".carillon-message video")
    page.wait_for("renewals >= 2", True)
    assert page.run(f"[video === {element('video')}, video.paused, stops]") == [True, False, 0]

    # The URL that is playing expires.
    page.run("video.src = 'expired'; void video.play().catch(() => {})")
    page.wait_for("!video.src.endsWith('expired') && !video.paused && video.currentTime > 0", True)


def test_member_of_large_group_is_suggested_and_mentioned(site, alice, visit):
    zoe = User(site, "Zoe")
    group = alice.create_group("Crowd", zoe)
    for letter in "ab":
        alice.call("AddMembers", conversation_id=group, member_ids=[f"{letter}{at}" for at in range(60)])
    page = open_group(visit, alice, "Crowd")
    page.type(".carillon-input", "@zo")
    page.shows(".carillon-suggestions bdi", "Zoe")
    page.write("e hello")
    page.press("Enter")
    page.shows(f"{SENT} .carillon-mention", "@zoe")
    (message, *_) = zoe.call("ListMessages", conversation_id=group)["messages"]
    assert message["content"]["mentioned_user_ids"] == [zoe.id]


def test_composer_and_actions_follow_permissions(alice, bob, visit):
    group = bob.create_group("News", alice)
    bob.say(group, "read this")
    page = open_group(visit, alice, "News")
    page.type(".carillon-input", "half a thought")
    for rule, denials in [("ADMINS", ["Only admins can write here."]), ("EVERYONE", [])]:
        update = {"send_permission": f"GROUP_PERMISSION_{rule}"}
        bob.call("UpdateConversation", conversation_id=group, update=update)
        page.shows(".carillon-denial", *denials)
        assert page.count(".carillon-input") == 1 - len(denials)
        page.act("read this", "More actions")
        page.sees("[role=menu]")
        page.check_accessibility()
        assert page.count(f"[role=menu] {labelled('Reply')}") == 1 - len(denials)
        assert page.count(f"[role=menu] :is({labelled('Pin')}, {labelled('Edit')})") == 0
        page.press("Escape")
    page.wait_for(f"{INPUT}.value", "half a thought")


def test_translated_page_shows_an_edit(alice, bob, visit):
    chat = {"conversation_id": f"@{alice.id}", "seq": bob.say(f"@{alice.id}", "a https://example.com b")}
    bob.call("AddReaction", **chat, reaction="👍")
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(f"{TEXTS} a")
    page.sees(".carillon-reaction")
    page.run(TRANSLATE)
    bob.call("EditMessage", **chat, content={"text": "no link"})
    page.shows(TEXTS, "no link")
    page.click(".carillon-reaction")
    page.shows(".carillon-reaction", "👍 2")


def test_toolbar_covers_no_reaction(alice, bob, visit):
    for text in ("one " * 40, "two"):
        seq = bob.say(f"@{alice.id}", text)
        for reaction in "👍🎉🔥":
            bob.call("AddReaction", conversation_id=f"@{alice.id}", seq=seq, reaction=reaction)
    page = visit(f"{alice.url}&with={bob.id}")
    overlaps = f"""[...document.querySelectorAll(".carillon-reaction")].some(reaction => {{
        const toolbar = {element(".carillon-message:hover .carillon-actions")};
        const [a, b] = [reaction, toolbar].map(one => one.getBoundingClientRect());
        return a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
    }})"""
    for width in (1000, 390):
        page.resize(width, 700)
        for text in ("one", "two"):
            page.point_at(with_text(TEXTS, text))
            page.sees(f".carillon-message:hover {labelled('More actions')}")
            assert not page.run(overlaps)


def test_list_does_not_claim_to_be_empty_without_a_connection(alice, visit):
    page = visit("data:,")
    reject = "window.WebSocket = class extends WebSocket { constructor() { super('ws://127.0.0.1:1') } }"
    page.command("Page.addScriptToEvaluateOnNewDocument", source=reject)
    page.load(alice.url)
    page.shows(".carillon-list .carillon-empty", "The conversations load when the connection is back.")
