"""Links to messages and groups, "Also send to…", and the preview of a public group."""

import uuid

import pytest

from page import SHIFT, labelled, png, with_text
from servers import User, wait_until
from test_screens import in_group
from test_threads import PANEL, REPLIES

TITLE = ".header h1"
TEXTS = ".carillon-split > .carillon-conversation .carillon-text"
HIGHLIGHTED = "[data-highlighted=true]"
ALSO_SEND = ".carillon-also-send"
JOIN = ".carillon-join-bar button"
OPTIONS = ".carillon-suggestions [role=option] bdi"
PREVIEW = {"allow_preview": True, "history_visibility": "HISTORY_VISIBILITY_FROM_START"}
CTRL = 2
# All values of the user's IndexedDB store, as one text.
STORED = """(async name => {
    const result = request => new Promise(resolve => (request.onsuccess = () => resolve(request.result)));
    const database = await result(indexedDB.open(name));
    const [table] = database.objectStoreNames;
    return JSON.stringify(await result(database.transaction(table).objectStore(table).getAll()));
})"""


def update(admin: User, group: str, **fields: object) -> None:
    admin.call("UpdateConversation", conversation_id=group, update=fields)


def public_group(owner: User, name: str, *members: User, **fields: object) -> str:
    group = owner.create_group(name, *members)
    update(owner, group, join_rule="JOIN_RULE_PUBLIC", **fields)
    return group


def contents(reader: User, conversation: str) -> list[dict]:
    """Returns the contents of the messages, newest first."""
    messages = reader.call("ListMessages", conversation_id=conversation).get("messages", [])
    return [message["content"] for message in messages if "content" in message]


def linked_groups(content: dict) -> list[str]:
    return [style["group_id"] for style in content.get("styles", []) if "group_id" in style]


def test_copied_link_opens_its_reply_in_place_and_back_returns(site, alice, bob, visit):
    team, other = bob.create_group("Team", alice), bob.create_group("Other", alice)
    thread = f"thread:{bob.say(team, 'Lunch?')},{team}"
    bob.say(thread, "At noon")
    page = in_group(visit, alice, thread)
    page.run("navigator.clipboard.writeText = async text => void (window.copied = text); 0")
    page.act("At noon", "Copy link")
    page.sees(".carillon-toast", "Link copied")
    page.check_accessibility()
    link = page.run("copied")
    assert link.startswith(f"{site.url}#conversation=")

    bob.say(other, f"See {link}")
    page.click(".carillon-row", "Other")
    page.sees(".carillon-text", "See")
    page.wait_for(
        "(link => (link?.focus(), Boolean(link)))(document.querySelector('.carillon-text a'))", True
    )
    page.press("Enter")
    page.sees(f"{PANEL} {HIGHLIGHTED}", "At noon")
    page.run("history.back()")
    page.shows(TITLE, "Other")


def test_link_jumps_each_time_unless_the_click_is_modified(site, alice, bob, visit):
    group = bob.create_group("Team", alice)
    seq = bob.say(group, "The rules")
    bob.say_many((group, f"filler {number}") for number in range(80))
    link = {"start": 0, "length": 4, "link_url": f"{site.url}#conversation={group}&seq={seq}"}
    last = bob.say(group, "Here", styles=[link])
    page = in_group(visit, alice, f"{group}&seq={last}")
    page.sees(".carillon-text a")
    # The last listener tells whether the browser would follow the link, and keeps it from doing so.
    page.run("""addEventListener("click", event => {
        window.opensTab = !event.defaultPrevented;
        event.preventDefault();
    })""")
    page.run("document.querySelector('.carillon-text a').focus()")
    page.press("Enter", modifiers=CTRL)
    page.wait_for("window.opensTab", True)
    for _ in range(2):
        page.click(".carillon-text a")
        assert not page.run("opensTab")
        page.sees(HIGHLIGHTED, "The rules")
        page.click(labelled("Go to the newest message"))


def test_link_to_a_hidden_or_deleted_message_says_so(alice, bob, visit):
    group = bob.create_group("Team")
    update(bob, group, history_visibility="HISTORY_VISIBILITY_FROM_JOIN")
    hidden = bob.say(group, "Before Alice")
    bob.call("AddMembers", conversation_id=group, member_ids=[alice.id])
    deleted = bob.say(group, "Oops")
    bob.call("DeleteMessage", conversation_id=group, seq=deleted)
    page = in_group(visit, alice, f"{group}&seq={hidden}")
    page.sees(".carillon-toast", "you may not see it")
    page.run(f"location.hash = 'conversation={group}&seq={deleted}'")
    page.sees(HIGHLIGHTED, "Message deleted")
    assert page.count(".carillon-toast") == 0


def test_also_send_copies_one_reply_with_its_file_and_mentions_once(alice, bob, visit, tmp_path):
    group = bob.create_group("Team", alice)
    root = bob.say(group, "Lunch?")
    thread = f"thread:{root},{group}"
    page = in_group(visit, alice, thread)
    page.resize(1300, 700)
    page.shows(ALSO_SEND, "Also send to “Team”")
    (tmp_path / "menu.png").write_bytes(png(200, 100))
    page.choose_file(f"{PANEL} input[type=file]", tmp_path / "menu.png")
    page.type(f"{PANEL} .carillon-input", "@Bob at noon")
    page.press("Tab", "Tab")
    page.command("Input.dispatchKeyEvent", type="keyDown", key=" ", text=" ", windowsVirtualKeyCode=32)
    page.command("Input.dispatchKeyEvent", type="keyUp", key=" ", windowsVirtualKeyCode=32)
    page.wait_for(f"document.querySelector('{ALSO_SEND} input').checked", True)
    page.check_accessibility()
    page.press("Tab", modifiers=SHIFT)
    page.press("Enter")
    page.shows(REPLIES, "@Bob at noon")
    page.write("Only here")
    page.press("Enter")
    page.shows(REPLIES, "@Bob at noon", "Only here")
    wait_until(lambda: len(contents(bob, group)) > 1, "the copy")
    page.shows(TEXTS, "Lunch?", "@Bob at noon")

    copy, reply = contents(bob, group)[0], contents(bob, thread)[1]
    assert copy["reply_to_seq"] == root
    assert [one.get("mentioned_user_ids") for one in (copy, reply)] == [[bob.id], None]
    assert all(one["attachments"][0]["image"]["media"]["url"].startswith("media:") for one in (copy, reply))


@pytest.mark.parametrize("rule", [{"send_permission": "GROUP_PERMISSION_ADMINS"}, {"slow_mode_s": 60}])
def test_also_send_is_absent_when_the_parent_would_reject_the_copy(alice, bob, visit, rule):
    group = bob.create_group("Team", alice)
    page = visit(f"{alice.url}#conversation=thread:{bob.say(group, 'Lunch?')},{group}")
    page.sees(ALSO_SEND)
    update(bob, group, reply_permission="GROUP_PERMISSION_EVERYONE", **rule)
    page.shows(ALSO_SEND)
    page.sees(f"{PANEL} .carillon-input")


def test_group_names_become_links_that_survive_drafts_and_edits(alice, bob, visit):
    name = f"design-{uuid.uuid4().hex[:8]}"
    design = public_group(bob, name)
    team, plans = bob.create_group("Team", alice), bob.create_group("Summer plans", alice)
    bob.create_group("fff", alice)
    wait_until(lambda: alice.call("SearchPublicGroups", query=name).get("groups"), "the public group")
    page = in_group(visit, alice, team)
    page.type(".carillon-input", "See #plan")
    page.shows(OPTIONS, "#Summer plans")
    page.check_accessibility()
    page.press("Enter")
    page.write(f"and #{name}, not #1 `#Team` https://example.com/?a=#Team #fff")
    page.load()
    page.wait_for("document.querySelector('.carillon-input')?.value.endsWith('#fff')", True)
    page.shows(".header .title bdi", "2 members")
    page.click(".carillon-input")
    page.press("End", "Enter")
    page.shows("[data-delivery=sent] a.carillon-mention", "#Summer plans", f"#{name}")

    update(bob, plans, name="Winter plans")
    page.press("ArrowUp")
    page.sees(".carillon-reply", "Edit message")
    page.write(" today")
    page.press("Enter")
    wait_until(lambda: contents(bob, team)[0]["text"].endswith("today"), "the edit")
    assert linked_groups(contents(bob, team)[0]) == [plans, design]
    page.check_accessibility()
    page.click("a.carillon-mention", name)
    page.shows(TITLE, name)


def test_group_link_is_plain_text_when_its_label_imitates_a_url(alice, bob, visit):
    group = bob.create_group("Team", alice)
    bob.say(group, "bank.example", styles=[{"start": 0, "length": 12, "group_id": group}])
    page = in_group(visit, alice, group)
    page.sees(TEXTS, "bank.example")
    assert page.count(f"{TEXTS} a") == 0


def test_preview_is_read_only_and_unstored_until_the_user_joins(alice, bob, visit, tmp_path):
    group = public_group(bob, "Garden", **PREVIEW)
    root = bob.say(group, "First tulip")
    bob.say(f"thread:{root},{group}", "A red tulip")
    bob.say_many((group, f"tulip {number}") for number in range(120))
    (tmp_path / "bed.png").write_bytes(png(200, 100))
    owner = in_group(visit, bob, group)
    owner.sees(".carillon-input")
    owner.choose_file(".carillon-composer input[type=file]", tmp_path / "bed.png")
    owner.send("Last tulip")
    owner.sees("[data-delivery=sent]", "Last tulip")

    page = visit(f"{alice.url}#conversation={group}")
    page.shows(TITLE, "Garden")
    page.sees(".carillon-join-bar", "1 member")
    page.wait_for("document.querySelector('.carillon-message img[src^=http]')?.naturalWidth", 200)
    page.check_accessibility()
    page.click_on(f"{with_text('.carillon-message', 'Last tulip')}?.querySelector('time')")
    page.click(f".carillon-message:hover {labelled('More actions')}")
    page.shows("[role=menuitem]", "Copy the text", "Copy link", "Report the message")
    page.press("Escape")
    top = "document.querySelector('[role=log]').scrollTop = 0"
    page.wait_for(f"({top}, Boolean({with_text(TEXTS, 'First tulip')}))", True)

    page.run(f"location.hash = 'conversation={group}&seq={root}'")
    page.load()
    page.sees(HIGHLIGHTED, "First tulip")
    page.click(".carillon-replies", "1 reply")
    page.shows(".carillon-thread-root .carillon-text", "First tulip")
    page.shows(REPLIES, "A red tulip")
    page.check_accessibility()
    assert page.count(".carillon-row, .carillon-input, .carillon-error") == 0
    stored = page.run(f"{STORED}('carillon/{alice.id}')")
    assert alice.id in stored and "tulip" not in stored

    page.click(labelled("Close the thread"))
    page.run(f"document.querySelector('{JOIN}').focus()")
    page.press("Enter")
    page.wait_for("document.activeElement.className", "carillon-input")
    page.shows(".carillon-row-title", "Garden")
    page.send("Hello")
    page.sees("[data-delivery=sent]", "Hello")
    bob.say(group, "Welcome")
    page.sees(TEXTS, "Welcome")


def test_group_without_a_preview_offers_only_to_join_also_after_leaving(alice, bob, visit):
    group, private = public_group(bob, "Garden"), bob.create_group("Secret")
    bob.say(group, "First tulip")
    page = visit(f"{alice.url}#conversation={private}")
    page.sees(".carillon-error")
    assert page.count(JOIN) == 0
    page.run(f"location.hash = 'conversation={group}'")
    page.sees(".carillon-group-card", "Join to read")
    page.check_accessibility()
    assert page.count(f".carillon-error, {TEXTS}") == 0
    page.click(JOIN)
    page.sees(".carillon-system", "Alice joined")
    alice.call("RemoveMembers", conversation_id=group, member_ids=[alice.id])
    page.sees(".carillon-group-card")
    page.shows(TITLE, "Garden")
    # The cluster makes a user wait who has just joined and left.
    page.click(JOIN)
    page.sees(".carillon-composer [role=alert]", "You cannot join this group now")


def test_admin_allows_the_preview_with_one_switch(alice, bob, visit):
    group = public_group(alice, "Garden", history_visibility="HISTORY_VISIBILITY_FROM_JOIN")
    alice.say(group, "First tulip")
    page = in_group(visit, alice, group)
    page.click(labelled("Details"))
    page.click("[role=tab]", "Settings")
    page.run("document.querySelector('.carillon-hint').scrollIntoView({ block: 'center' })")
    page.sees(".carillon-hint", "all earlier messages")
    page.check_accessibility()
    page.click(".carillon-setting", "Anyone can read before joining")
    page.shows(".carillon-hint")
    page.press("Escape")
    page.sees(".carillon-system", "Alice allowed reading before joining")
    assert bob.call("ListMessages", conversation_id=group, preview=True)["messages"]
