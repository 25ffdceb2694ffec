#!/usr/bin/env python3
"""Runs cargo so that it compiles only the changes since the last build, also in a new clone.

The scripts use it only if CI is set, because it changes the times of files.

    CARGO_TARGET_DIR=… scripts/build/cargo.py build …

Cargo detects changes by the modification times of files, and in a new clone all of them are new. So this
script stores the hash and the time of each file beside the build output. At the next build it restores the
times of unchanged files, and sets all others to the current time, since a clone may be older than the last
build.

If cargo has run without this script since then, its output is newer. Then the script restores no times, and
cargo recompiles all code of the project.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

# The files at the start of the last build, by path: [hash, time in ns].
BUILT = "file-times.json"
PROGRESS_INTERVAL_S = 60


def contents():
    """The hash and the time of each file that git does not ignore."""
    listed = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    paths = subprocess.run(listed, check=True, capture_output=True, text=True).stdout
    paths = [path for path in paths.split("\0") if path and os.path.isfile(path)]
    hashed = ["git", "hash-object", "--no-filters", "--stdin-paths"]
    hashes = subprocess.run(
        hashed, input="\n".join(paths), check=True, capture_output=True, text=True
    )
    hashes = hashes.stdout.split()
    return {path: [one, os.stat(path).st_mtime_ns] for path, one in zip(paths, hashes, strict=True)}


def is_newest(built, target):
    """Whether cargo has compiled none of our crates since."""
    marks = (target / "debug" / "build").glob("carillon-*/*/fingerprint/invoked.timestamp")
    return all(mark.stat().st_mtime_ns <= built.stat().st_mtime_ns for mark in marks)


def give_back(files, known):
    """Restores the times of unchanged files."""
    for path, file in files.items():
        before = known.get(path)
        is_same = before is not None and before[0] == file[0]
        file[1] = before[1] if is_same else time.time_ns()
        os.utime(path, ns=(file[1], file[1]))


def run_cargo(arguments):
    """Returns the exit code. Prints the elapsed time, because one large crate can take minutes."""
    cargo = subprocess.Popen(["cargo", *arguments])
    started = time.monotonic()
    # In a terminal, the line replaces the progress bar of cargo, which draws it again.
    clear = "\r\033[K" if sys.stderr.isatty() else ""
    while True:
        try:
            return cargo.wait(PROGRESS_INTERVAL_S)
        except subprocess.TimeoutExpired:
            print(f"{clear}{'Elapsed':>12} {(time.monotonic() - started) / 60:.0f} min", file=sys.stderr)
        except KeyboardInterrupt:
            # Cargo received the signal, too, and exits.
            pass


def main():
    target = Path(os.environ["CARGO_TARGET_DIR"])
    built = target / BUILT
    files = contents()
    if built.exists() and is_newest(built, target):
        give_back(files, json.loads(built.read_text()))
    code = run_cargo(sys.argv[1:])
    # Omit files that changed during the build: cargo may have compiled the old or the new content.
    kept = {
        path: file
        for path, file in files.items()
        if os.path.isfile(path) and os.stat(path).st_mtime_ns == file[1]
    }
    target.mkdir(parents=True, exist_ok=True)
    new = built.with_suffix(".new")
    new.write_text(json.dumps(kept))
    new.replace(built)
    return code


if __name__ == "__main__":
    sys.exit(main())
