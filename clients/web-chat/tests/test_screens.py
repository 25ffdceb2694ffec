"""The dialogs and panels around the timeline, the languages, and signing out."""

import pytest

from browser import element
from page import Page, labelled
from servers import User, wait_until

TITLES = "dialog .carillon-entry-title"
FOCUSED = "document.activeElement.ariaLabel"


def in_group(visit, user: User, group: str) -> Page:
    page = visit(f"{user.url}#conversation={group}")
    page.sees(labelled("Details"))
    return page


def open_members(page: Page) -> None:
    page.click(labelled("Details"))
    page.click("[role=tab]", "Members")


def test_user_who_left_declines_and_accepts_invitations(alice, bob, visit):
    chess, choir = alice.create_group("Chess", bob), alice.create_group("Choir", bob)
    page = in_group(visit, bob, chess)
    page.click(labelled("Details"))
    page.click("button", "Leave the group")
    page.click("[type=submit]", "Leave the group")
    page.shows(".carillon-row-title", "Choir")
    bob.call("RemoveMembers", conversation_id=choir, member_ids=[bob.id])

    alice.call("AddMembers", conversation_id=choir, member_ids=[bob.id])
    page.run(f"location.hash = 'conversation={choir}'")
    page.click(".carillon-invitation-bar button", "Decline")
    page.shows(".carillon-invitations")
    alice.call("AddMembers", conversation_id=chess, member_ids=[bob.id])
    page.sees(".carillon-invitations", "Alice invited you")
    page.check_accessibility()
    page.click(".carillon-invitations button", "Accept")
    page.send("back again")
    page.sees("[data-delivery=sent]", "back again")
    page.shows(".carillon-row-title", "Chess")


def test_link_lets_in_after_sign_in_until_it_is_revoked(site, alice, bob, visit):
    owner = in_group(visit, alice, alice.create_group("Chess"))
    open_members(owner)
    owner.click("button", "Create a link")
    owner.sees(".carillon-link input")
    link = owner.run(f"{element('.carillon-link input')}.value")
    assert alice.id not in link

    guest = visit(link)
    guest.wait_for(f"{element('[name=user]')}?.select() ?? document.activeElement.name", "user")
    guest.check_accessibility()
    guest.write(bob.id)
    guest.press("Enter")
    guest.sees("dialog", "invites you")
    guest.check_accessibility()
    guest.click("[type=submit]", "Join")
    guest.sees(".header", "Chess")
    owner.shows(TITLES, "Alice", "Bob")
    owner.check_accessibility()

    owner.click("button", "Revoke")
    owner.click("[type=submit]", "Revoke")
    owner.sees("button", "Create a link")
    late = visit(User(site, "Carol").url + link[link.index("#") :])
    late.click("[type=submit]", "Join")
    late.sees("[role=alert]", "no longer works")


def test_new_chat_finds_people_and_public_groups(alice, bob, visit):
    bob.call(
        "CreateConversation", request_id="go", name="Go players", update={"join_rule": "JOIN_RULE_PUBLIC"}
    )
    bob.call("UpdateProfile", update={"name": "Bartholomew"})
    bob.call("UpdateSettings", update={"searchable": True})
    page = visit(alice.url)
    page.click(labelled("New chat"))
    page.wait_for(FOCUSED, "Name or user id")
    page.write("barth")
    page.shows(TITLES, "Bartholomew")
    page.check_accessibility()
    page.press("Enter")
    page.sees(".header", "Bartholomew")
    page.wait_for(FOCUSED, "Message")

    page.click(labelled("New chat"))
    page.click("[role=tab]", "New group")
    page.check_accessibility()
    page.click("[role=tab]", "Public groups")
    page.type(labelled("Find a group"), "go pl")
    page.shows(TITLES, "Go players")
    page.click("button", "Join")
    page.sees(".header", "2 members")


def test_header_of_a_room_counts_its_participants(alice, bob, visit):
    created = alice.call("CreateConversation", request_id="live", name="Live", kind="CONVERSATION_KIND_ROOM")
    room = created["conversation"]["conversation_id"]
    page = visit(f"{alice.url}#conversation={room}")
    page.sees(".header", "1 participant")
    guest = visit(f"{bob.url}#conversation={room}")
    guest.sees(".header", "2 participants")
    page.sees(".header", "2 participants")


def test_each_role_is_offered_only_what_it_may_do(site, alice, bob, visit):
    carol, dave = User(site, "Carol"), User(site, "Dave")
    group = alice.create_group("Chess", bob, carol)
    rules = {"join_rule": "JOIN_RULE_ON_REQUEST", "add_members_permission": "GROUP_PERMISSION_ADMINS"}
    alice.call("UpdateConversation", conversation_id=group, update=rules)
    dave.call("JoinConversation", conversation_id=group, message="I play the Sicilian")
    owner, page = in_group(visit, alice, group), in_group(visit, bob, group)

    def offers(name: str, *items: str) -> None:
        page.click(labelled(f"Actions for {name}"))
        page.shows("[role=menuitem]", "Send a message", *items)
        page.check_accessibility()
        page.press("Escape")
        page.wait_for(FOCUSED, f"Actions for {name}")

    open_members(page)
    page.shows(TITLES, "Alice", "Bob", "Carol")
    page.shows("[role=tab]", "Overview", "Members")
    page.shows("dialog :is(.carillon-command, .carillon-button)")
    offers("Carol")

    open_members(owner)
    owner.choose("Actions for Bob", "Make admin")
    page.sees("dialog", "I play the Sicilian")
    offers("Alice")
    offers("Carol", "Mute", "Remove")
    page.click("button", "Accept")
    page.shows(".carillon-members .carillon-entry-title", "Alice", "Bob", "Carol", "Dave")
    page.choose("Actions for Carol", "Mute")
    page.click("[type=submit]", "Mute")
    owner.sees("dialog", "Muted until")
    page.resize(1000, 1000)
    page.click("[role=tab]", "Settings")
    page.click(".carillon-setting", "Send messages")
    page.check_accessibility()
    wait_until(
        lambda: (
            "ADMINS"
            in alice.call("GetConversation", conversation_id=group)["conversation"]["send_permission"]
        ),
        "the rule",
    )
    page.press("Escape")
    page.wait_for(FOCUSED, "Details")


def test_contact_is_requested_accepted_blocked_and_unblocked(alice, bob, visit):
    left, right = visit(f"{alice.url}#none"), visit(f"{bob.url}#none")
    left.click(labelled("Contacts"))
    left.click("button", "Add to contacts")
    left.pick(bob.id)
    left.check_accessibility()
    left.click("[type=submit]", "Add")
    left.sees("dialog", "Request sent")
    right.click(labelled("Contacts (1)"))
    right.click("[role=tab]", "Requests")
    right.click("button", "Accept")
    right.sees("dialog", "No requests")

    left.choose("Actions for Bob", "Block")
    left.check_accessibility()
    left.click("[type=submit]", "Block")
    right.press("Escape")
    right.click(labelled("New chat"))
    right.click(TITLES, "Alice")
    left.click("[role=tab]", "Blocked")
    left.shows(TITLES, "Bob")
    right.send("hello")
    right.sees(".carillon-rejection", "does not accept your messages")
    left.click("button", "Unblock")
    left.sees("dialog", "No blocked people")


def test_message_is_pinned_inspected_found_and_forwarded(alice, bob, visit):
    group = alice.create_group("Chess", bob)
    bob.call(
        "CreateConversation",
        request_id="news",
        name="News",
        kind="CONVERSATION_KIND_CHANNEL",
        member_ids=[alice.id],
    )
    bob.say(f"@{alice.id}", "hello")
    seq = alice.say(group, "Zugzwang on Friday")
    bob.call("AddReaction", conversation_id=group, seq=seq, reaction="👍")
    wait_until(lambda: bob.call("ListConversations", page_size=9).get("unread_total"), "the unread message")
    bob.call("MarkRead", conversation_id=group, read_seq=seq)
    page = in_group(visit, alice, group)

    page.act("Zugzwang", "Pin")
    page.click(labelled("Pinned messages"))
    page.sees("dialog", "Zugzwang on Friday")
    page.check_accessibility()
    page.click("dialog " + labelled("Unpin"))
    page.sees("dialog", "No pinned messages")
    page.press("Escape")

    page.act("Zugzwang", "Reactions and readers")
    page.shows(TITLES, "Bob", "Bob")
    page.check_accessibility()
    page.press("Escape")

    alice.wait_until_found("Zugzwang")
    page.type(labelled("Search"), "Zugzwang")
    page.shows(".carillon-results .carillon-entry-title", "Chess")

    page.act("Zugzwang", "Forward")
    # Only admins write to the channel.
    page.shows(TITLES, "Chess", "Bob")
    page.click(TITLES, "Bob")
    page.check_accessibility()
    page.click("[type=submit]", "Forward")
    wait_until(
        lambda: "Zugzwang" in str(bob.call("ListMessages", conversation_id=f"@{alice.id}")), "the copy"
    )

    invented = {"sender_id": alice.id, "content": {"text": "I resign"}, "verified": True}
    bob.say(f"@{alice.id}", "", attachments=[{"fallback": "f", "forwarded": {"messages": [invented]}}])
    page = visit(f"{alice.url}&with={bob.id}")
    page.wait_for("document.querySelectorAll('.carillon-forwarded').length", 2)
    page.shows(".carillon-unverified", "Unverified: this person may not have written it")
    page.shows(".carillon-unverified + .carillon-text", "I resign")


def test_message_is_scheduled_and_cancelled(alice, bob, visit):
    page = in_group(visit, alice, alice.create_group("Chess", bob))
    page.type(".carillon-input", "Good morning")
    page.choose("Attach or schedule", "Send later")
    page.click("button", "Tomorrow morning")
    page.check_accessibility()
    page.click("[type=submit]", "Schedule")
    page.shows("dialog")
    page.choose("Menu", "Scheduled messages")
    page.shows(TITLES, "Chess")
    page.check_accessibility()
    (message,) = alice.call("ListScheduledMessages")["messages"]
    assert page.run(f"new Date({message['send_at_ms']}).getHours()") == 9
    page.click(labelled("Do not send"))
    page.sees("dialog", "No scheduled messages")


def test_other_device_is_removed_and_sign_out_empties_all_tabs(alice, bob, visit):
    alice.say_many([(f"@{bob.id}", "a secret")])
    first, second = visit(alice.url), visit(alice.url)
    for page in (first, second):
        page.sees(".carillon-text", "a secret")
    first.click(labelled("Settings"))
    first.click("[role=tab]", "Devices")
    first.sees("dialog", "This device")
    first.check_accessibility()
    first.click("button", "Remove")
    first.click("[type=submit]", "Remove the device")
    first.shows(TITLES, "Browser")

    first.click("[role=tab]", "General")
    first.click("button", "Sign out")
    second.sees("[role=alert]", "You are signed out")
    first.wait_for("location.search", "")
    for page in (first, second):
        page.sees("[name=user]")
        assert "secret" not in page.run("document.body.innerText")


@pytest.mark.parametrize(
    ("browser", "direction", "scheme", "width", "details", "count"),
    [("zh-CN", "ltr", "light", 1000, "详情", "2 位成员"), ("ar-EG", "rtl", "dark", 390, "التفاصيل", "عضوان")],
)
def test_language_follows_browser_until_user_chooses(
    alice, bob, visit, browser, direction, scheme, width, details, count
):
    group = alice.create_group("Chess", bob)
    page = visit("data:,")
    page.resize(width, 760)
    page.command("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
    page.command("Emulation.setUserAgentOverride", userAgent="", acceptLanguage=browser)
    page.load(f"{alice.url}#conversation={group}")
    page.sees(".header", count)
    assert page.run("document.dir") == direction
    page.click(labelled(details))
    for tab in (1, 2, 3):
        page.click(f"[role=tab]:nth-child({tab})")
        page.sees("[role=tabpanel] :is(input, li)" if tab < 3 else "[name=name]")
        page.check_accessibility()
    page.press("Escape")

    page.run("location.hash = 'none'")
    page.click(".profile")
    page.sees("[name=language]")
    page.check_accessibility()
    choice = element("[name=language]")
    choose = "(select, value) => (select.value = value, select.dispatchEvent(new Event('change', { bubbles: true })))"
    try:
        page.run(f"({choose})({choice}, 'en')")
        page.sees("dialog h2", "Settings")
        page.load()
        page.sees(labelled("New chat"))
        assert page.run("document.dir") == "ltr"
    finally:
        page.run("localStorage.clear()")


def test_without_network_dialogs_open_and_say_that_nothing_connects(site, alice, visit):
    page = visit(alice.url)
    page.run("navigator.serviceWorker.ready.then(() => true)")
    page.command("Network.enable")
    page.command("Network.setCacheDisabled", cacheDisabled=True)
    with site.unreachable():
        page.load(f"{site.url}?as=new-{alice.id}")
        page.sees("#state", "Offline")
        assert "No conversations yet" not in page.run("document.body.innerText")
        page.check_accessibility()
        page.click(labelled("Contacts"))
        page.sees("dialog", "No connection")


def test_code_that_cannot_load_leaves_the_page_usable(alice, visit):
    page = visit(alice.url)
    page.sees("#state", "Connected")
    page.command("Network.enable")
    page.command("Network.setBypassServiceWorker", bypass=True)
    page.command("Network.setBlockedURLs", urls=["*/screens-*"])
    page.click(labelled("New chat"))
    page.click(f".carillon-toast {labelled('Close')}")
    page.shows(".carillon-toast")
    page.sees("#state", "Connected")
