"""Starts the programs that build.sh has built, and talks to the runners.

A runner is a program around one package. It reads a JSON command from each line, and answers with a
line. The commands, by their `op`:

- `call`: creates a client, and calls `method` of Backend or Moderation, or of Chat as `user`,
  `times` times with the same request object, `reason` and `actor`. Returns the responses.
- `stream`: streams `request` as `user`; only the stop of `stopper` counts. Each of `steps` is a
  text, `status:TEXT`, `fail`, `endless` (dots), or `wait:FILE`, which waits until the file exists.
  Returns `seqs` and `stopped` when the iterator has ended, too.
- `mint`: returns a token.
- `events`: returns the events of a webhook request, whose `body` is in base64.
- `review`: returns the response to a review. It obeys the texts `reject:REASON` and `replace:TEXT`.

The answer is `{"ok": …}`, or has `error` (`call`, `webhook` or `argument`) and the error's fields.
"""

import contextlib
import json
import os
import pathlib
import queue
import subprocess
import threading
from collections.abc import Iterator

WAIT_S = 90
LANGUAGES = ["python", "go", "java", "node"]


def command_line(language: str, program: str) -> list[str]:
    """Returns the command that runs `runner`, `hello`, `send` or `receive`."""
    app = pathlib.Path(os.environ["CARILLON_BACKEND_BUILD"], language, "app")
    match language:
        case "python":
            return [f"{app}/venv/bin/python", f"{app}/{program}.py"]
        case "go":
            return [f"{app}/bin/{program}"]
        case "java":
            return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{app}:{app}/lib/*", program.title()]
        case "node":
            return ["node", f"{app}/{program}.ts"]
    raise AssertionError(language)


class Program:
    """A running program, and the lines that it prints."""

    def __init__(self, process: subprocess.Popen) -> None:
        self.process = process
        self._lines = queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        for line in self.process.stdout:
            self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def line(self) -> str:
        line = self._lines.get(timeout=WAIT_S)
        assert line is not None, f"{self.process.args} has ended"
        return line


@contextlib.contextmanager
def start(command: list[str], **environment: str) -> Iterator[Program]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
    process = subprocess.Popen(command, env=os.environ | environment, **pipes)
    try:
        yield Program(process)
    finally:
        process.kill()
        process.wait()


class PackageError(Exception):
    """The error that a package has returned. `kind` is `call`, `webhook` or `argument`."""

    def __init__(self, answer: dict) -> None:
        super().__init__(answer)
        self.kind, self.fields = answer["error"], answer


@contextlib.contextmanager
def fails(kind: str, **fields: object) -> Iterator[dict]:
    """Expects an error with these fields. The dictionary then has all its fields."""
    found = {}
    try:
        yield found
    except PackageError as error:
        found |= error.fields
    assert found, "the package returned no error"
    assert {name: found.get(name) for name in ["error", *fields]} == {"error": kind, **fields}, (
        found
    )


class Runner:
    def __init__(self, program: Program) -> None:
        self._program = program

    def run(self, op: str, **arguments: object):
        print(json.dumps({"op": op, **arguments}), file=self._program.process.stdin, flush=True)
        answer = json.loads(self._program.line())
        if "error" in answer:
            raise PackageError(answer)
        return answer["ok"]
