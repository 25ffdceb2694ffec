"""What the cluster has, in the form of the runners' views."""

import re
from typing import NamedTuple

from .site import Rejected, Site

PAGE_SIZE = 500


async def pages(site: Site, user: str, method: str, **request: object) -> list[dict]:
    found = [await site.call(user, method, page_size=PAGE_SIZE, **request)]
    while token := found[-1].get("next_page_token"):
        found.append(
            await site.call(user, method, page_size=PAGE_SIZE, page_token=token, **request)
        )
    return found


async def conversation_list(site: Site, user: str) -> dict:
    """Returns all rows of a user's list, and its `unread_total`."""
    found = await pages(site, user, "ListConversations")
    summaries = [summary for page in found for summary in page.get("conversations", [])]
    summaries.sort(
        key=lambda one: (
            not one["state"].get("pinned"),
            -one.get("active_at_ms", 0),
            one["conversation_id"],
        )
    )
    return {
        "rows": [row(one) for one in summaries],
        "unread_total": found[0].get("unread_total", 0),
    }


def row(summary: dict) -> dict:
    state, other = summary["state"], summary.get("other_user", {})
    content = summary.get("last_message", {}).get("content", {})
    name = summary.get("name") or other.get("name") or other.get("user_id")
    return {
        "id": summary["conversation_id"],
        "title": name or re.sub(r"^thread:\d+,", "", summary["conversation_id"]),
        "preview": content.get("text") or content.get("attachments", [{}])[0].get("fallback", ""),
        "unread": state.get("unread", 0),
        "mentions": state.get("mentions", 0),
        "pinned": state.get("pinned", False),
        "draft": state.get("draft", {}).get("text", ""),
    }


class History(NamedTuple):
    """A conversation's messages, oldest first, and whether the user may still read them."""

    messages: list[dict]
    readable: bool

    @property
    def items(self) -> list[dict]:
        return [item(message) for message in self.messages]


async def history(site: Site, user: str, conversation: str, owner: str) -> History:
    """Returns what a user sees in a conversation. For a removed user it asks the group's owner."""

    async def read(reader: str) -> list[dict]:
        found = await pages(site, reader, "ListMessages", conversation_id=conversation, after_seq=0)
        return [message for page in found for message in page.get("messages", [])]

    try:
        return History(await read(user), readable=True)
    except Rejected as rejected:
        if rejected.reason != "CONVERSATION_NOT_FOUND":
            raise
        return History(await read(owner), readable=False)


def item(message: dict) -> dict:
    content = message.get("content", {})
    kind = "content" if content else "system" if "system" in message else "deleted"
    reactions = message.get("annotations", {}).get("reactions", [])
    shown = {
        "seq": message["seq"],
        "kind": kind,
        "text": content.get("text", ""),
        "attachments": [
            next(key for key in attachment if key != "fallback")
            for attachment in content.get("attachments", [])
        ],
        "reactions": [{"own": False, **reaction} for reaction in reactions],
        "delivery": "sent",
    }
    if content:
        shown |= {"sender": message["sender_id"], "edited": "edited_at_ms" in message}
    if (thread := message.get("annotations", {}).get("thread")) is not None:
        shown["reply_count"] = thread.get("reply_count", 0)
    return shown
