"""A device: a runner's process, its directory, its network and its screens."""

import asyncio
import contextlib
import json
import os
import pathlib
import signal
from collections.abc import Callable

from . import Failure
from .checker import Checker, describe
from .proxy import Proxy
from .scenario import HERE

# The port of a node that each runner uses.
RUNNERS = {
    "rust": "client",
    "python": "client",
    "kotlin": "client",
    "android": "client",
    "swift": "client",
    "old_node": "web",
    "node": "web",
    "chromium": "web",
    "firefox": "web",
    "webkit": "web",
}
LINE_BYTES_MAX = 16 << 20
LOG_LINES_SHOWN = 30


class Device:
    def __init__(
        self, runner: str, directory: pathlib.Path, proxy: Proxy, wait_seconds: float
    ) -> None:
        self.name = directory.name
        self.directory, self.proxy = directory, proxy
        self.checker = Checker()
        self.open_conversations: set[str] = set()
        self._program = HERE / "runners" / runner
        self._wait_seconds = wait_seconds
        self._log = directory.with_suffix(".log")
        self._process: asyncio.subprocess.Process | None = None
        self._reader: asyncio.Task | None = None
        self._answers: list[dict] = []
        self._ended = False
        self._failure: Failure | None = None
        self._printed = asyncio.Event()
        directory.mkdir()

    @property
    def running(self) -> bool:
        return self._process is not None

    async def spawn(self) -> None:
        assert not self.running, f"{self.name} is already running"
        self.checker.views.clear()
        self.open_conversations.clear()
        self._ended = False
        with self._log.open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                self._program,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
                limit=LINE_BYTES_MAX,
                start_new_session=True,
            )
        self._reader = asyncio.create_task(self._read(self._process.stdout))

    async def kill(self) -> None:
        """Kills the runner's process group with SIGKILL."""
        if self._process is None:
            return
        process, self._process = self._process, None
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.stdin.close()
        try:
            await asyncio.wait_for(asyncio.gather(process.wait(), self._reader), self._wait_seconds)
        except TimeoutError:
            raise Failure(f"a process of {self.name} survived its process group") from None

    async def stop(self) -> None:
        """Closes the runner's input, and waits until it exits."""
        self._process.stdin.close()
        try:
            code = await asyncio.wait_for(self._process.wait(), self._wait_seconds)
        except TimeoutError:
            raise Failure(f"{self.name} did not exit at the end of its input") from None
        await self.kill()
        if code != 0:
            raise Failure(f"{self.name} exited with {code}")

    async def answer(self, op: str, **arguments: object) -> dict:
        """Runs a command, and returns its answer."""
        assert self.running, f"{self.name} is not running"
        self._process.stdin.write(json.dumps({"op": op, **arguments}).encode() + b"\n")
        if not await self.wait(lambda: self._answers):
            raise Failure(f"{self.name} did not answer `{op}`")
        return self._answers.pop(0)

    async def command(self, op: str, error: str | None = None, **arguments: object) -> dict:
        """Runs a command, which must succeed, or fail with the reason `error`."""
        answer = await self.answer(op, **arguments)
        if answer.get("error", {}).get("reason") != error:
            raise Failure(f"{self.name} answered `{op}` with {answer}; expected {error or 'ok'}")
        return answer.get("ok", {})

    async def wait(self, condition: Callable[[], object], seconds: float | None = None) -> bool:
        """Returns whether the condition became true in time. Raises the failure of a screen."""
        deadline = asyncio.get_running_loop().time() + (seconds or self._wait_seconds)
        while True:
            self.raise_failure()
            if condition():
                return True
            if self._ended:
                raise Failure(f"the runner of {self.name} has exited")
            self._printed.clear()
            left = deadline - asyncio.get_running_loop().time()
            try:
                await asyncio.wait_for(self._printed.wait(), left)
            except TimeoutError:
                return False

    def raise_failure(self) -> None:
        if self._failure:
            raise self._failure

    def report(self) -> str:
        """Returns the device's last status and the end of its log."""
        log = self._log.read_text(errors="replace") if self._log.exists() else ""
        lines = "\n".join(log.splitlines()[-LOG_LINES_SHOWN:])
        return f"---- {self.name}: {describe(self.checker.views.get('status'))}\n{lines}"

    async def _read(self, output: asyncio.StreamReader) -> None:
        # A killed runner may leave half a line.
        while (line := await output.readline()).endswith(b"\n"):
            try:
                printed = json.loads(line)
                if "view" in printed:
                    self.checker.check(printed)
                else:
                    self._answers.append(printed)
            except Failure as failure:
                self._failure = self._failure or Failure(f"{self.name}: {failure}")
            except (ValueError, TypeError, KeyError) as error:
                problem = f"{self.name} printed an invalid line ({error!r}): {line[:500]!r}"
                self._failure = self._failure or Failure(problem)
            self._printed.set()
        self._ended = True
        self._printed.set()
