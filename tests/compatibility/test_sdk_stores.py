"""The TypeScript SDK opens the stores of earlier releases, in Node.js and in Chromium.

Each release in tests/baseline has a directory `sdk-typescript`, and in `sdk-typescript.txt` what
that release showed of it.
"""

import contextlib
import json
import os
import pathlib
import sqlite3
import subprocess

import pytest
from browser import PROGRAM, chromium

ROOT = pathlib.Path(__file__).parents[2]
SCRIPTS = ROOT / "clients/typescript/test/stores"
NODE_JS = ["node", "--no-warnings"]
WRITTEN_RELEASE = os.environ.get("CARILLON_WRITE_BASELINE")
SECONDS_MAX = 110

# IndexedDB has the same records as SQLite. The database's name, version and table are those of
# 0.4.0, and so never change either.
SHOW_IN_BROWSER = """async (records, push) => {
  const request = indexedDB.open("carillon/ann", 1);
  request.onupgradeneeded = () => {
    const table = request.result.createObjectStore("records");
    for (const [key, value] of records)
      table.put(typeof value === "string" ? JSON.parse(value) : Uint8Array.from(value), key);
  };
  await new Promise(resolve => (request.onsuccess = resolve));
  request.result.close();
  return (await import("/test/stores/show.ts")).show(undefined, push);
}"""


def released_stores() -> list[pathlib.Path]:
    stores = sorted(ROOT.glob("tests/baseline/*/sdk-typescript"))
    assert stores, "tests/baseline has no store of the TypeScript SDK"
    return stores


def run(script: str, *arguments: object) -> None:
    subprocess.run([*NODE_JS, SCRIPTS / script, *arguments], check=True, timeout=SECONDS_MAX)


def test_baseline_store_opens_from_sqlite(request):
    if WRITTEN_RELEASE:
        run("write.ts", pathlib.Path(WRITTEN_RELEASE, "sdk-typescript"))
        return
    for store in released_stores():
        run("check.ts", store, f"http://{request.getfixturevalue('cluster').nodes[0].web}")


@pytest.mark.skipif(PROGRAM is None, reason="Chromium is not installed")
@pytest.mark.skipif(bool(WRITTEN_RELEASE), reason="the stores are being written")
def test_baseline_store_opens_from_indexeddb(tmp_path):
    for store in released_stores():
        address = f"{(store / 'chat.sqlite').as_uri()}?immutable=1"
        with contextlib.closing(sqlite3.connect(address, uri=True)) as database:
            rows = database.execute("SELECT key, value FROM records").fetchall()
        records, push = json.dumps(rows, default=list), (store / "push.json").read_text()
        command = [*NODE_JS, SCRIPTS / "serve.ts"]
        with (
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server,
            chromium(tmp_path / store.parent.name) as open_window,
        ):
            window = open_window(server.stdout.readline().decode().strip())
            script = f"({SHOW_IN_BROWSER})({records}, {push})"
            answer = window.command("Runtime.evaluate", expression=script, awaitPromise=True)
        assert "exceptionDetails" not in answer, answer
        assert answer["result"]["value"] == store.with_suffix(".txt").read_text(encoding="utf-8")
