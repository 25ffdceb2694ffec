"""People see names, and what they see is true."""

from page import labelled
from servers import User, wait_until
from test_conversation import SENT
from test_screens import in_group


def test_emoticon_is_sent_as_typed(alice, bob, visit):
    page = in_group(visit, alice, alice.create_group("Chess", bob))
    page.type(".carillon-input", "@")
    page.sees(".carillon-suggestions bdi", "Bob")
    page.write(" :@")
    page.press("Enter")
    page.shows(SENT, "@ :@")


def test_group_without_a_name_has_those_of_its_members(site, alice, bob, visit):
    group = alice.create_group("", bob)
    page = in_group(visit, alice, group)
    page.shows(".carillon-row-title", "Bob")
    alice.call("AddMembers", conversation_id=group, member_ids=[User(site, "Cleo").id])
    page.shows(".carillon-row-title, .header h1", "Bob and Cleo", "Bob and Cleo")
    page.click(labelled("Details"))
    page.sees(".carillon-identity", "Bob and Cleo")


def test_announcement_shows_above_the_messages(alice, bob, visit):
    group = bob.create_group("Team", alice)
    page = in_group(visit, alice, group)
    bob.call("UpdateConversation", conversation_id=group, update={"announcement": "We move on Friday"})
    page.click(".carillon-announcement-bar", "We move on Friday")
    page.sees(".carillon-announcement-bar[aria-expanded=true]")
    page.check_accessibility()
    bob.call("UpdateConversation", conversation_id=group, update={"announcement": ""})
    page.shows(".carillon-announcement-bar")


def test_composer_offers_all_only_to_those_who_may_mention_all(alice, bob, visit):
    group = alice.create_group("Team", bob)
    update = {"mention_all_permission": "GROUP_PERMISSION_ADMINS"}
    alice.call("UpdateConversation", conversation_id=group, update=update)
    member, owner = in_group(visit, bob, group), in_group(visit, alice, group)
    owner.type(".carillon-input", "@a")
    owner.shows(".carillon-suggestions bdi", "@all")
    owner.check_accessibility()
    owner.press("Enter", "Enter")
    member.shows("[data-mentioned=true] .carillon-mention", "@all")
    member.type(".carillon-input", "@a")
    member.shows(".carillon-suggestions bdi", "Alice")


def test_times_change_when_a_day_passes(alice, bob, visit):
    bob.say(f"@{alice.id}", "Good night")
    page = visit(f"{alice.url}&with={bob.id}")
    page.shows(".carillon-day", "Today")
    page.run("Date.now = (now => () => now() + 86_400_000)(Date.now); 0")
    page.run("document.dispatchEvent(new Event('visibilitychange'))")
    page.shows(".carillon-row time", "Yesterday")
    page.sees(".carillon-day", "Yesterday")


def test_card_shows_the_host_to_which_it_leads(alice, bob, visit):
    link = {"url": "https://bank.example@evil.example/", "title": "https://bank.example/login"}
    file = {"media": {"url": "https://files.example/a", "name": "Invoice.pdf", "mime_type": "text/plain"}}
    attachments = [{"fallback": "Link", "link": link}, {"fallback": "File", "file": file}]
    bob.say(f"@{alice.id}", "", attachments=attachments)
    visit(f"{alice.url}&with={bob.id}").shows(".carillon-card bdi", "evil.example", "files.example")


def test_search_takes_names_after_from_and_in(site, alice, bob, visit):
    cleo = User(site, "Cleo Park")
    engineering, sales = (alice.create_group(name, bob, cleo) for name in ("Engineering", "Sales"))
    cleo.say(engineering, "plan one")
    cleo.say(sales, "plan two")
    for group in (engineering, sales):
        bob.say(group, "**plan** of Bob", styles=[{"start": 2, "length": 4, "emphasis": "EMPHASIS_BOLD"}])
    wait_until(lambda: len(alice.call("Search", query="plan").get("hits", [])) == 4, "the index")
    page = in_group(visit, alice, sales)
    hits = ".carillon-results .carillon-entry-detail"
    page.type("[type=search]", "plan in:engineering")
    page.shows(hits, "Bob: plan of Bob", "Cleo Park: plan one")
    page.write(" from:Cleo")
    page.shows(hits, "Cleo Park: plan one")
    page.check_accessibility()
    page.write("x OR from:")
    page.click(".carillon-results label", "Bob")
    page.sees(f"{hits} strong mark", "plan")
