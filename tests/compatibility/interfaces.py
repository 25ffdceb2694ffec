"""Lists what a build promises to operators and scripts, one fact on each line.

    python interfaces.py SOURCE PROGRAMS    prints the facts of a source tree and its programs

A fact is a field of the node's configuration, a value of the chart, a metric, or a part of the command
line. Defaults are facts, too. test_interfaces.py checks that the facts of each release still hold.
"""

import concurrent.futures
import os
import pathlib
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator

import yaml

PROGRAMS = ["carillon", "carillon-node", "carillon-bench", "carillon-import-export"]
PROGRAMS += ["carillon-operator", "kubectl-carillon"]
SECONDS_MAX = 60
# A fact with this word binds the user instead of the program, so a new one breaks old scripts.
REQUIRES = " requires "

# A row of `metrics!`, or a call of `register`: the type if it has one, the name, the help, the labels.
METRIC_TEXTS = r'\(\s*"([a-z0-9_]+)",\s*"(?:[^"\\]|\\.)*"(?:,\s*\[([^\]]*)\])?'
METRIC_ROW = re.compile(r"\w+: [^=;]*?(Counter|Gauge|Histogram)[^=;]* = " + METRIC_TEXTS, re.DOTALL)
METRIC_CALL = re.compile(r"()\bregister(?:\(\s*registry,\s*)?" + METRIC_TEXTS)
# An entry of clap's help, such as "  -o, --output <FORMAT>" or "  [TEXT]...", and its lines.
HELP_ENTRY = re.compile(r"^ {2,6}((?:-\w, )?--[\w-]+|[<\[][A-Z]\S*)(.*(?:\n(?: {7,}.*)?$)*)", re.MULTILINE)


def output(*command: object) -> str:
    # The help shows the values of variables, and the node reads them.
    environment = {"PATH": os.environ["PATH"]}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=SECONDS_MAX)
    return done.stdout + done.stderr


def fields(node: pathlib.Path, path: tuple[str, ...] = ()) -> Iterator[str]:
    """The fields below a path. The node names them all when it rejects an unknown one."""
    value = "{ unknown = 1 }"
    for part in reversed(path):
        value = f"[{value}]" if part == "[]" else f"{{ {part} = {value} }}"
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write(value[1:-1])
        file.flush()
        error = output(node, "--config", file.name, "--check")
    if known := re.search(r"unknown field `unknown`, expected (.*?)(?: for key|$)", error, re.MULTILINE):
        for name in re.findall(r"`(\w+)`", known[1]):
            yield "config " + ".".join([*path, name]).replace(".[]", "[]")
            yield from fields(node, (*path, name))
    elif "expected a sequence" in error and path[-1] != "[]":
        yield from fields(node, (*path, "[]"))


def documented_defaults(source: pathlib.Path) -> Iterator[str]:
    page = (source / "docs/reference/configuration.md").read_text()
    rows = r"^\| `[\w.]+` \| (.+?) \|.*`CARILLON_NODE__(\w+)` \|$"
    for default, variable in re.findall(rows, page, re.MULTILINE):
        default = re.sub(r"\[([^\]]+)\]\([^)]+\)", r"\1", default)
        yield f"config {variable.lower().replace('__', '.')} default {default}"


def chart_values(values: dict, path: str = "") -> Iterator[str]:
    for name, value in values.items():
        yield f"chart {path}{name}"
        if isinstance(value, dict):
            yield from chart_values(value, f"{path}{name}.")
        elif not isinstance(value, list):
            yield f"chart {path}{name} default {value!r}"


def metrics(source: pathlib.Path) -> Iterator[str]:
    """Reads the declarations, because a process exports a metric with labels only after its first event."""
    for directory, prefix in [("node", "carillon_"), ("operator", "carillon_operator_")]:
        for file in (source / directory).glob("**/src/**/*.rs"):
            code = re.split(r"^#\[cfg\(test\)\]\nmod \w+ \{", file.read_text(), flags=re.MULTILINE)[0]
            for kind, name, labels in METRIC_ROW.findall(code) + METRIC_CALL.findall(code):
                yield f"metric {prefix}{name} {kind.lower()}".rstrip()
                for label in re.findall(r'"(\w+)"', labels):
                    yield f"metric {prefix}{name} label {label}"


def option(command: str, head: str, details: str) -> Iterator[str]:
    """The facts of one entry of a help. An alias has the same facts as the name."""
    aliases = " ".join(re.findall(r"\[alias(?:es)?: ([^\]]+)\]", details))
    listed = " ".join(re.findall(r"\[possible values: ([^\]]+)\]", details))
    values = re.findall(r"[\w-]+", listed) + re.findall(r"^ +- ([\w-]+)(?::|$)", details, re.MULTILINE)
    for name in re.findall(r"--?[\w-]+", f"{head} {aliases}"):
        yield f"{command} {name}" + (" VALUE" if re.match(r" <", details) else "")
        yield from (f"{command} {name} value {value}" for value in values)
        yield from (f"{command} {name} env {one}" for one in re.findall(r"\[env: (\w+)", details))
        yield from (f"{command} {name} default {one}" for one in re.findall(r"\[default: (.*?)\]", details))


def commands(programs: pathlib.Path, words: list[str], inherited: frozenset[str]) -> Iterator[str]:
    """The facts of a command and of those below it. Each global option is listed once, at the top."""
    command, text = "command " + " ".join(words), output(programs / words[0], *words[1:], "--help")
    usage = re.search(r"^Usage: (.*)", text, re.MULTILINE)
    assert usage, f"{command} has no help: {text}"
    yield command

    entries = [(head, details) for head, details in HELP_ENTRY.findall(text) if head not in inherited]
    for head, details in entries:
        if head.startswith("-"):
            yield from option(command, head, details)
    arguments = [head for head, _ in entries if not head.startswith("-")]
    for number, head in enumerate(arguments, 1):
        yield f"{command} argument {number}"
        if head.startswith("<"):
            yield f"{command}{REQUIRES}argument {number}"
    yield from (f"{command}{REQUIRES}{name}" for name in re.findall(r" (--[\w-]+)", usage[1]))

    # Only the options of the program itself can be global.
    if len(words) == 1:
        inherited = frozenset(head for head, _ in entries)
    for section in re.findall(r"^[A-Z][\w ]*:\n((?:  [a-z].*\n(?: {3,}.*\n)*)+)", text, re.MULTILINE):
        for name in re.findall(r"^  ([a-z][\w-]*)(?:  |$)", section, re.MULTILINE):
            if name != "help":
                yield from commands(programs, [*words, name], inherited)


def facts(source: pathlib.Path, programs: pathlib.Path) -> list[str]:
    values = yaml.safe_load((source / "charts/carillon/values.yaml").read_text())
    parts = [fields(programs / "carillon-node"), documented_defaults(source), chart_values(values)]
    parts += [metrics(source), *(commands(programs, [name], frozenset()) for name in PROGRAMS)]
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        return sorted({fact for part in pool.map(list, parts) for fact in part})


def broken(released: list[str], present: list[str]) -> list[str]:
    """The released facts that no longer hold, and the new demands of released commands."""
    old, new = set(released), set(present)
    lost = [fact for fact in old - new if REQUIRES not in fact]
    demands = [fact for fact in new - old if REQUIRES in fact and fact.split(REQUIRES)[0] in old]
    return sorted(lost + demands)


if __name__ == "__main__":
    print(*facts(*map(pathlib.Path, sys.argv[1:])), sep="\n")
