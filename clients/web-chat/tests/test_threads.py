"""The panel of a thread, its button below the root, and its row."""

from page import labelled
from test_screens import in_group

PANEL = ".carillon-thread"
REPLIES = f"{PANEL} [role=log] [data-delivery=sent] .carillon-text"
LISTS = ".carillon-list .carillon-tabs button"
FOLLOW = ".carillon-thread-bar .carillon-link-button"


def test_reply_opens_a_panel_and_a_row_in_the_list_of_threads(alice, bob, visit):
    group = bob.create_group("Team", alice)
    thread = f"thread:{bob.say(group, 'Lunch?')},{group}"
    page = in_group(visit, alice, group)
    page.resize(1300, 700)
    page.act("Lunch?", "Reply in thread")
    page.shows(".carillon-thread-root .carillon-text", "Lunch?")
    page.wait_for(f"document.activeElement.matches('{PANEL} .carillon-input')", True)
    page.write("At noon")
    page.press("Enter")
    page.shows(REPLIES, "At noon")
    page.shows(FOLLOW, "Unfollow")
    page.sees(LISTS, "Threads")
    page.shows(".carillon-row-title", "Team")
    page.check_accessibility()

    page.load()
    page.shows(REPLIES, "At noon")
    page.click(f"{PANEL} .carillon-input")
    page.press("Escape")
    page.shows(PANEL)
    bob.say(thread, "Fine")
    page.sees(".carillon-replies", "2 replies")
    page.shows(".carillon-replies .carillon-badge", "1")
    page.shows(f"{LISTS} .carillon-badge", "1")
    page.shows(labelled("1 unread in threads"), "1")
    page.check_accessibility()
    page.click(LISTS, "Threads")
    page.shows(".carillon-row-title", "Team: Lunch?")
    page.click(".carillon-row", "Fine")
    page.shows(REPLIES, "At noon", "Fine")
    page.shows(".carillon-badge")
    page.click(FOLLOW, "Unfollow")
    page.shows(".carillon-row-title")
    page.click(LISTS, "Conversations")
    page.shows(".carillon-row-title", "Team")
    page.shows(labelled("1 unread in threads"))


def test_reader_of_a_channel_watches_and_comments_on_a_phone(alice, bob, visit):
    update = {"reply_permission": "GROUP_PERMISSION_EVERYONE"}
    request = {"request_id": "news", "name": "News", "member_ids": [alice.id], "update": update}
    created = bob.call("CreateConversation", kind="CONVERSATION_KIND_CHANNEL", **request)
    channel = created["conversation"]["conversation_id"]
    thread = f"thread:{bob.say(channel, 'We have moved')},{channel}"
    page = in_group(visit, alice, channel)
    page.resize(360, 640)
    page.click(".carillon-replies", "Comment")
    page.wait_for(f"document.querySelector('{PANEL}')?.offsetWidth", 360)
    bob.say(thread, "Second floor")
    page.shows(REPLIES, "Second floor")
    page.shows(FOLLOW, "Follow")
    assert page.count(LISTS) == 0
    page.send("Congratulations")
    page.shows(REPLIES, "Second floor", "Congratulations")
    page.check_accessibility()
    page.click(labelled("Close the thread"))
    page.sees(".carillon-replies", "2 comments")
    page.wait_for("document.activeElement.className", "carillon-replies")


def test_guest_has_a_row_and_can_follow(alice, bob, visit):
    request = {"request_id": "news", "name": "News", "member_ids": [alice.id]}
    created = bob.call("CreateConversation", kind="CONVERSATION_KIND_CHANNEL", **request)
    channel = created["conversation"]["conversation_id"]
    thread = f"thread:{bob.say(channel, 'We have moved')},{channel}"
    content = {"text": "Have you seen this?", "mentioned_user_ids": [alice.id]}
    bob.call("SendMessage", conversation_id=thread, client_message_id="mention", content=content)
    page = in_group(visit, alice, channel)
    page.resize(1300, 700)
    page.click(LISTS, "Threads")
    page.click(".carillon-row", "Have you seen this?")
    page.shows(FOLLOW, "Follow", "Unfollow")
    page.click(FOLLOW, "Follow")
    page.shows(FOLLOW, "Unfollow")
    bob.say(thread, "Second floor")
    page.sees(".carillon-row-preview", "Second floor")
