"""Plays one scenario with one runner, as users that no other play has."""

import asyncio
import base64
import pathlib
import time
import uuid
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from . import Failure, files, patterns, push, truth, wire
from .checker import Written, describe, require
from .device import RUNNERS, Device
from .final_checks import FinalChecks
from .proxy import Proxy
from .scenario import DEVICES, NODE_STEPS, USERS, Scenario, Step, calls, expand
from .site import TOKEN_SECONDS, Site

POLL_SECONDS = 0.2
POLL_SECONDS_MAX = 1.0
REPEAT_SECONDS = 1.0
# Commands of the runner protocol that need no more than their arguments.
PLAIN_COMMANDS = {"suspend", "resume", "load_more", "foreground", "background"}
PLAIN_COMMANDS |= {"open_feed", "load_older_posts", "jump_to_newest_posts", "reload_feed"}
TIMELINE_COMMANDS = set(
    "load_older load_newer edit delete react unreact mark_read set_draft".split()
)


class Timing(NamedTuple):
    """The time limit of a step, and the longest delay in a device's network."""

    wait_seconds: float
    delay_seconds_max: float


class Play:
    """Each step `NAME` of a scenario is a method `step_NAME`."""

    def __init__(
        self,
        scenario: Scenario,
        runner: str,
        site: Site,
        directory: pathlib.Path,
        timing: Timing,
        disturb: Callable[[str, int | None], Awaitable[None]],
    ) -> None:
        self._scenario, self._runner, self._site = scenario, runner, site
        self._directory, self._disturb = directory, disturb
        self._wait_seconds, self._delay_seconds_max = timing
        self._devices: dict[str, Device] = {}
        # The seq of each message by the text with which it was sent.
        self._seqs: dict[str, int] = {}
        self._counts: dict[tuple[int, str, str], int] = {}
        directory.mkdir()

    async def run(self) -> None:
        """Raises a Failure with the steps so far and the logs of the devices."""
        done = []
        try:
            if any(step.name == "counted" for step in self._scenario.steps):
                self._counts = await self._site.counts()
            for step in self._scenario.steps:
                done.append(str(step))
                await self._run_step(step)
            done.append("(the checks at the end of each scenario)")
            await self._check_end()
        except Failure as failure:
            steps = "\n".join(f"  {number:3} {step}" for number, step in enumerate(done, 1))
            logs = "\n".join(device.report() for device in self._devices.values())
            about = self._scenario.about
            raise Failure(
                f"{failure}\n---- {about} The last step failed:\n{steps}\n{logs}"
            ) from None
        finally:
            for device in self._devices.values():
                device.proxy.close()
            await asyncio.gather(*(device.kill() for device in self._devices.values()))

    async def _run_step(self, step: Step) -> None:
        name, arguments = step.name, dict(step.arguments)
        if name in NODE_STEPS:
            await self._disturb(name, arguments["node"])
        elif name in calls():
            await self._call(name, **arguments)
        elif name in PLAIN_COMMANDS:
            await (await self._device(**arguments)).command(name)
        elif name in TIMELINE_COMMANDS:
            await self._command(name, **arguments)
        else:
            await getattr(self, f"step_{name}")(**arguments)

    # The names of a scenario, and what they stand for in this play.

    def _id(self, name: str) -> str:
        return f"{name}-{self._directory.name}"

    def _conversation(self, name: str | None) -> str:
        name = name or self._scenario.conversation
        parent, _, root = name.partition("/")
        if root:
            require(root in self._seqs, f"the root {root!r} is unknown; send it with `say`")
            return f"thread:{self._seqs[root]},{self._conversation(parent)}"
        if name in USERS:
            return "direct:" + ",".join(sorted([self._id("alice"), self._id(name)]))
        # This also holds for `posts:bob`.
        return self._id(name)

    async def _device(self, device: str = "phone") -> Device:
        if device not in self._devices:
            port = RUNNERS[self._runner]
            nodes = [getattr(node, port) for node in self._site.cluster.nodes]
            frames = {"client": wire.Grpc, "web": wire.WebSocket}[port]
            has_faults = any(step.name == "fault" for step in self._scenario.steps)
            stores = [node.http for node in self._site.cluster.nodes]
            tls, delay = self._site.tls(port), self._delay_seconds_max
            proxy = Proxy(nodes, tls, frames if has_faults else None, stores, delay)
            await proxy.listen()
            directory = self._directory / device
            self._devices[device] = Device(self._runner, directory, proxy, self._wait_seconds)
        return self._devices[device]

    async def _seq(self, text: str, conversation: str) -> int:
        if text not in self._seqs:
            stored = await self._stored(conversation)
            self._seqs = {item["text"]: item["seq"] for item in stored} | self._seqs
        require(text in self._seqs, f"the cluster has no message {text!r}")
        return self._seqs[text]

    async def _device_id(self, device: str) -> str:
        async def registered() -> list[dict]:
            listed = await self._site.call(self._id(DEVICES[device]), "ListDevices")
            return [one for one in listed.get("devices", []) if one["device_id"] != "driver"]

        found = await self._poll(registered, lambda found: len(found) == 1, "exactly one device")
        return found[0]["device_id"]

    # Commands for a runner.

    async def _command(
        self, op: str, device: str = "phone", conversation: str | None = None, **arguments: object
    ) -> dict:
        id_ = self._conversation(conversation)
        for name, field in {"message": "seq", "around": "around", "reply_to": "reply_to"}.items():
            if name in arguments:
                arguments[field] = await self._seq(arguments.pop(name), id_)
        return await (await self._device(device)).command(op, conversation=id_, **arguments)

    async def _written(self, device: str = "phone", conversation: str | None = None, **_) -> dict:
        checker = (await self._device(device)).checker
        return checker.timeline(self._conversation(conversation)).written

    def _start_arguments(self, device: Device, token_seconds: int = TOKEN_SECONDS) -> dict:
        user = self._id(DEVICES[device.name])
        token = self._site.token(user, token_seconds)
        return {
            "endpoints": device.proxy.endpoints,
            "user": user,
            "directory": str(device.directory),
            **({"token": token, "ca_pem": self._site.ca_pem()} if token else {}),
        }

    async def step_start(
        self, device: str = "phone", token_seconds: int = TOKEN_SECONDS, **rest: object
    ) -> None:
        one = await self._device(device)
        await one.spawn()
        await one.command("start", **self._start_arguments(one, token_seconds), **rest)

    async def step_release_and_start(self, device: str = "phone") -> None:
        one = await self._device(device)
        await one.command("release")
        one.checker.views.clear()
        one.open_conversations.clear()
        # The released chat closes in the background.
        await self._poll(
            lambda: one.answer("start", **self._start_arguments(one)),
            lambda answer: "ok" in answer,
            "the store to open again",
        )

    async def step_incoming(self, text: str, ack: bool = True) -> None:
        found = await (await self._device()).command("incoming", ack=ack)
        expected = {"conversation": self._conversation(None), "text": text}
        require(found == expected, f"expected {expected}, found {found}")

    async def step_flush(self, seconds: float | None = None, error: str | None = None) -> None:
        await (await self._device()).command("flush", error, seconds=seconds or self._wait_seconds)

    async def step_decrypt(self, text: str, created_at_ms: int, outdated: bool = False) -> None:
        one, user = await self._device(), self._id("alice")
        push.write_key(one.directory, user)
        about = {"kind": "MESSAGE", "user_id": user, "conversation_id": self._conversation(None)}
        payload = push.payload({**about, "text": text, "created_at_ms": created_at_ms})
        found = await one.command("decrypt", directory=str(one.directory), payload=payload)
        expected = {} if outdated else {"text": text}
        require(found == expected, f"expected {expected}, found {found}")

    async def step_set_push_target(self, app_id: str, error: str | None = None) -> None:
        one, token = await self._device(), base64.b64encode(2 * uuid.uuid4().bytes).decode()
        found = await one.command("set_push_target", error, app_id=app_id, device_token=token)
        if not error:
            await self._require_push_targets(found, "registered", [app_id])

    async def step_delete_push_target(self) -> None:
        found = await (await self._device()).command("delete_push_target")
        await self._require_push_targets(found, "absent", [])

    async def _require_push_targets(self, answer: dict, state: str, app_ids: list[str]) -> None:
        require(answer == {"state": state}, f"expected the state {state}, found {answer}")
        devices = (await self._site.call(self._id("alice"), "ListDevices")).get("devices", [])
        found = [one["push_target"]["app_id"] for one in devices if "push_target" in one]
        require(found == app_ids, f"expected targets of {app_ids}, found {devices}")

    async def step_report(self, message: str) -> None:
        bob = self._id("bob")
        await self._command("report", message=message, text=message, user=bob)
        await self._poll(
            lambda: self._site.call(self._id("carol"), "ListReports"),
            lambda page: any(one.get("user_id") == bob for one in page.get("reports", [])),
            "a report about bob",
        )

    async def step_pin(self, message: str, error: str | None = None) -> None:
        found = await self._command("pin", message=message, error=error)
        expected = {} if error else {"text": message}
        require(found == expected, f"expected {expected}, found {found}")

    async def step_set_token(self, token_seconds: int, device: str = "phone") -> None:
        token = self._site.token(self._id(DEVICES[device]), token_seconds)
        await (await self._device(device)).command("set_token", token=token)

    async def step_connect_with_short_token(self, token_seconds: int, device: str = "phone"):
        # One token could expire during the SDK's backoff.
        one = await self._device(device)

        async def offer_token() -> bool:
            await self.step_set_token(token_seconds, device)
            views = one.checker.views
            return await one.wait(lambda: views["status"]["state"] == "online", REPEAT_SECONDS)

        await self._poll(offer_token, bool, "the status online")

    async def step_kill(self, **device: str) -> None:
        await (await self._device(**device)).kill()

    async def step_stop(self, **device: str) -> None:
        await (await self._device(**device)).stop()

    async def step_open(
        self, device: str = "phone", conversation: str | None = None, **rest
    ) -> None:
        one, id_ = await self._device(device), self._conversation(conversation)
        one.checker.views.pop(id_, None)
        one.checker.timeline(id_).opened()
        await self._command("open", device, conversation, **rest)
        one.open_conversations.add(id_)

    async def step_close(self, device: str = "phone", conversation: str | None = None) -> None:
        await self._command("close", device, conversation)
        (await self._device(device)).open_conversations.remove(self._conversation(conversation))

    async def step_send(self, text: object, **rest) -> None:
        for one in expand(text):
            if answer := await self._command("send", text=one, **rest):
                (await self._written(**rest))[answer["id"]] = Written(answer["id"], one)

    async def step_send_file(self, text: str, mime_type: str, **rest) -> None:
        path, content = self._directory / f"file-{uuid.uuid4().hex}", files.content(mime_type, text)
        path.write_bytes(content)
        answer = await self._command(
            "send_file", path=str(path), mime_type=mime_type, text=text, **rest
        )
        # The outbox must have its own copy.
        path.unlink()
        if answer:
            (await self._written(**rest))[answer["id"]] = Written(answer["id"], text, file=content)

    async def step_retry(self, message: str, **rest) -> None:
        (written,) = [one for one in (await self._written(**rest)).values() if one.text == message]
        written.retried = True
        await self._command("retry", id=written.id, **rest)

    async def step_discard(self, message: str, **rest) -> None:
        (written,) = [one for one in (await self._written(**rest)).values() if one.text == message]
        written.discarded = True
        await self._command("discard", id=written.id, **rest)

    async def step_post(self, text: str, **device: str) -> None:
        one = await self._device(**device)
        id_ = (await one.command("post", text=text))["id"]
        shown = {"includes": [{"id": id_, "text": text}]}
        await self._expect(one.name, "feed", shown)

    async def step_follow(
        self, user: str, state: str = "following", device: str = "phone", error: str | None = None
    ) -> None:
        found = await (await self._device(device)).command("follow", error, user=self._id(user))
        require(error or found == {"state": state}, f"expected the state {state}, found {found}")

    async def step_unfollow(self, user: str, **device: str) -> None:
        await (await self._device(**device)).command("unfollow", user=self._id(user))

    async def step_type_until_seen(self, device: str, by: str, conversation: str | None = None):
        # A node may drop typing, so the user keeps typing.
        watcher, id_ = await self._device(by), self._conversation(conversation)
        expected = {"typing": [self._id(DEVICES[device])]}

        async def type_once() -> bool:
            await self._command("set_typing", device, conversation)
            views = watcher.checker.views
            return await watcher.wait(
                lambda: patterns.view_fits(expected, views.get(id_)), REPEAT_SECONDS
            )

        await self._poll(type_once, bool, f"{expected} on {by}")

    # The network and other users.

    async def step_network(self, mode: str, **device: str) -> None:
        (await self._device(**device)).proxy.set_mode(mode)

    async def step_cut(self, **device: str) -> None:
        (await self._device(**device)).proxy.cut()

    async def step_transferred(self, bytes_max: int, **device: str) -> None:
        found = (await self._device(**device)).proxy.slow_bytes
        require(found <= bytes_max, f"expected at most {bytes_max} bytes, found {found}")

    async def step_fault(self, fault: str, **device: str) -> None:
        (await self._device(**device)).proxy.faults.begin(fault)

    async def step_fault_happened(self, **device: str) -> None:
        faults = (await self._device(**device)).proxy.faults

        async def has_happened() -> bool:
            return faults.has_happened()

        await self._poll(has_happened, bool, f"the fault {faults.name} to happen")
        faults.begin(None)

    async def _call(self, method: str, user: str = "bob", **request: object) -> None:
        fields = calls()[method].fields
        if "conversation_id" in fields:
            request["conversation_id"] = self._conversation(request.get("conversation_id"))
        if "request_id" in fields:
            request["request_id"] = uuid.uuid4().hex
        for name, value in request.items():
            match name:
                case "user_id" | "member_id":
                    request[name] = self._id(value)
                case "member_ids" | "user_ids":
                    request[name] = [self._id(one) for one in value]
                case "seq" | "read_seq" | "through_seq":
                    request[name] = await self._seq(value, request["conversation_id"])
                case "seqs":
                    request[name] = [await self._seq(v, request["conversation_id"]) for v in value]
                case "device_id":
                    request[name] = await self._device_id(value)
        await self._site.call(self._id(user), method, **request)

    async def step_say(
        self,
        text: object,
        user: str = "bob",
        conversation: str | None = None,
        mentions: tuple[str, ...] = (),
        expiry_seconds: int = 0,
        padding_bytes: int = 0,
    ) -> None:
        content = {"mentioned_user_ids": [self._id(one) for one in mentions]}
        if padding_bytes:
            padding = {"type": "padding", "data": base64.b64encode(bytes(padding_bytes)).decode()}
            content["attachments"] = [{"fallback": "padding", "custom": padding}]
        common = {"conversation_id": self._conversation(conversation)}
        if expiry_seconds:
            common["expiry"] = {"after_seconds": expiry_seconds}
        texts = expand(text)
        requests = [
            {**common, "client_message_id": uuid.uuid4().hex, "content": {**content, "text": one}}
            for one in texts
        ]
        self._seqs.update(zip(texts, await self._site.send(self._id(user), requests), strict=True))

    async def step_edit_repeatedly(self, message: str, text: object) -> None:
        for one in expand(text):
            await self._call("EditMessage", seq=message, content={"text": one})

    async def step_create_groups(self, names: object) -> None:
        for name in expand(names):
            await self._call("CreateConversation", conversation_id=name, member_ids=["alice"])

    async def step_connect_as(self, device: str = "phone") -> None:
        user, id_ = self._id(DEVICES[device]), await self._device_id(device)
        async with self._site.stream(self._site.cluster.nodes[0], user, id_):
            pass

    async def step_back_up(self) -> None:
        await self._disturb("back_up", None)

    async def step_rotate_key(self) -> None:
        await self._disturb("rotate_key", None)

    async def step_restore(self, loses: object) -> None:
        lost = set(expand(loses))
        self._seqs = {text: seq for text, seq in self._seqs.items() if text not in lost}
        # Before the restore, because a running device may notice it at once.
        for device in self._devices.values():
            for timeline in device.checker.timelines.values():
                timeline.rewind(lost)
        await self._disturb("restore", None)

    # Expectations.

    async def _expect(self, device: str, view: str, expected: dict) -> None:
        one = await self._device(device)
        views = one.checker.views
        if not await one.wait(lambda: patterns.view_fits(expected, views.get(view))):
            raise Failure(f"{device}: expected {expected}\nlast view: {describe(views.get(view))}")

    async def _poll(self, read: Callable[[], Awaitable], holds: Callable, expected: str):
        deadline, pause = time.monotonic() + self._wait_seconds, POLL_SECONDS
        while not holds(found := await read()):
            require(time.monotonic() < deadline, f"expected {expected}\nfound: {found}")
            await asyncio.sleep(pause)
            pause = min(2 * pause, POLL_SECONDS_MAX)
        return found

    def _rows(self, rows: object) -> list[dict]:
        long_forms = [row if isinstance(row, dict) else {"id": row} for row in expand(rows)]
        return [{**row, "id": self._conversation(row.get("id"))} for row in long_forms]

    async def step_status(self, device: str = "phone", **expected: object) -> None:
        await self._expect(device, "status", expected)

    async def step_list(self, device: str = "phone", **expected: object) -> None:
        for key in {"rows", "starts_with"} & set(expected):
            expected[key] = self._rows(expected[key])
        await self._expect(device, "list", expected)

    def _with_items(self, expected: dict) -> dict:
        for key in {"items", "ends_with", "includes"} & set(expected):
            expected[key] = [
                {**item, "sender": self._id(item["sender"])} if "sender" in item else item
                for item in patterns.items(expected[key])
            ]
        return expected

    async def step_timeline(
        self, device: str = "phone", conversation: str | None = None, **expected
    ):
        await self._expect(device, self._conversation(conversation), self._with_items(expected))

    async def step_feed(self, device: str = "phone", **expected: object) -> None:
        await self._expect(device, "feed", self._with_items(expected))

    async def step_stored(self, texts: object, conversation: str | None = None) -> None:
        async def stored_texts() -> list[str]:
            stored = await self._stored(self._conversation(conversation))
            return [item["text"] for item in stored if item["text"]]

        await self._poll(stored_texts, expand(texts).__eq__, f"the cluster to have {texts}")

    async def step_delivered(self, rows: object) -> None:
        await self._poll(
            lambda: truth.conversation_list(self._site, self._id("alice")),
            lambda found: patterns.all_fit(self._rows(rows), found["rows"]),
            f"the cluster to list {rows}",
        )

    async def step_inbox_expired(self, user: str = "alice") -> None:
        await self._poll(
            lambda: self._site.call(self._id(user), "Sync", page_size=1),
            lambda page: page.get("expired_through"),
            "expired inbox entries",
        )

    async def step_counted(self, metric: str, label: str) -> None:
        def has_grown(counts: dict) -> bool:
            return any(
                key[1:] == (metric, label) and count > self._counts.get(key, 0)
                for key, count in counts.items()
            )

        await self._poll(self._site.counts, has_grown, f"more {metric} with {label}")

    async def _stored(self, conversation: str) -> list[dict]:
        found = await truth.history(self._site, self._id("alice"), conversation, self._id("bob"))
        return found.items

    async def _check_end(self) -> None:
        checks = FinalChecks(self._site, self._id)
        live = [
            device
            for device in self._devices.values()
            if device.running and device.checker.views.get("status", {}).get("state") != "closed"
        ]
        for device in live:
            device.proxy.set_mode("online")

        async def differences() -> str:
            return "\n".join([found for one in live if (found := await checks.difference(one))])

        for device in live:
            await self._expect(device.name, "status", {"state": "online"})
        await self._poll(differences, lambda found: not found, "the views to equal the cluster")
        for device in self._devices.values():
            await device.kill()
            await checks.check_timelines(device)
