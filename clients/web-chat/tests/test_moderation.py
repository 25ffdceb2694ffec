"""Reports, slow mode and moderators in the web chat."""

import requests

from browser import WAIT_SECONDS_MAX, element
from page import labelled
from servers import Site

INPUT = element(".carillon-input")


def moderate(site: Site, method: str, **request: object) -> dict:
    url = f"http://{site.nodes[0].web}/carillon.v1.Moderation/{method}"
    answer = requests.post(url, json=request, timeout=WAIT_SECONDS_MAX)
    assert answer.ok, answer.text
    return answer.json()


def test_report_has_text_of_message_that_is_deleted_meanwhile(site, alice, bob, visit):
    seq = bob.say(f"@{alice.id}", "an insult")
    page = visit(f"{alice.url}&with={bob.id}")
    page.act("an insult", "Report the message")
    page.click(".carillon-report label", "Harassment")
    page.check_accessibility()
    bob.call("DeleteMessage", conversation_id=f"@{alice.id}", seq=seq)
    page.shows(".carillon-deleted", "Message deleted")
    page.click("button", "Send the report")
    page.sees(".carillon-report", "The moderators have your report")
    (report,) = [one for one in moderate(site, "ListReports")["reports"] if one.get("user_id") == bob.id]
    assert report["reason"] == "REPORT_REASON_HARASSMENT"
    assert report["statements"][0]["unverified_texts"] == [{"seq": seq, "text": "an insult"}]


def test_slow_mode_shows_countdown_and_keeps_text(site, alice, bob, visit):
    group = bob.create_group("Team", alice)
    bob.call("UpdateConversation", conversation_id=group, update={"slow_mode_s": 3_600})
    seq = alice.say(group, "one")
    page = visit(f"{alice.url}#none")
    page.click(".carillon-row", "Team")
    page.shows(".carillon-text", "one")
    page.send("**two**")
    page.sees(".carillon-obstacle", "you can send again in 59:")
    page.wait_for(f"{INPUT}.value", "**two**")
    page.shows(".carillon-text", "one")
    page.wait_for(f"{element(labelled('Send'))}.disabled", True)

    moderate(site, "DeleteMessages", conversation_id=group, seqs=[seq])
    page.shows(".carillon-deleted", "Deleted by a moderator")
    bob.call("UpdateConversation", conversation_id=group, update={"slow_mode_s": 0})
    page.wait_for(f"{element(labelled('Send'))}.disabled", False)
    page.click(labelled("Send"))
    page.shows("[data-delivery=sent] .carillon-text strong", "two")
