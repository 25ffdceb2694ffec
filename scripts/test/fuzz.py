#!/usr/bin/env python3
"""Runs the targets of tests/fuzz with libFuzzer, one after the other. `scripts/build/dev.sh fuzz` builds the fuzzer.

Inputs that reach new code are kept in the cache, and the next run continues with them.
CARILLON_TEST_SEED sets the seed.
"""

import argparse
import os
import random
import re
import shutil
import string
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import quote_from_bytes

CORPUS = Path(__file__).resolve().parents[2] / "tests/fuzz/corpus"
# The fuzzer finds the files of this clone by it, as under cargo.
os.environ["CARGO_MANIFEST_DIR"] = str(CORPUS.parent)
CACHE = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon"))
FUZZER = Path(os.environ.get("CARGO_TARGET_DIR", CACHE / "target")) / "fuzz/fuzzer"
STATE = CACHE / "fuzz"
# Some targets write temporary files for each input.
MEMORY_DISK = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None

# The library also limits each allocation.
LIMITS = ["-max_len=4096", "-timeout=20", "-rss_limit_mb=1024"]
# A target of the short run ends at the first of these limits.
SHORT = ["-runs=20000", "-max_total_time=3"]
SHORT_SEED = 1
# Maximum size of a target's corpus in the repository.
CORPUS_BYTES_MAX = 16 << 10
# The lines of libFuzzer's output that say why an input failed.
REASON = re.compile(r"^(?:thread .* panicked at .*\n.*|memory allocation .*|.*ERROR: .*)", re.MULTILINE)
# The characters that a line of the corpus has as they are.
PLAIN = string.punctuation.replace("%", "")


def line_of(path):
    """An input as a line of the corpus or the regressions."""
    return quote_from_bytes(path.read_bytes(), PLAIN + " ") + "\n"


def call(target, arguments, temporary, **options):
    environment = os.environ | {"CARILLON_FUZZ_TARGET": target, "TMPDIR": str(temporary), "RUST_BACKTRACE": "0"}
    return subprocess.run([FUZZER, *LIMITS, *arguments], env=environment, **options)


def fuzz(target, arguments, temporary):
    """Runs a target, and prints its row of the table. Returns the report of its finding, or None."""
    log = STATE / f"{target}.log"
    with log.open("w") as output:
        arguments = [f"-artifact_prefix={STATE}/findings/{target}-", "-print_final_stats=1", *arguments]
        has_failed = call(target, arguments, temporary, stderr=output).returncode != 0
    text = log.read_text(errors="replace")
    executions = last_number(r"number_of_executed_units: (\d+)", text)
    edges = last_number(r" cov: (\d+)", text)
    print(f"{target:20}{executions:12,}{edges:8,}{has_failed:10}", flush=True)
    if not has_failed:
        return None
    report = f"== {target} failed; the whole log is {log}\n"
    report += "".join(line[:1000] + "\n" for line in REASON.findall(text))
    for path in re.findall(r"Test unit written to (.+)", text):
        report += f"repeat it with: CARILLON_FUZZ_TARGET={target} {FUZZER} {path}\n"
        report += f"after the fix, add this line to tests/fuzz/regressions/{target}:\n{line_of(Path(path))}"
    return report


def last_number(pattern, text):
    return int([0, *re.findall(pattern, text)][-1])


def save(target, known, found, temporary):
    """Replaces the corpus in the repository by inputs that reach edges which the seeds do not."""
    merged = temporary / "merged" / target
    shutil.copytree(known / "seeds", merged)
    seeds = set(merged.iterdir())
    arguments = ["-set_cover_merge=1", "-use_counters=0", merged, known / "corpus", found]
    call(target, arguments, temporary, check=True, capture_output=True)
    lines = sorted(map(line_of, set(merged.iterdir()) - seeds), key=lambda line: (len(line), line))
    while sum(map(len, lines)) > CORPUS_BYTES_MAX:
        lines.pop()
    (CORPUS / target).write_text("".join(sorted(lines)))


def run(options, temporary):
    known = temporary / "known"
    environment = os.environ | {"CARILLON_FUZZ_EXPORT": str(known)}
    exported = subprocess.run([FUZZER], env=environment, capture_output=True, text=True)
    if exported.returncode != 0:
        sys.exit(f"error: the fuzzer cannot write its seeds\n{exported.stderr}")
    names = sorted(path.name for path in known.iterdir())
    if unknown := set(options.targets) - set(names):
        sys.exit(f"error: there is no target {', '.join(unknown)}\n  do:  choose from {', '.join(names)}")
    targets = options.targets or names
    seed = os.environ.get("CARILLON_TEST_SEED") or (SHORT_SEED if options.short else random.randrange(1, 2**31))
    limits = SHORT if options.short else [f"-max_total_time={max(1, round(options.minutes * 60 / len(targets)))}"]
    (STATE / "findings").mkdir(parents=True, exist_ok=True)
    if not options.save:
        print(f"seed {seed}\n{'target':20}{'executions':>12}{'edges':>8}{'findings':>10}", flush=True)
    reports = []
    for target in targets:
        found = (temporary if options.short else STATE) / "found" / target
        found.mkdir(parents=True, exist_ok=True)
        if options.save:
            save(target, known / target, found, temporary)
        elif report := fuzz(target, [f"-seed={seed}", *limits, found, known / target], temporary):
            reports.append(report)
    if reports:
        sys.exit("\n".join(reports))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("targets", nargs="*", help="default: all")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--minutes", type=float, default=1, help="the time for all targets together")
    mode.add_argument("--short", action="store_true", help="a few seconds each, with a fixed seed and no cache")
    mode.add_argument("--save", action="store_true", help="update the corpus in the repository from the cache")
    options = parser.parse_args()
    if not FUZZER.exists():
        sys.exit(f"error: {FUZZER} does not exist\n  do:  run scripts/build/dev.sh fuzz")
    with tempfile.TemporaryDirectory(dir=MEMORY_DISK) as temporary:
        run(options, Path(temporary))


if __name__ == "__main__":
    main()
