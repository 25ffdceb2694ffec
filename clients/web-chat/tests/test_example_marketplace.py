"""Follows docs/start/marketplace.md."""

import json
import urllib.error
import urllib.request

import pytest

from examples import check_looks, run_example, save_picture
from page import labelled, with_text


def call_as_bob(node_url: str, method: str, body: dict) -> dict:
    headers = {"carillon-user": "bob", "content-type": "application/json"}
    url = f"{node_url}/carillon.v1.Chat/{method}"
    with urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), headers)) as response:
        return json.load(response)


def test_buyer_and_seller_chat_about_an_order_that_only_the_shop_changes(visit):
    with run_example("marketplace") as app:
        sam, bob = visit(f"{app.url}?as=sam"), visit(app.url)
        bob.click("button", "Buy")
        bob.sees(".drawer .status", "paid")
        bob.send("Can you send it this week?")

        sam.sees(".order .status", "paid")
        sam.click(".order button", "Chat (1)")
        sam.act("this week?", "Reply")
        sam.send("Yes, I am packing it now.")
        bob.sees(".carillon-message", "packing it")
        sam.click(".drawer button", "Ship")
        bob.sees(".drawer .status", "shipped")
        bob.sees(".carillon-timeline", "The order is now shipped")
        bob.sees(".carillon-message", "on its way")
        bob.wait_for("document.querySelector('.order button').textContent", "Chat")
        save_picture(bob, "marketplace")
        check_looks(bob)

        # A reply in a thread counts for its order.
        bob.act("packing it", "Reply in thread")
        bob.type(".carillon-thread .carillon-input", "Cancel my order")
        bob.press("Enter")
        sam.shows(".carillon-replies .carillon-badge", "1")
        sam.shows(".order button", "Chat (1)")
        bob.click(labelled("Close the thread"))

        # A menu and its dialog take clicks inside of the drawer.
        sam.act("this week?", "Forward")
        sam.sees(".carillon-dialog", "Forward")

        # In an open app, each member of this group would see both buttons.
        bob.click(".drawer button", "Details")
        bob.sees("button", "Pinned messages")
        bob.sees("[role=tab]", "Members")
        assert not bob.run(f"Boolean({with_text('button', 'Leave the group')})")
        bob.click("[role=tab]", "Members")
        bob.sees(".carillon-entry", "Sam")
        assert not bob.run(f"Boolean({with_text('button', 'Add members')})")

        orders = {"filter": "CONVERSATION_FILTER_WITHOUT_THREADS"}
        (order,) = call_as_bob(app.node_url, "ListConversations", orders)["conversations"]
        for to, attributes in [("@sam", {}), (order["conversation_id"], {"status": "refunded"})]:
            content = {"text": "Hi", "attributes": attributes}
            forged = {"conversation_id": to, "client_message_id": "forged", "content": content}
            with pytest.raises(urllib.error.HTTPError) as rejection:
                call_as_bob(app.node_url, "SendMessage", forged)
            with rejection.value as response:
                assert b"NOT_ALLOWED" in response.read()

        bob.load()
        bob.sees(".order .status", "shipped")

        # The drawer and the details close together, and the page still takes clicks.
        bob.click(".order button", "Chat")
        bob.click(".drawer button", "Details")
        bob.click("label", "Archive")
        bob.wait_for("document.querySelectorAll('.order').length", 0)
        bob.click("button", "Show the archive")
        bob.sees(".order .status", "shipped")
