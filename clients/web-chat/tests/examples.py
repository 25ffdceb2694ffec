"""Runs the example apps as their guides do. With CARILLON_SAVE_PICTURE=1, tests take the guides' pictures."""

import contextlib
import dataclasses
import os
import subprocess
import sys
import threading
from collections.abc import Iterator

from page import SDK, Page
from servers import consecutive_ports

DOCS = SDK.parents[1] / "docs"
LINES_MAX = 199
# The team chat also has a sign-in, tokens and two tenants.
LINES_MAX_BY_NAME = {"team": 249}
PICTURE_BYTES_MAX = 150_000
# `carillon dev` uses ports up to this far above its base.
PORT_RANGE = 404
CLI_PREFIX = "For the CLI: "
FOCUSED = "document.activeElement.ariaLabel ?? document.activeElement.textContent.trim()"
TAB_STOPS_MAX = 40


@dataclasses.dataclass
class Example:
    url: str
    # The URL of the node's web port.
    node_url: str
    # The printed shell command after which the CLI reaches the node.
    cli_setup: str


@contextlib.contextmanager
def run_example(name: str, **variables: str) -> Iterator[Example]:
    files = [file for file in (DOCS / "examples" / name).rglob("*") if file.is_file()]
    assert sum(file.read_text().count("\n") for file in files) <= LINES_MAX_BY_NAME.get(name, LINES_MAX)
    port = consecutive_ports(PORT_RANGE)[0]
    env = {**os.environ, "PAGE_PORT": str(port), **variables}
    # A busy machine must not make the node shed load.
    env["CARILLON_NODE__CLIENTS__LOAD_SHEDDING_DELAY"] = "0s"
    command = [DOCS / "examples/runner/run.sh", name]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as app:
        printer = threading.Thread(target=lambda: sys.stdout.write(app.stdout.read()))
        try:
            while (line := app.stdout.readline()) != f"Open http://127.0.0.1:{port}/\n":
                assert line, f"the example {name} did not start"
                print(line, end="")
                if line.startswith(CLI_PREFIX):
                    cli_setup = line.removeprefix(CLI_PREFIX)
            printer.start()
            yield Example(f"http://127.0.0.1:{port}/", f"http://127.0.0.1:{port + 401}", cli_setup)
        finally:
            app.terminate()
            if printer.is_alive():
                printer.join()


def save_picture(page: Page, name: str) -> None:
    if os.environ.get("CARILLON_SAVE_PICTURE"):
        file = DOCS / f"images/{name}.png"
        page.save_screenshot(file)
        assert file.stat().st_size <= PICTURE_BYTES_MAX


def tab_to(page: Page, label: str) -> None:
    """Presses Tab until the element with this label has the focus."""
    for _ in range(TAB_STOPS_MAX):
        if page.run(FOCUSED) == label:
            return
        page.press("Tab")
    raise AssertionError(f"Tab does not reach {label}")


def check_looks(page: Page) -> None:
    """Checks the accessibility in both colour schemes, wide and on a phone. The window ends wide and light."""
    for scheme, width in [("dark", 1360), ("dark", 320), ("light", 375), ("light", 1360)]:
        page.resize(width, 760)
        feature = {"name": "prefers-color-scheme", "value": scheme}
        page.command("Emulation.setEmulatedMedia", features=[feature])
        page.check_accessibility()
