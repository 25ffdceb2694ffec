"""Compares a device with the cluster at the end of a play."""

from collections.abc import Callable

from . import patterns, truth
from .checker import describe, require
from .device import Device
from .scenario import DEVICES
from .site import Site


class FinalChecks:
    def __init__(self, site: Site, user_id: Callable[[str], str]) -> None:
        """`user_id` returns the id that a scenario's user has in this play."""
        self._site, self._user_id = site, user_id

    async def difference(self, device: Device) -> str | None:
        """Returns how the device's present views differ from the cluster."""
        user, views = self._user_id(DEVICES[device.name]), device.checker.views
        device.raise_failure()
        listed = await truth.conversation_list(self._site, user)
        if not patterns.list_is_true(views.get("list"), listed):
            return f"cluster: {describe(listed)}\n{device.name}: {describe(views.get('list'))}"
        for id_ in device.open_conversations:
            history = await truth.history(self._site, user, id_, self._user_id("bob"))
            if history.readable and not patterns.timeline_is_true(views.get(id_), history.items):
                stored, shown = describe({"items": history.items}), describe(views.get(id_))
                return f"cluster: {stored}\n{device.name}: {shown}"
        return None

    async def check_timelines(self, device: Device) -> None:
        """Checks all screens of the device, and all that it has written."""
        user = self._user_id(DEVICES[device.name])
        device.raise_failure()
        for id_, checker in device.checker.timelines.items():
            history = await truth.history(self._site, user, id_, self._user_id("bob"))
            last_items = device.checker.views.get(id_, {}).get("items", [])
            rejected_ids = {item["id"] for item in last_items if item["delivery"] == "rejected"}
            checker.check_history(history.items, history.readable)
            checker.check_stored(history.items, rejected_ids)
            files = {one.text: one.file for one in checker.written.values() if one.file}
            for content in (message.get("content", {}) for message in history.messages):
                if file := files.get(content.get("text")):
                    stored = await self._download(user, content)
                    require(stored == file, f"the file of {content['text']!r} has changed")

    async def _download(self, user: str, content: dict) -> bytes:
        (attachment,) = content["attachments"]
        media = (attachment.get("image") or attachment["file"])["media"]
        signed = await self._site.call(user, "GetMediaUrls", urls=[media["url"]])
        return (await self._site.http.get(signed["urls"][0])).content
