#!/usr/bin/env bash
# Runs all checks of the source, the fast ones first. docs/internals/checks.md lists them.
set -euo pipefail
. scripts/environment.sh
cache=$CARILLON_CACHE
cargo fmt --all --check
# A check that finds nothing may be broken. So each one first has to find the mistakes in its own examples.
for check in scripts/check/layers.py scripts/check/words.py scripts/check/contract.sh; do
    "$check" --self-test
done
scripts/check/layers.py --check
scripts/check/words.py
git ls-files -z '*.md' | xargs -0 "$cache/bin/lychee" --offline --include-fragments --no-progress
# Comments, error texts and alerts name pages, too. The README also links to the pages of other projects.
git grep --text -ohE 'docs/[A-Za-z0-9/_-]+\.md(#[a-z0-9_-]+)?' -- ':!README.md' | sort -u |
    sed "s|.*|[page](<file://$PWD/&>)|" |
    "$cache/bin/lychee" --offline --include-fragments --no-progress --default-extension md -
# Comments also name decisions by their numbers alone.
numbers=$(git grep -IohiE '(decisions? |\()0[0-9]{3}\b' -- ':!tests/baseline' ':!*/released/*' | tr -dc '0-9\n' | sort -u)
for number in $numbers; do
    if ! compgen -G "docs/internals/decisions/$number-*.md" >/dev/null; then
        echo "error: decision $number does not exist" >&2
        echo "  do:  correct or remove each reference that \`git grep -w $number\` finds" >&2
        exit 1
    fi
done
if git grep -n 'env!("CARGO_MANIFEST_DIR")' -- '*.rs' >&2; then
    echo "error: clones share their build output, so this path may be that of another clone" >&2
    echo "  do:  use a relative path, or read the variable at run time" >&2
    exit 1
fi
scripts/check/contract.sh
scripts/check/base-images.sh
scripts/release/version.py --check
scripts/build/unify-features.py --check
scripts/build/rocksdb.sh --check
tests/planted-bugs.py --check
run_cargo clippy --workspace --all-targets --locked --quiet -- -D warnings
scripts/check/core-is-pure.sh
"$cache/bin/cargo-deny" --log-level error --locked check licenses bans sources
for what in programs library; do
    scripts/release/licences.py $what >/dev/null
done
scripts/check/advisories.sh
echo "lint: ok"
