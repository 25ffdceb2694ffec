"""Firefox, driven by WebDriver BiDi, and a push service for it."""

import base64
import contextlib
import copy
import http.server
import itertools
import json
import os
import pathlib
import queue
import shutil
import signal
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator

from websockets.exceptions import ConnectionClosed
from websockets.sync import client, server

from browser import POLL_SECONDS, WAIT_SECONDS_MAX, Window

PREFERENCES = {
    "dom.push.connection.enabled": True,
    "dom.push.testing.allowInsecureServerURL": True,
    # The user's answer to the browser's question.
    "permissions.default.desktop-notification": 1,
    "alerts.useSystemBackend": False,
    "fission.autostart": False,
    "dom.ipc.processPrelaunch.enabled": False,
    "network.proxy.type": 0,
}


class Relay:
    """Takes Web Push requests, and passes their encrypted bodies to Firefox, as Mozilla's service does."""

    def __init__(self) -> None:
        self.url = ""
        self.channels: set[str] = set()
        # Firefox's code for each push: 100 if it has decrypted it, and the worker has handled it.
        self.codes: queue.Queue[int] = queue.Queue()

    def _talk(self, socket: server.ServerConnection) -> None:
        self._socket = socket
        with contextlib.suppress(ConnectionClosed):
            for frame in map(json.loads, socket):
                kind, channel = frame.get("messageType"), frame.get("channelID")
                answer = {"messageType": kind, "status": 200, "channelID": channel}
                if kind == "hello":
                    answer |= {"uaid": frame.get("uaid") or uuid.uuid4().hex, "use_webpush": True}
                elif kind == "register":
                    self.channels.add(channel)
                    answer["pushEndpoint"] = f"{self._endpoint}/{channel}"
                elif kind == "unregister":
                    self.channels.discard(channel)
                else:
                    for update in frame.get("updates", []):
                        self.codes.put(update["code"])
                    continue
                socket.send(json.dumps(answer))

    def _pass_on(self, channel: str, body: bytes) -> int:
        if channel not in self.channels:
            return 410
        data = base64.urlsafe_b64encode(body).decode().rstrip("=")
        frame = {"messageType": "notification", "channelID": channel, "version": uuid.uuid4().hex}
        self._socket.send(json.dumps({**frame, "data": data, "headers": {"encoding": "aes128gcm"}}))
        return 201

    @contextlib.contextmanager
    def running(self) -> Iterator[Relay]:
        pass_on = self._pass_on

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                self.send_response(pass_on(self.path[1:], body))
                self.send_header("content-length", "0")
                self.end_headers()

        with (
            http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as requests,
            server.serve(self._talk, "127.0.0.1", 0, subprotocols=["push-notification"]) as sockets,
        ):
            self._endpoint = f"http://127.0.0.1:{requests.server_port}"
            self.url = f"ws://127.0.0.1:{sockets.socket.getsockname()[1]}/"
            for one in (requests, sockets):
                threading.Thread(target=one.serve_forever, daemon=True).start()
            try:
                yield self
            finally:
                requests.shutdown()


class Tab(Window):
    """A new tab. The commands of BiDi have the same form as those of the DevTools protocol."""

    def __init__(self, socket: client.ClientConnection) -> None:
        self._socket, self._ids = socket, itertools.count(1)
        self.command("session.new", capabilities={})
        self._context = self.command("browsingContext.create", type="tab")["context"]

    def replace(self, url: str) -> None:
        """Closes the tab, and continues in a new one."""
        self.command("browsingContext.close", context=self._context)
        self._context = self.command("browsingContext.create", type="tab")["context"]
        self.command("browsingContext.navigate", context=self._context, url=url, wait="complete")

    def follow(self, part: str) -> None:
        """Closes the tab, and continues in the one that the browser opens with this part in its URL."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not (opened := self._find(part, "content")):
            assert time.monotonic() < deadline, f"no tab has {part} in its URL"
            time.sleep(POLL_SECONDS)
        self.command("browsingContext.close", context=self._context)
        self._context = opened

    def browser(self) -> Tab:
        """Returns the browser's own window, whose scripts may do all that the browser does."""
        window = copy.copy(self)
        window._context = self._find("browser.xhtml", "chrome")
        return window

    def _find(self, part: str, scope: str) -> str | None:
        tree = self.command("browsingContext.getTree", maxDepth=0, **{"moz:scope": scope})
        return next((one["context"] for one in tree["contexts"] if part in one["url"]), None)

    def run(self, script: str) -> object:
        answer = self.command(
            "script.evaluate",
            expression=f"(async () => JSON.stringify(await ({script}) ?? null))()",
            target={"context": self._context},
            awaitPromise=True,
            userActivation=True,
        )
        assert answer["type"] == "success", answer
        return json.loads(answer["result"]["value"])


@contextlib.contextmanager
def firefox(profile: pathlib.Path, relay: Relay) -> Iterator[Tab]:
    assert shutil.which("firefox-esr"), "Firefox is not installed: run scripts/build/install-tools.sh clients"
    profile.mkdir()
    preferences = {**PREFERENCES, "dom.push.serverURL": relay.url}
    (profile / "user.js").write_text(
        "".join(f'user_pref("{name}", {json.dumps(value)});\n' for name, value in preferences.items())
    )
    command = ["firefox-esr", "--headless", "--no-remote", "--profile", profile, "--remote-debugging-port=0"]
    command.append("--remote-allow-system-access")
    # The browser exits when the process of the tests is killed.
    if setpriv := shutil.which("setpriv"):
        command = [setpriv, "--pdeathsig", "KILL", *command]
    with contextlib.ExitStack() as opened:
        environment = {**os.environ, "HOME": str(profile)}
        process = opened.enter_context(subprocess.Popen(command, env=environment, start_new_session=True))
        opened.callback(os.killpg, process.pid, signal.SIGKILL)
        address = profile / "WebDriverBiDiServer.json"
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not address.exists() or not address.read_text().rstrip().endswith("}"):
            assert time.monotonic() < deadline, "Firefox did not start"
            time.sleep(POLL_SECONDS)
        port = json.loads(address.read_text())["ws_port"]
        yield Tab(opened.enter_context(client.connect(f"ws://127.0.0.1:{port}/session")))
