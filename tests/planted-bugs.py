#!/usr/bin/env python3
"""Plants bugs in a copy of the node, and shows which test finds each. `make planted-bugs` runs it.

    tests/planted-bugs.py           fails if a bug stays unnoticed
    tests/planted-bugs.py --check   only checks that each bug still fits the code

The node's own source has no switches for them, so no release can contain one. The copy is built once with
all bugs, and the name of its executable selects one.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple


class Bug(NamedTuple):
    test: str
    file: str
    old: str
    # `BUG` is true if this bug is selected.
    new: str


BUGS = {
    "no-sync": Bug(
        "power::writes_survive_power_cuts",
        "node/log/src/writer.rs",
        "file.sync()?;",
        "if !BUG { file.sync()?; }",
    ),
    # Replicas count an entry for the majority before they have stored it.
    "acknowledgement-before-commit": Bug(
        "power::writes_wait_for_the_syncs_of_a_majority",
        "node/raft/src/log.rs",
        "self.group.append(records, done).map_err(failed)",
        """if BUG { let queued = self.group.append(records, |_| ()); done(Ok(())); queued }
        else { self.group.append(records, done) }.map_err(failed)""",
    ),
    "no-deduplication": Bug(
        "power::writes_survive_power_cuts",
        "node/core/src/timeline/apply/sending.rs",
        "= dedup.get(view) {",
        "= dedup.get(view).filter(|_| !BUG) {",
    ),
    "purge-before-flush": Bug(
        "power::writes_survive_power_cuts",
        "node/store/src/store.rs",
        'self.engine.hit("store.before_flush");',
        'self.engine.hit("store.before_flush"); if BUG { return Ok(applied); }',
    ),
    "read-without-read-index": Bug(
        "partitions::cluster_survives_isolated_leader",
        "node/raft/src/group/read.rs",
        "let (sender, receiver) = oneshot::channel();",
        "if BUG { return Ok(()); } let (sender, receiver) = oneshot::channel();",
    ),
    "offload-before-durable": Bug(
        "power::objects_in_directories_survive_a_power_cut",
        "node/objects/src/lib.rs",
        ".with_fsync(true)",
        ".with_fsync(!BUG)",
    ),
}
PROGRAM = "carillon-node-with-bugs"


def planted_files():
    """Returns the new text of each changed file."""
    files = {}
    for name, bug in BUGS.items():
        text = files.get(bug.file) or Path(bug.file).read_text()
        if text.count(bug.old) != 1:
            sys.exit(f"error: {bug.file} does not have `{bug.old}` once\n  do:  update {name} in {sys.argv[0]}")
        is_selected = f'std::env::args().next().unwrap().ends_with("/{name}")'
        files[bug.file] = text.replace(bug.old, bug.new.replace("BUG", is_selected))
    manifest = "node/server/Cargo.toml"
    files[manifest] = f'{Path(manifest).read_text()}\n[[bin]]\nname = "{PROGRAM}"\npath = "src/main.rs"\n'
    return files


def build(copy):
    planted = planted_files()
    listed = subprocess.check_output(["git", "ls-files", "--cached", "--others", "--exclude-standard"], text=True)
    for file in filter(os.path.isfile, [*listed.splitlines(), ".cargo/local.toml"]):
        content = planted[file].encode() if file in planted else Path(file).read_bytes()
        if not (copy / file).exists() or (copy / file).read_bytes() != content:
            (copy / file).parent.mkdir(parents=True, exist_ok=True)
            (copy / file).write_bytes(content)
            shutil.copymode(file, copy / file)
    # With a wrapper, cargo keeps these crates apart from the real ones, and shares the dependencies.
    command = f"RUSTC_WORKSPACE_WRAPPER=env cargo build --locked -p carillon-node -p carillon-cli --bin {PROGRAM}"
    subprocess.run(command, shell=True, cwd=copy, check=True)


def run_tests(node, tests):
    """Runs tests with the node under this name. Returns whether they pass, and their output."""
    node.unlink(missing_ok=True)
    node.symlink_to(Path(os.environ["CARGO_TARGET_DIR"], "debug", PROGRAM))
    environment = os.environ | {"CARILLON_NODE_BIN": str(node)}
    ran = subprocess.run(["scripts/test/run.sh", "all", "--", "--exact", *tests], env=environment, capture_output=True, text=True)
    return ran.returncode == 0, ran.stdout


def main():
    if sys.argv[1:] == ["--check"]:
        planted_files()
        return print("the planted bugs fit the code")
    work = Path(os.environ["CARILLON_CACHE"], "planted-bugs")
    build(work / "source")
    passes, output = run_tests(work / "no-bug", {bug.test for bug in BUGS.values()})
    if not passes:
        sys.exit(f"{output}error: the tests fail without a planted bug")
    missed = []
    for name, bug in BUGS.items():
        _, output = run_tests(work / name, [bug.test])
        if failure := re.search(rf"^FAILED: \S+ {bug.test}\n(.*)", output, re.MULTILINE):
            print(f"{name}: found by {bug.test}\n{failure[1][:300]}", flush=True)
        else:
            missed.append(name)
    if missed:
        sys.exit(f"error: the tests did not find: {', '.join(missed)}")
    print(f"the tests found all {len(BUGS)} bugs")


if __name__ == "__main__":
    main()
