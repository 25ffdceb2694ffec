"""Follows docs/start/team.md."""

import json
import re
import subprocess
from collections.abc import Iterator

import pytest
import requests

from browser import WAIT_SECONDS_MAX
from examples import DOCS, FOCUSED, Example, check_looks, run_example, save_picture, tab_to
from page import ALT, CTRL, SHIFT, Page, labelled
from servers import wait_until

ENTRY = "nav .carillon-team-row"
CHANNELS = f"nav {labelled('Channels')} bdi"
PRIVATE_CHANNELS = f"{ENTRY}:has({labelled('Private channel')}) bdi"
DIRECTS = f"nav {labelled('Direct messages')} bdi"
READ_AND_OPEN = f"{ENTRY}[aria-current=true][data-unread=false] bdi"
TITLE = ".carillon-team-bar h2"
RESULTS = ".carillon-results .carillon-entry-title"
SEARCH = "[role=search] input"
MESSAGE = ".carillon-split > .carillon-conversation .carillon-message"
REPLY = ".carillon-thread [role=log] .carillon-message"
HIGHLIGHTED = "[data-highlighted=true]"
OPTION = ".carillon-team-switcher [role=option]"


@pytest.fixture
def app() -> Iterator[Example]:
    with run_example("team") as example:
        yield example


@pytest.fixture
def sign_in(app, visit):
    def as_person(name: str, width: int = 1360, fragment: str = "") -> Page:
        page = visit(app.url + fragment)
        page.resize(width, 760)
        page.sees(".sign-in button", name)
        page.check_accessibility()
        while name not in page.run("document.activeElement.closest('button')?.textContent ?? ''"):
            page.press("Tab")
        page.press("Enter")
        page.sees(".carillon-team")
        return page

    return as_person


def post(app: Example, method: str, headers: dict, **request: object) -> requests.Response:
    url = f"{app.node_url}/carillon.v1.Chat/{method}"
    return requests.post(url, json=request, headers=headers, timeout=WAIT_SECONDS_MAX)


def credentials(app: Example, user: str) -> dict:
    """Returns the headers with a token from the app's backend."""
    token = requests.post(f"{app.url}api/token", data=user, timeout=WAIT_SECONDS_MAX).text
    return {"carillon-user": user, "authorization": f"Bearer {token}"}


def search(page: Page, query: str) -> None:
    page.click(SEARCH)
    page.run("document.activeElement.select()")
    page.write(query)


def switch_to(page: Page, typed: str, name: str) -> None:
    page.press("k", modifiers=CTRL)
    page.wait_for(FOCUSED, "Name of a channel or a person")
    page.write(typed)
    page.sees(f"{OPTION}[data-active-item]", name)
    page.press("Enter")
    page.shows(TITLE, name)


def reply_in_thread_and_channel(ann: Page, bob: Page) -> None:
    ann.shows(CHANNELS, "engineering", "general", "hiring", "random")
    ann.shows(PRIVATE_CHANNELS, "hiring")
    ann.shows(f"{ENTRY}:has({labelled('Online')}) bdi", "Bob Okafor")
    ann.click(ENTRY, "Threads")
    ann.sees(".carillon-row", "Version 2.4")
    check_looks(ann)
    ann.click(ENTRY, "general")
    ann.click(".carillon-replies", "3 replies")
    ann.click(".carillon-thread label", "Also send to “general”")
    ann.type(".carillon-thread .carillon-input", "Then we are on. Details in #design")
    ann.press("Enter")
    bob.sees(MESSAGE, "Then we are on")
    bob.click(".carillon-replies", "4 replies")
    bob.sees(REPLY, "Then we are on")
    ann.sees(f"{REPLY}[data-delivery=sent]", "Then we are on")
    check_looks(ann)
    save_picture(ann, "team")
    # Neither the thread nor the new message has changed the list.
    ann.shows(CHANNELS, "engineering", "general", "hiring", "random")


def open_mention_and_link_to_it(ann: Page) -> None:
    ann.click(ENTRY, "Mentions")
    ann.sees(".carillon-row", "billing update")
    check_looks(ann)
    ann.click(".carillon-row", "billing update")
    ann.sees(HIGHLIGHTED, "billing update")
    ann.run("navigator.clipboard.writeText = async text => void (window.copied = text); 0")
    ann.act("billing update", "Copy link")
    ann.click(ENTRY, "Mentions")
    ann.sees(".carillon-empty", "no unread mentions")
    ann.click(ENTRY, "general")
    ann.shows(TITLE, "general")
    ann.send(ann.run("copied"))
    ann.click(f"{MESSAGE}[data-delivery=sent] a", "acme.engineering")
    ann.sees(HIGHLIGHTED, "billing update")


def browse_preview_and_join(ann: Page) -> None:
    ann.click(ENTRY, "Browse channels")
    ann.shows(RESULTS, "design", "engineering", "general", "random", "support")
    ann.shows(".carillon-entry-buttons", "Join", "Joined", "Joined", "Joined", "Join")
    check_looks(ann)
    ann.click(RESULTS, "design")
    ann.sees(MESSAGE, "The dark theme")
    ann.shows(TITLE, "design")
    check_looks(ann)
    ann.run("history.back()")
    ann.click(RESULTS, "support")
    ann.sees(".carillon-group-card")
    assert ann.count(MESSAGE) == 0
    ann.click(".carillon-join-bar button", "Join")
    ann.sees(MESSAGE, "The queue is empty")
    ann.shows(CHANNELS, "engineering", "general", "hiring", "random", "support")
    ann.click(ENTRY, "general")
    ann.click(f"{MESSAGE} a", "#design")
    ann.shows(TITLE, "design")


def search_and_jump(app: Example, ann: Page) -> None:
    search(ann, "de")
    ann.shows(RESULTS, "Dev Patel", "design")
    headers = credentials(app, "acme.ann")
    wait_until(lambda: post(app, "Search", headers, query="migration").json().get("hits"), "the index")
    search(ann, "migration from:bob")
    ann.sees(".carillon-entry:has(:checked)", "Bob Okafor")
    ann.sees(".carillon-entry mark", "migration")
    check_looks(ann)
    ann.click(".carillon-entry mark", "migration")
    ann.sees(f".carillon-thread {HIGHLIGHTED}", "The database migration")


def test_colleagues_use_threads_mentions_links_previews_and_search(app, sign_in):
    ann, bob = sign_in("Ann Lee"), sign_in("Bob Okafor")
    reply_in_thread_and_channel(ann, bob)
    open_mention_and_link_to_it(ann)
    browse_preview_and_join(ann)
    search_and_jump(app, ann)

    # A link outlives the sign-in.
    mia = sign_in("Mia Novak", fragment=ann.run("location.hash"))
    mia.sees(REPLY, "The database migration")


def test_keyboard_switches_goes_to_unread_and_creates_channel(sign_in):
    ann = sign_in("Ann Lee")
    ann.wait_for(FOCUSED, "Message")
    ann.shows(DIRECTS, "Bob Okafor", "Carla Ruiz", "Mia Novak")
    ann.shows(READ_AND_OPEN, "general")
    for key, title in [("ArrowUp", "engineering"), ("ArrowDown", "random"), ("ArrowDown", "Bob Okafor")]:
        ann.press(key, modifiers=ALT | SHIFT)
        ann.shows(READ_AND_OPEN, title)

    ann.press("k", modifiers=CTRL)
    ann.sees(f"{OPTION}[data-active-item]", "Mia Novak")
    check_looks(ann)
    ann.press("Escape")
    ann.wait_for(FOCUSED, "Message")

    # The composer gets the focus, also if another field had it.
    tab_to(ann, "Search")
    switch_to(ann, "dev", "Dev Patel")
    ann.wait_for(FOCUSED, "Message")
    ann.write("Hello")
    ann.press("Enter")
    ann.shows(DIRECTS, "Bob Okafor", "Carla Ruiz", "Dev Patel", "Mia Novak")
    ann.write("Half a thought")
    switch_to(ann, "#supp", "support")
    ann.shows(f"{ENTRY}:has({labelled('Draft:')}) bdi", "Dev Patel")
    ann.wait_for(FOCUSED, "Join")

    tab_to(ann, "Create a channel")
    ann.press("Enter")
    ann.wait_for("document.activeElement.name", "name")
    ann.write("Design")
    ann.press("Enter")
    ann.wait_for("document.activeElement.validationMessage", "A channel with this name exists.")
    ann.run("document.activeElement.select()")
    ann.write("launch")
    check_looks(ann)
    ann.press("Enter")
    ann.shows(TITLE, "launch")
    ann.wait_for(FOCUSED, "Message")

    tab_to(ann, "launch")
    ann.press("Home", "ArrowDown", "ArrowDown", "Enter")
    ann.shows(RESULTS, "Ann Lee", "Bob Okafor", "Carla Ruiz", "Dev Patel", "Mia Novak")
    ann.wait_for(FOCUSED, "Name or user id")
    check_looks(ann)
    ann.write("carla")
    ann.shows(RESULTS, "Carla Ruiz")
    ann.press("Tab", "Enter")
    ann.sees(MESSAGE, "Thanks for the quick review")

    tab_to(ann, "Search")
    ann.write("random")
    ann.shows(RESULTS, "random")
    ann.press("Enter", "Tab", "Enter")
    ann.shows(TITLE, "random")


def test_quick_keys_and_invalid_links_harm_no_channel(sign_in):
    ann = sign_in("Ann Lee")
    ann.wait_for(FOCUSED, "Message")
    ann.command("Network.enable")
    slow = {"offline": False, "latency": 400, "downloadThroughput": -1, "uploadThroughput": -1}
    ann.command("Network.emulateNetworkConditions", **slow)
    # Ann types directly after Ctrl+K, and directly after Enter.
    for number, name in enumerate(["hiring", "random", "general"] * 2):
        ann.press("k", modifiers=CTRL)
        ann.write(name)
        ann.sees(f"{OPTION}[data-active-item]", name)
        ann.press("Enter")
        ann.write(f"Note {number} for {name}")
        ann.press("Enter")
        ann.shows(TITLE, name)
        ann.sees(f"{MESSAGE}[data-delivery=sent]", f"Note {number} for {name}")
    # Only the cluster knows this channel, and Enter comes before its answer.
    ann.press("k", modifiers=CTRL)
    ann.write("support")
    ann.press("Enter")
    ann.shows(TITLE, "support")

    for fragment in [
        "conversation=@&seq=1",
        "conversation=a%20b",
        "conversation=thread:2,@",
        "join=a%20b&code=c",
    ]:
        ann.run(f"location.hash = '{fragment}'")
        ann.sees(".carillon-team-pane .carillon-empty", "Choose a channel" if "join" in fragment else "")


def test_sidebar_and_channel_take_turns_on_phone(app, sign_in):
    ann = sign_in("Ann Lee", width=390)
    ann.sees(CHANNELS, "random")
    ann.check_accessibility()
    for go_back in [lambda: ann.run("history.back()"), lambda: ann.click(labelled("Back to the channels"))]:
        ann.click(CHANNELS, "random")
        ann.sees(MESSAGE, "Ramen")
        assert not ann.run("document.querySelector('nav').checkVisibility({ visibilityProperty: true })")
        go_back()
        ann.sees(CHANNELS, "random")

    # A row follows its channel's rule.
    bob = credentials(app, "acme.bob")
    update = {"join_rule": "JOIN_RULE_INVITE"}
    assert post(app, "UpdateConversation", bob, conversation_id="acme.engineering", update=update).ok
    ann.shows(PRIVATE_CHANNELS, "engineering", "hiring")


def check_node_verifies_tokens(app: Example) -> None:
    ann = credentials(app, "acme.ann")
    assert post(app, "ListConversations", ann).ok
    forged = {**ann, "authorization": ann["authorization"].rpartition(".")[0] + "." + "A" * 43}
    assert post(app, "ListConversations", forged).status_code == requests.codes.unauthorized


def test_tenants_are_apart_and_commands_limit_measure_and_remove_one(app, sign_in, tmp_path):
    check_node_verifies_tokens(app)
    ann, eve = sign_in("Ann Lee"), sign_in("Eve Martin")
    eve.sees(MESSAGE, "Initech")
    eve.click(ENTRY, "People")
    eve.shows(RESULTS, "Eve Martin", "Finn Berg")
    eve.click(ENTRY, "Browse channels")
    eve.shows(RESULTS, "general")
    headers = credentials(app, "acme.ann")
    wait_until(lambda: post(app, "Search", headers, query="Northwind").json().get("hits"), "the index")
    search(eve, "Northwind")
    eve.sees(".carillon-note", "Nothing found")
    eve.run("location.hash = 'conversation=acme.design'")
    eve.sees(".carillon-timeline [role=alert]")
    assert eve.count(MESSAGE) == 0

    def run(command: str) -> dict:
        return json.loads(subprocess.check_output(["bash", "-c", app.cli_setup + command]))["tenant"]

    guide = (DOCS / "start/team.md").read_text()
    budget, usage, suspend, export, erase = re.findall(r"\$ (carillon .*)", guide)
    assert run(budget)["effective_budgets"]["sends_per_s"] == 50
    wait_until(lambda: run(usage)["usage"].get("streams") == 1, "Eve's connection in the usage")
    run(suspend)
    eve.sees("header [role=alert]", "You are signed out")
    eve.load()
    eve.sees("header [role=alert]", "Your account is suspended")
    check_looks(eve)
    subprocess.run(["bash", "-c", app.cli_setup + export], cwd=tmp_path, check=True)
    exported = (tmp_path / "globex.jsonl").read_text()
    assert "Initech" in exported and "acme" not in exported
    run(erase)
    wait_until(lambda: run(usage)["erasure"]["state"] == "ERASURE_STATE_HIDDEN", "the erasure")
    eve.click(".account")
    eve.click(".sign-in button", "Eve Martin")
    eve.sees("header [role=alert]")
    assert eve.count(MESSAGE) == 0
    ann.send("Still here")
    ann.sees(f"{MESSAGE}[data-delivery=sent]", "Still here")
