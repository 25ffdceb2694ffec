"""What people do in the web chat."""

import io
import re
import wave

import requests

from browser import element
from page import SHIFT, labelled, png
from servers import Site, User, wait_until

TEXTS = ".carillon-text"
INPUT = element(".carillon-input")
# Each signed URL is another one, and must be renewed within a second.
SHORT_LIVED_URLS = """
    const send = fetch;
    window.renewals = 0;
    window.fetch = async (target, request) => {
        const response = await send(target, request);
        if (!String(target).endsWith("GetMediaUrls") || !response.ok) return response;
        const urls = (await response.json()).urls.map(url => `${url}#${Math.random()}`);
        renewals++;
        return Response.json({ urls, expires_at_ms: Date.now() + 1_000 });
    };
"""


def silence() -> bytes:
    with io.BytesIO() as file:
        with wave.open(file, "wb") as writer:
            writer.setparams((1, 2, 8_000, 0, "NONE", ""))
            writer.writeframes(bytes(64_000))
        return file.getvalue()


def stored_texts(user: User, conversation: str) -> list[str]:
    messages = user.call("ListMessages", conversation_id=conversation)["messages"]
    return [message["content"]["text"] for message in reversed(messages) if "content" in message]


def test_two_people_chat(alice, bob, visit, tmp_path):
    left, right = visit(f"{alice.url}&with={bob.id}"), visit(f"{bob.url}#none")
    left.send("helo")
    right.shows(".carillon-row-preview", "helo")
    right.sees(labelled("1 unread"))
    right.click(".carillon-row", "Alice")
    right.shows(TEXTS, "helo")
    right.shows(".carillon-badge")
    left.sees(labelled("Read"))
    left.sees(".header", "Online")

    right.act("helo", "Add a reaction")
    right.click(".carillon-emoji-favorites button", "👍")
    left.click(".carillon-reaction[aria-pressed=false]", "👍 1")
    for page in (left, right):
        page.shows(".carillon-reaction[aria-pressed=true]", "👍 2")

    left.act("helo", "Edit")
    left.wait_for(f"{INPUT}.value", "helo")
    left.write(" <b> **Bob**")
    left.press("Enter")
    right.shows(TEXTS, "helo <b> Bob")
    right.shows(f"{TEXTS} strong", "Bob")
    right.sees(".carillon-meta", "edited")

    right.act("helo", "Reply")
    right.write("The view from here")
    left.shows(".carillon-typing", "Bob is typing…")
    (tmp_path / "view.png").write_bytes(png(240, 120))
    right.drop(".carillon-timeline", tmp_path / "view.png")
    right.shows(".carillon-files li", "view.png")
    right.press("Enter")
    left.shows(TEXTS, "helo <b> Bob", "The view from here")
    left.shows(".carillon-reply bdi", "Alice", "helo <b> Bob")
    left.wait_for(f"{element('.carillon-picture img')}?.naturalWidth", 240)
    left.shows("[aria-live=polite]", "Bob: The view from here")

    (tmp_path / "notes.txt").write_text("the notes")
    left.choose_file(".carillon-composer [type=file]", tmp_path / "notes.txt")
    left.click(labelled("Send"))
    right.sees(".carillon-card[href]", "notes.txt")
    assert right.run(f"fetch({element('.carillon-card')}.href).then(file => file.text())") == "the notes"

    left.act("notes.txt", "Delete")
    left.click("button", "Delete for everyone")
    right.shows(".carillon-deleted", "Message deleted")


def test_group_with_mentions_members_and_settings(site, alice, bob, visit, tmp_path):
    carol = User(site, "Carol")
    left, right = visit(alice.url), visit(f"{bob.url}#none")
    left.click(labelled("New chat"))
    left.click("[role=tab]", "New group")
    left.type("[name=name]", "Team")
    left.pick(bob.id)
    left.click("button", "Create")
    left.shows(".carillon-system", "Alice created the group")

    left.type(".carillon-input", "Hi @b")
    left.sees(".carillon-suggestions [aria-selected=true]", "Bob")
    left.press("Enter", "Enter")
    right.sees(labelled("1 mention"))
    right.click(".carillon-row", "Team")
    right.shows("[data-mentioned=true] .carillon-mention", "@Bob")

    left.click(labelled("Details"))
    left.click("[role=tab]", "Members")
    members = ".carillon-members .carillon-entry-title"
    left.shows(members, "Alice", "Bob")
    left.click("button", "Add members")
    left.pick(carol.id)
    left.click("[type=submit]", "Add")
    left.shows(members, "Alice", "Bob", "Carol")
    left.choose("Actions for Carol", "Remove")
    left.click("[type=submit]", "Remove")
    left.shows(members, "Alice", "Bob")
    right.shows(".carillon-system", "Alice created the group", "Alice added Carol", "Alice removed Carol")
    left.click("[role=tab]", "Overview")
    left.click(".carillon-setting", "Pin to the top")
    left.press("Escape")
    left.sees(labelled("Pinned"))

    right.click(labelled("Settings"))
    right.type("[name=name]", "by")
    right.press("Enter")
    right.shows("nav h1", "Bobby")
    (tmp_path / "face.png").write_bytes(png(64, 64))
    right.choose_file("dialog [type=file]", tmp_path / "face.png")
    right.wait_for(f"{element('.profile img')}?.naturalWidth", 64)
    right.click("[role=tab]", "Privacy")
    right.click(".carillon-setting", "what I have read")
    right.wait_for(f"{element('.carillon-setting input')}.checked", False)
    wait_until(lambda: bob.call("GetSettings")["settings"].get("read_receipts") is False, "the setting")


def test_enter_sends_neither_with_shift_nor_during_composition(alice, bob, visit):
    page = visit(f"{alice.url}&with={bob.id}")
    page.type(".carillon-input", "one")
    page.press("Enter", modifiers=SHIFT)
    page.command("Input.imeSetComposition", text="にほん", selectionStart=3, selectionEnd=3)
    page.command("Input.dispatchKeyEvent", type="rawKeyDown", key="Enter", windowsVirtualKeyCode=13)
    page.write("日本")
    page.press("Enter")
    page.shows(f"[data-delivery=sent] {TEXTS}", "one\n日本")


def test_draft_survives_reload_and_ends_with_sending(alice, bob, visit):
    bob.say(f"@{alice.id}", "hello")
    page = visit(f"{alice.url}&with={bob.id}")
    page.type(".carillon-input", "half a thought")
    page.sees(".carillon-row-draft")
    page.load()
    page.wait_for(f"{INPUT}?.value", "half a thought")
    page.click(labelled("Send"))
    page.shows(".carillon-row-preview", "You: half a thought")


# A transaction that never ends, so that the page can store nothing more.
BLOCK_STORE = """new Promise(resolve => {
  indexedDB.open("carillon/%s").onsuccess = ({ target: { result: database } }) => {
    const [name] = database.objectStoreNames;
    const store = database.transaction(name, "readwrite").objectStore(name);
    const read = () => (store.get("d").onsuccess = () => (resolve(), read()));
    read();
  };
})"""


def test_draft_survives_reload_before_it_is_stored(alice, bob, visit):
    bob.say(f"@{alice.id}", "hello")
    page = visit(f"{alice.url}&with={bob.id}")
    page.shows(TEXTS, "hello")
    page.click(".carillon-input")
    page.run(BLOCK_STORE % alice.id)
    page.write("half a thought")
    page.load()
    page.wait_for(f"{INPUT}?.value", "half a thought")
    page.sees(".carillon-row-draft")


def test_rejected_message_is_sent_by_retry(alice, bob, visit):
    bob.call("BlockUser", user_id=alice.id, block_mode="BLOCK_MODE_REJECT")
    page = visit(f"{alice.url}&with={bob.id}")
    page.send("hello")
    page.sees(".carillon-rejection", "Not sent")
    bob.call("UnblockUser", user_id=alice.id)
    page.click("button", "Retry")
    page.shows(f"[data-delivery=sent] {TEXTS}", "hello")


def test_unsafe_urls_are_not_rendered(alice, bob, visit):
    unsafe = ["javascript:alert(1)", " JavaScript:alert(1)", "data:text/html,x", "file:///etc/passwd"]
    for url in unsafe:
        media = {"media": {"url": url}}
        attachments = [
            {"image": media},
            {"file": media},
            {"audio": media},
            {"fallback": "x", "link": {"url": url}},
        ]
        bob.say(f"@{alice.id}", "link", styles=[{"length": 4, "link_url": url}], attachments=attachments)
    bob.say(f"@{alice.id}", "see https://example.com/a_b_c.")
    page = visit(f"{alice.url}&with={bob.id}")
    page.resize(1000, 3000)
    page.shows(TEXTS, *["link"] * len(unsafe), "see https://example.com/a_b_c.")
    page.sees(f"{TEXTS} a")
    urls = page.run(
        "[...document.querySelectorAll('main [href], main [src]')].map(one => one.href ?? one.src)"
    )
    assert urls == ["https://example.com/a_b_c"]


def test_long_texts_are_cut_until_the_user_asks(alice, bob, visit):
    for text in ("word " * 1_000 + "the end", "a" + "\n" * 65_000 + "b", "a" + "\u0301\u0316" * 16_000):
        bob.say(f"@{alice.id}", text)
    page = visit(f"{alice.url}&with={bob.id}")
    page.resize(1000, 3000)
    page.shows(".carillon-message .carillon-link-button", *["Show more"] * 3)
    page.sees(".carillon-row-preview")
    assert page.run("document.querySelector('main').textContent.length") < 10_000
    page.click_on(element(".carillon-message .carillon-link-button"))
    page.wait_for(f"{element(TEXTS)}.textContent.endsWith('the end')", True)


def test_long_texts_of_attachments_are_cut(alice, bob, visit):
    long = "a" + "\u0301\u0316" * 1_000
    link = {"url": "https://example.com", "description": long}
    bob.say(f"@{alice.id}", "", attachments=[{"fallback": long, "link": link}])
    page = visit(f"{alice.url}&with={bob.id}")
    page.sees(".carillon-card")
    page.sees(".carillon-row-preview")
    assert page.run("document.getElementById('root').textContent.length") < 3_000


def test_audio_keeps_playing_when_its_url_is_renewed(alice, bob, visit):
    sound = silence()
    upload = bob.call("CreateUpload", mime_type="audio/wav", size_bytes=len(sound))
    requests.put(upload["upload_url"], sound, headers=upload.get("headers")).raise_for_status()
    page = visit(f"{alice.url}&with={bob.id}")
    page.run(SHORT_LIVED_URLS)
    media = {"url": upload["url"], "mime_type": "audio/wav"}
    bob.say(f"@{alice.id}", "", attachments=[{"fallback": "audio", "audio": {"media": media}}])
    page.sees("audio[src]")
    # Only a page that the user has clicked may play.
    page.click_on(INPUT)
    page.run(f"window.audio = {element('audio')}; audio.loop = true")
    # A renewal may interrupt the start.
    page.wait_for("audio.paused ? void audio.play().catch(() => {}) : audio.currentTime > 0", True)
    page.run("window.renewals = 0")
    page.wait_for("renewals >= 2", True)
    assert not page.run("audio.paused")


def test_page_opens_without_local_storage(alice, visit):
    page = visit("data:,")
    blocked = "Object.defineProperty(window, 'localStorage', { get() { throw new Error('blocked') } })"
    page.command("Page.addScriptToEvaluateOnNewDocument", source=blocked)
    page.load(alice.url)
    page.sees("#state", "Connected")


def test_failing_storage_is_shown_until_it_works_again(alice, bob, visit):
    page = visit(f"{alice.url}&with={bob.id}")
    page.send("before")
    page.shows(f"[data-delivery=sent] {TEXTS}", "before")
    page.run("window.put = IDBObjectStore.prototype.put; 0")
    page.run("IDBObjectStore.prototype.put = () => { throw new Error('the disk is broken') }; 0")
    bob.say(f"@{alice.id}", "during")
    page.sees("#state", "This device cannot store messages")
    page.run("IDBObjectStore.prototype.put = window.put; 0")
    page.shows(TEXTS, "before", "during")
    page.sees("#state", "Connected")


def test_invalid_conversation_id_leaves_the_page_usable(alice, bob, visit):
    bob.say(f"@{alice.id}", "hello")
    page = visit(f"{alice.url}&with=jürgen")
    page.sees("section [role=alert]", "not a valid user or conversation")
    page.click(".carillon-row", "Bob")
    page.shows(TEXTS, "hello")


def test_chat_continues_when_its_node_is_killed(visit, tmp_path):
    with Site(3, tmp_path / "media").running() as site:
        alice, bob = User(site, "Alice"), User(site, "Bob")
        left, right = visit(f"{alice.url}&with={bob.id}"), visit(f"{bob.url}&with={alice.id}")
        left.send("before")
        right.shows(TEXTS, "before")
        left.sees("#state", "Connected to")
        address = re.search(r"127\S+", left.run(f"{element('#state')}.textContent"))[0]
        next(node for node in site.nodes if node.web == address).kill()

        left.send("during")
        right.shows(TEXTS, "before", "during")
        right.send("after")
        for page in (left, right):
            page.shows(f"[data-delivery=sent] {TEXTS}", "before", "during", "after")


def test_reload_without_network_shows_messages_and_keeps_unsent_ones(site, alice, bob, visit):
    bob.say(f"@{alice.id}", "stored")
    page = visit(f"{alice.url}&with={bob.id}")
    page.shows(TEXTS, "stored")
    page.run("navigator.serviceWorker.ready.then(() => true)")
    with site.unreachable():
        page.sees("#state:not([data-state=online])")
        page.send("written offline")
        page.shows(TEXTS, "stored", "written offline")
        page.load()
        page.shows(TEXTS, "stored", "written offline")
        page.shows(".carillon-row-title", "Bob")
        page.sees("#state", "Offline")
    page.sees("#state", "Connected to")
    page.shows(f"[data-delivery=sent] {TEXTS}", "stored", "written offline")
    assert stored_texts(bob, f"@{alice.id}") == ["stored", "written offline"]
