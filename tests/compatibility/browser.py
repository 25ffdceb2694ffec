"""Drives a headless Chromium over its DevTools protocol."""

import base64
import contextlib
import itertools
import json
import os
import pathlib
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator

from websockets.sync import client as websocket

PROGRAM = next(filter(None, map(shutil.which, ["chromium", "chromium-browser", "google-chrome"])), None)
FLAGS = """--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking
    --disable-component-update --disable-sync --disable-dev-shm-usage --no-proxy-server
    --remote-debugging-port=0 --window-size=900,700""".split()
# A browser starts slowly on a busy machine.
WAIT_SECONDS_MAX = 45.0
POLL_SECONDS = 0.05


class Window:
    """A window with one page."""

    def __init__(self, socket: websocket.ClientConnection) -> None:
        self._socket = socket
        self._ids = itertools.count(1)

    def command(self, method: str, **params: object) -> dict:
        """Runs a command of the DevTools protocol, and returns its result."""
        number = next(self._ids)
        self._socket.send(json.dumps({"id": number, "method": method, "params": params}))
        while (answer := json.loads(self._socket.recv(WAIT_SECONDS_MAX))).get("id") != number:
            pass
        assert "error" not in answer, answer
        return answer["result"]

    def run(self, script: str) -> object:
        """Returns the value of a JavaScript expression."""
        answer = self.command("Runtime.evaluate", expression=script, returnByValue=True)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def wait_for(self, script: str, expected: object) -> None:
        """Waits until an expression has this value."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while (found := self.run(script)) != expected:
            late = time.monotonic() > deadline
            assert not late, f"{script} is {found}; the page: {self.run('document.body.innerText')}"
            time.sleep(POLL_SECONDS)

    def shows(self, selector: str, *texts: str) -> None:
        """Waits until the matching elements have exactly these texts."""
        elements = f"document.querySelectorAll({json.dumps(selector)})"
        self.wait_for(f"Array.from({elements}, one => one.textContent)", list(texts))

    def click(self, selector: str) -> None:
        """Waits for an element, and clicks it."""
        self.wait_for(f"(one => (one?.click(), one !== null))({element(selector)})", True)

    def type(self, selector: str, text: str) -> None:
        self.run(f"{element(selector)}.value = {json.dumps(text)}")

    def choose_file(self, selector: str, file: pathlib.Path) -> None:
        found = self.command("Runtime.evaluate", expression=element(selector))["result"]
        self.command("DOM.setFileInputFiles", objectId=found["objectId"], files=[str(file)])

    def save_screenshot(self, file: pathlib.Path) -> None:
        file.write_bytes(base64.b64decode(self.command("Page.captureScreenshot")["data"]))


def element(selector: str) -> str:
    """Returns the expression for the first matching element."""
    return f"document.querySelector({json.dumps(selector)})"


@contextlib.contextmanager
def chromium(profile: pathlib.Path) -> Iterator[Callable[[str], Window]]:
    """Starts a browser, and yields a function that opens a URL in a new window."""
    command = [PROGRAM, *FLAGS, f"--user-data-dir={profile}", "about:blank"]
    # Chromium has no sandbox for root.
    if os.geteuid() == 0:
        command.append("--no-sandbox")
    # The browser exits when the process of the tests is killed.
    if setpriv := shutil.which("setpriv"):
        command = [setpriv, "--pdeathsig", "KILL", *command]
    with contextlib.ExitStack() as opened:
        process = opened.enter_context(subprocess.Popen(command, start_new_session=True))
        opened.callback(os.killpg, process.pid, signal.SIGKILL)
        address = profile / "DevToolsActivePort"
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not address.exists() or len(lines := address.read_text().split()) < 2:
            assert time.monotonic() < deadline, "the browser did not start"
            time.sleep(POLL_SECONDS)

        def attach(path: str) -> Window:
            socket = websocket.connect(f"ws://127.0.0.1:{lines[0]}{path}", max_size=None)
            return Window(opened.enter_context(socket))

        browser = attach(lines[1])

        def open_window(url: str) -> Window:
            target = browser.command("Target.createTarget", url="about:blank", newWindow=True)
            window = attach(f"/devtools/page/{target['targetId']}")
            window.command("Page.navigate", url=url)
            window.wait_for("location.href !== 'about:blank' && document.readyState", "complete")
            return window

        yield open_window
