"""Faults that users of other chats have reported, and their relatives."""

import json
import pathlib

import requests

from browser import element
from page import labelled, png, with_text
from servers import User, serve, wait_until
from test_conversation import INPUT, SENT, TEXTS, open_group, unread_of
from test_screens import in_group, open_members

FILES = ".carillon-composer [type=file]"
# One second of video with a position, as phones write it.
VIDEO = pathlib.Path(__file__).with_name("located.mp4")
LOSE_FOCUS = "document.hasFocus = () => false; dispatchEvent(new Event('blur'))"


def test_undo_takes_back_a_mention_and_an_emoji(alice, bob, visit):
    page = in_group(visit, alice, alice.create_group("Chess", bob))
    page.type(".carillon-input", "hello @b")
    page.click(".carillon-suggestions bdi", "Bob")
    page.click(labelled("Emoji"))
    page.click(".carillon-emoji-favorites button", "🎉")
    for text in ("hello @Bob 🎉", "hello @Bob ", "hello @b"):
        page.wait_for("document.activeElement.value", text)
        page.command("Input.dispatchKeyEvent", type="keyDown", commands=["undo"])


def test_emoji_is_found_and_keeps_its_skin_tone(alice, bob, visit):
    page = visit(f"{alice.url}&with={bob.id}")
    for count in (1, 2):
        page.click(labelled("Emoji"))
        if count == 1:
            page.click(labelled("Skin tone ✋"))
            page.check_accessibility()
        page.type(labelled("Search emoji"), "waving hand")
        page.click("[frimousse-emoji]", "👋")
        page.wait_for(f"{INPUT}.value", "👋🏻" * count)


def test_edit_keeps_the_draft_and_reply_forgets_a_deleted_text(alice, bob, visit):
    alice.say(f"@{bob.id}", "helo")
    seq = bob.say(f"@{alice.id}", "my password")
    page = open_group(visit, alice, "Bob")
    page.type(".carillon-input", "half a thought")
    page.act("helo", "Edit")
    page.wait_for(f"{INPUT}.value", "helo")
    page.press("Escape")
    page.wait_for(f"{INPUT}.value", "half a thought")
    page.act("my password", "Reply")
    page.sees(".carillon-composer .carillon-reply", "my password")
    bob.call("DeleteMessage", conversation_id=f"@{alice.id}", seq=seq)
    page.wait_for("document.body.textContent.includes('my password')", False)
    assert page.run(f"{INPUT}.value") == "half a thought"


def test_draft_that_another_tab_sends_leaves_this_one(alice, bob, visit):
    first, second = (visit(f"{alice.url}&with={bob.id}") for _ in range(2))
    first.type(".carillon-input", "only once")
    first.run(LOSE_FOCUS)
    second.wait_for(f"{INPUT}?.value", "only once")
    second.send("!")
    first.shows(SENT, "only once!")
    first.wait_for(f"{INPUT}.value", "")


def test_send_spares_a_draft_that_the_field_has_not_shown(alice, bob, visit):
    bob.say(f"@{alice.id}", "hello")
    page = visit(f"{alice.url}&with={bob.id}")
    page.type(".carillon-input", "Hi")
    wait_until(lambda: "'Hi'" in str(alice.call("ListConversations")), "the draft")
    alice.call("UpdateConversationState", conversation_id=f"@{bob.id}", draft={"text": "A long draft"})
    page.shows(".carillon-row-preview", "A long draft")
    page.write(" there")
    page.shows(".carillon-row-preview", "Hi there")
    page.press("Enter")
    page.shows(SENT, "hello", "Hi there")
    page.shows(".carillon-row-preview", "A long draft")


def test_messages_stay_unread_behind_a_dialog(alice, bob, visit):
    alice.say(f"@{bob.id}", "hello")
    page = open_group(visit, alice, "Bob")
    page.click(labelled("Settings"))
    page.sees("dialog")
    bob.say_many((f"@{alice.id}", f"message {number}.") for number in range(60))
    page.shows(labelled("60 unread"), "60")
    page.press("Escape")
    page.sees(".carillon-item:has(.carillon-unread)", "message 0.")
    wait_until(lambda: 0 < unread_of(alice) < 60, "the first messages to be read")


def test_links_and_lines_survive_styles(alice, bob, visit):
    page = visit(f"{alice.url}&with={bob.id}")
    urls = ["https://a.example/x_y", "https://a.example/guide", "https://a.example/b", "https://a.example/c"]
    page.send(f"`https://a.example/code` [a_b]({urls[0]})\n_{urls[1]}\n{urls[2]}_\n**{urls[3]}**\nend")
    page.wait_for(f"[...document.querySelectorAll('{SENT} a')].map(one => one.href)", urls)
    assert page.run(f"{element(SENT)}.innerText.split('\\n').length") == 5


def test_arabic_text_after_a_mention_runs_from_the_right_and_avoids_the_time(alice, bob, visit):
    mention = {"length": 6, "user_id": alice.id}
    bob.say(f"@{alice.id}", "@Alice " + "مرحبا بالعالم " * 9, styles=[mention], mentioned_user_ids=[alice.id])
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(f"{TEXTS}:dir(rtl)")
    assert not page.run(f"""(range => {{
        range.selectNodeContents({element(TEXTS)});
        const b = {element(".carillon-meta")}.getBoundingClientRect();
        return [...range.getClientRects()].some(
            a => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom);
    }})(new Range())""")


def test_end_stays_in_view_when_a_message_or_the_composer_grows(alice, bob, visit):
    alice.say_many((f"@{bob.id}", f"message {number}.") for number in range(40))
    chat = {"conversation_id": f"@{alice.id}", "seq": bob.say(f"@{alice.id}", "last")}
    alice.call("MarkRead", conversation_id=f"@{bob.id}", read_seq=chat["seq"])
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(TEXTS, "last")
    bob.call("EditMessage", **chat, content={"text": "line\n" * 8 + "last"})
    bob.call("AddReaction", **chat, reaction="👍")
    page.sees(".carillon-reaction")
    page.type(".carillon-input", "line\n" * 6)
    page.sees(".carillon-reaction")


def test_cells_of_a_spreadsheet_are_pasted_as_text_and_a_picture_as_a_file(alice, bob, visit):
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees("#state", "Connected")
    page.sees(".carillon-input")

    def is_pasted_as_text(**flavors: str) -> bool:
        return page.run(f"""(clipboardData => {{
            for (const [type, text] of Object.entries({json.dumps(flavors)}))
                clipboardData.setData(`text/${{type}}`, text);
            clipboardData.items.add(new File(["x"], "image.png", {{ type: "image/png" }}));
            const init = {{ clipboardData, bubbles: true, cancelable: true }};
            return {INPUT}.dispatchEvent(new ClipboardEvent("paste", init));
        }})(new DataTransfer())""")

    assert is_pasted_as_text(plain="1\t2", html="<table><tr><td>1<td>2</table>")
    assert not is_pasted_as_text(plain="https://a.example/a.png", html="<img src='https://a.example/a.png'>")
    assert not is_pasted_as_text(plain="image.png")


def test_folder_and_empty_file_are_rejected_with_a_reason(alice, bob, visit, tmp_path):
    page = visit(f"{alice.url}&with={bob.id}")
    # Chromium loses a drop if the element under it is replaced, which may happen during loading.
    page.sees(".carillon-timeline", "No messages yet")
    (tmp_path / "folder").mkdir()
    (tmp_path / "empty.txt").touch()
    page.type(".carillon-input", "the files")
    for name in ("folder", "empty.txt"):
        page.drop(".carillon-timeline", tmp_path / name)
        page.sees(".carillon-files li", name)
        page.press("Enter")
        page.sees(".carillon-composer [role=alert]", "empty or a folder")
        page.wait_for(f"{INPUT}.value", "the files")
        page.click(".carillon-files button")


def test_video_plays_and_has_no_position(alice, bob, visit):
    left, right = visit(f"{alice.url}&with={bob.id}"), visit(f"{bob.url}&with={alice.id}")
    left.sees("#state", "Connected")
    left.choose_file(FILES, VIDEO)
    left.send("the tower")
    right.sees("video[src]")
    right.click_on(INPUT)
    right.run(f"window.video = {element('video')}; video.play()")
    right.wait_for("video.ended && video.videoWidth", 64)
    (message,) = bob.call("ListMessages", conversation_id=f"@{alice.id}")["messages"]
    video = message["content"]["attachments"][0]["video"]
    assert (video["width"], video["height"], video["duration_ms"]) == (64, 48, 1_000)
    assert b"+48.8577" in VIDEO.read_bytes()
    assert b"+48.8577" not in requests.get(right.run("video.src")).content


def test_video_that_cannot_play_can_be_downloaded(alice, bob, visit, tmp_path):
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees("#state", "Connected")
    (tmp_path / "old.avi").write_bytes(b"RIFF" + bytes(100))
    page.choose_file(FILES, tmp_path / "old.avi")
    page.send("from 1998")
    page.sees("[data-delivery=sent] video[src^=http]")
    page.run(f"{element('video')}.play().catch(() => {{}})")
    page.sees("a.carillon-card[href]", "old.avi")


def test_file_name_cannot_disguise_its_type(alice, bob, visit):
    media = {"url": "https://a.example/a", "name": "invoice\u202efdp.exe"}
    bob.say(f"@{alice.id}", "", attachments=[{"file": {"media": media}, "fallback": media["name"]}])
    page = open_group(visit, alice, "Bob")
    # The preview is the fallback, which only the components clean. The node cleans the name.
    page.shows(".carillon-card b, .carillon-row-preview", "invoice\ufffdfdp.exe", "invoice_fdp.exe")


def test_foreign_picture_does_not_load_under_another_spelling(alice, bob, visit, tmp_path):
    (tmp_path / "view.png").write_bytes(png(240, 120))
    with serve(tmp_path) as host:
        rest = f"{host.removeprefix('http://')}view.png"
        urls = [f"{start}{rest}" for start in ("//", " http://", "ht\ttp://", "\\\\", "HTTP://")]
        bob.say(f"@{alice.id}", "look", attachments=[{"image": {"media": {"url": url}}} for url in urls])
        page = visit(f"{alice.url}&with={bob.id}")
        page.sees(TEXTS, "look")
        assert page.count(".carillon-picture img") == 0


def test_absurd_attachments_leave_the_page_usable(alice, bob, visit):
    huge = {
        "width": 1,
        "height": 2**31 - 1,
        "media": {"url": "https://a.example/" + "W" * 900, "size_bytes": 2**52},
    }
    bob.call("UpdateProfile", update={"name": "\u202e" + "W" * 60})
    bob.say(f"@{alice.id}", "W" * 300, attachments=[{"image": huge}, {"video": huge}])
    seq = bob.say(f"@{alice.id}", "after")
    bob.call("AddReaction", conversation_id=f"@{alice.id}", seq=seq, reaction="__proto__")
    page = visit(f"{alice.url}&with={bob.id}")
    page.resize(390, 2500)
    page.sees(".carillon-reaction", "__proto__ 1")
    assert page.run(f"{element('video')}.clientHeight") < 500
    page.check_accessibility()
    page.send("still here")
    page.sees(SENT, "still here")


def test_owner_hands_the_group_over_and_the_next_deletes_it(site, alice, bob, visit):
    carol = User(site, "Carol")
    group = alice.create_group("Chess", bob, carol)
    alice.say(group, "hello")
    first, second, third = (in_group(visit, user, group) for user in (alice, bob, carol))
    third.sees(TEXTS, "hello")
    open_members(first)
    first.choose("Actions for Bob", "Make owner")
    first.click("[type=submit]", "Make owner")
    first.wait_for(f"{with_text('.carillon-members li', 'Owner')}?.textContent.includes('Bob')", True)
    first.click("[role=tab]", "Overview")
    first.sees("button", "Leave the group")
    first.wait_for(f"!{with_text('button', 'Delete the group')}", True)

    second.click(labelled("Details"))
    second.click("button", "Delete the group")
    second.click("[type=submit]", "Delete the group")
    for page in (first, second, third):
        page.shows(".carillon-row-title, .carillon-input")
    first.shows(".carillon-identity div > bdi, .header h1", *["Former group"] * 2)
    first.shows("dialog .carillon-setting")
    third.sees(".carillon-system", "Bob deleted the group")


def test_member_without_a_name_is_suggested_beyond_the_first_page(alice, visit):
    group = alice.create_group("Crowd")
    alice.call("AddMembers", conversation_id=group, member_ids=[*(f"m{at}" for at in range(119)), "zoe"])
    page = visit(f"{alice.url}#none")
    page.click(".carillon-row", "Crowd")
    page.type(".carillon-input", "@zo")
    page.sees(".carillon-suggestions", "zoe")
