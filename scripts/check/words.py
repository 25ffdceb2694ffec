#!/usr/bin/env python3
"""Checks that replaced terms do not return.

    scripts/check/words.py              checks pages, comments, texts and names in the code
    scripts/check/words.py --self-test  checks that the script finds old terms

Vale checks the prose: .vale.ini and scripts/check/styles/Carillon have its rules. NAMES has the rules for identifiers.
"""

import functools
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

CACHE = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon"))
PROSE = ["*.md", "*.rs", "*.proto", "*.js", "*.py"]
# This script and Vale's rules have the old names themselves.
CODE = ["*.rs", "*.proto", "*.js", "*.mjs", "*.html", "*.py", "*.sh", "*.go", "*.yaml", "*.yml", "*.tpl"]
CODE += ["*.toml", "*.json", "*.txt", ":!scripts/check/words.py", ":!scripts/check/styles"]
# Generated from the contract, whose own names are checked.
CODE += [":!*.pb.go"]
# The built web chat has the code of other projects.
BUNDLES = [":!node/gateway/src/web/generated", ":!node/console/src/generated"]

# Old names, and the terms that replaced them. A regular expression matches whole words of an identifier in
# any style: `disk short` finds `DiskShort`, `DISK_SHORT` and `is-disk-short`. With ^ and $ it matches a
# whole identifier.
NAMES = {
    r"steer(s|ing)?": "controller",
    r"standings?(?! by)": "node_state, or large_group_summary",
    r"kick(s|ed)?": "disconnect",
    r"hindrances?|unrest": "blocker",
    r"misunderstood": "…Error",
    r"given? up": "lost, mark_lost",
    r"anew": "recreate, rebuild",
    r"forget (node|user)": "remove_node, erase_user",
    r"server keys?": "api_key",
    r"thaw|frozen|(freeze|absorb) shard": "prepare_merge, commit_merge, roll_back_merge",
    r"upto": "through",
    r"notice (kind|seq)": "system_message",
    r"authority (file|cert|certificate)": "ca",
    # Operating systems refuse connections, and so do the ports of a node.
    r"^(?!.*connection).*\brefus(e[sd]?|als?)": "reject, dead_letter, or …Error",
    r"moment": "what the time is for: target_time",
    r"look (interval|every)": "poll_interval",
    r"healing": "recovering",
    r"as wanted": "as_expected",
    r"not owner": "INSUFFICIENT_ROLE",
    r"(get|set) policy|trigger snapshot": "GetClusterSettings, FlushShard",
    r"disk short": "disk_pressure",
    r"^(who|whom|whose|what|nothing|nobody|somebody|everybody) \w+ \w+": "a subject: banned_user_cannot_join",
}
# Old names of types. They are ordinary words in a sentence, so only this spelling counts.
TYPES = "Lead Beat Notice Whom Whose Fate Wish Wishes Asked Wanted Kept Sighting Undone Denied".split()
# Old names of the Kubernetes kinds, also in pages. Alerts and crates keep the product's name as their prefix.
KINDS = re.compile(r"\b(?:(?i:carillon(?:cluster|backup(?:schedule)?)(?:s|spec|status)?)|ccl|cbk|cbs)\b")

# Phrases in comments and texts that have a word of NAMES in another meaning.
PHRASES = re.compile(
    r"connections? refused|refus\w+ connections?|(a|same|that) moment|applicationServerKey", re.IGNORECASE
)
IDENTIFIER = re.compile(r"[A-Za-z_]\w*(?:-\w+)*")
WORD = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|\d+")
ANY_NAME = re.compile(rf"\b(?:{'|'.join(NAMES)})\b")


def tracked(patterns):
    """The files of the repository that match a pattern."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--", *patterns, *BUNDLES], check=True, capture_output=True, text=True
    )
    return [Path(file) for file in listed.stdout.split("\0") if file and Path(file).exists()]


def check_prose(files):
    """The old terms in prose, as lines for the reader."""
    vale = CACHE / "bin/vale"
    if not vale.exists():
        sys.exit("error: Vale is not installed\n  do:  run scripts/build/install-tools.sh lint")
    config = Path(__file__).resolve().parents[2] / ".vale.ini"
    checked = subprocess.run(
        [vale, "--config", config, "--output", "line", *files], capture_output=True, text=True, check=False
    )
    if checked.returncode not in (0, 1) or checked.stderr:
        sys.exit(f"error: Vale failed\n{checked.stdout}{checked.stderr}")
    return checked.stdout.splitlines()


@functools.cache
def replacement(name):
    """The term that replaced an identifier, or None."""
    if name in TYPES:
        return "a noun for the role"
    words = " ".join(WORD.findall(name)).lower()
    if ANY_NAME.search(words):
        return next(term for pattern, term in NAMES.items() if re.search(rf"\b(?:{pattern})\b", words))
    return None


def check_names(files):
    """The old identifiers in code."""
    errors = []
    for file in files:
        text = PHRASES.sub("", file.read_text())
        for name in sorted(set(IDENTIFIER.findall(text))):
            if term := replacement(name):
                line = text.count("\n", 0, re.search(rf"\b{name}\b", text).start()) + 1
                errors.append(f"{file}:{line}: '{name}' is an old name; use '{term}'")
    return errors


def check_kinds(files):
    """The old names of the Kubernetes kinds."""
    return [
        f"{file}:{number}: '{name}' is an old name; use ImCluster, ImBackup or ImBackupSchedule"
        for file in files
        for number, line in enumerate(file.read_text().splitlines(), 1)
        for name in KINDS.findall(line)
    ]


def self_test():
    bad = "The steering forgets somebody."
    good = "`steering` is code. The node refuses connections."
    with tempfile.TemporaryDirectory() as directory:
        files = []
        for name, text in [
            ("a.md", f"# Title\n\n{bad}\n\n{good}\n"),
            (
                "a.rs",
                f'/// {bad} It was given\n/// up.\n///\n/// {good}\nfn a() {{ b("{bad}", "anew") }} // {good}\n',
            ),
            ("a.proto", f"// {bad}\nmessage A {{}} // {good}\n"),
        ]:
            files.append(Path(directory) / name)
            files[-1].write_text(text)
        errors = "\n".join(check_prose(files))
    for file, count in [("a.md", 3), ("a.rs", 7), ("a.proto", 3)]:
        assert errors.count(f"/{file}:") == count, errors
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "a.rs"
        file.write_text(
            "fn controller() {}\nstruct SteeringLoop;\nfn plan_standings() { kickoff() }\n"
            "struct JoinRefused;\nfn moment() {} // A moment ago: connection refused.\n"
            "let connections_refused = 1;\n"
        )
        errors = check_names([file])
    assert len(errors) == 4 and any("a.rs:2: 'SteeringLoop'" in error for error in errors), errors
    for name in "SetStanding UserKicked GIVEN_UP FORGET_USER ERROR_REFUSED server-key Kept".split():
        assert replacement(name), name
    for name in "outstanding ConnectionRefused kept standing_by momentum".split():
        assert not replacement(name), name
    assert len(KINDS.findall("CarillonClusterSpec, carillonbackups.carillon.dev, get ccl")) == 3
    assert not KINDS.search("ImCluster, a Carillon cluster, CarillonClusterNotReady, carillon_backup")
    print("scripts/check/words.py finds old terms")


def main():
    if sys.argv[1:] == ["--self-test"]:
        return self_test()
    errors = check_prose(tracked(PROSE)) + check_names(tracked(CODE)) + check_kinds(tracked(["*.md", *CODE]))
    if errors:
        sys.exit(
            "\n".join(errors)
            + "\nerror: replaced terms returned\n"
            + "  do:  use the terms above. Exceptions are in .vale.ini, and in NAMES in scripts/check/words.py"
        )
    print("no replaced terms")


if __name__ == "__main__":
    main()
