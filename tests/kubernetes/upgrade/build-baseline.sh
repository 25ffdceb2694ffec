#!/usr/bin/env bash
# Builds the baseline commit once, and prints its directory in the cache. That has the commit's files in source/,
# and its development programs in bin/.
#   BASELINE           another commit than that of tests/baseline/commit
#   BASELINE_BIN_DIR   a directory with programs of that commit; then nothing is built
set -euo pipefail
cd "$(dirname "$0")/../../.."
. scripts/environment.sh

PROGRAMS=(carillon-node carillon carillon-operator)

fail() {
    echo "error: $1" >&2
    echo "  do:  $2" >&2
    exit 1
}

wanted=${BASELINE:-$(cat tests/baseline/commit)}
if ! commit=$(git rev-parse --quiet --verify "$wanted^{commit}"); then
    [ "$(git rev-parse --is-shallow-repository)" != true ] ||
        fail "this clone is shallow, and lacks the baseline commit $wanted" "git fetch --unshallow"
    fail "this clone lacks the baseline commit $wanted" "fetch it, or set BASELINE to a commit of this clone"
fi
directory=$CARILLON_CACHE/baseline/$commit
mkdir -p "$directory"
exec 9>"$directory/lock"
flock 9
# What is incomplete stays in here.
work=$directory/work
rm -rf "$work"
mkdir -p "$work"/{source,bin,target/debug}
trap 'rm -rf "$work"' EXIT

if [ ! -d "$directory/source" ]; then
    git archive "$commit" | tar --extract --directory "$work/source"
    mv "$work/source" "$directory"
fi

# Copies the compiled libraries of others, which saves most of the build. Cargo compiles those again that differ in
# the baseline. It cannot tell two versions of our own crates apart, so these are left out.
seed() {
    [ -d "$CARGO_TARGET_DIR/debug/build" ] || return 0
    (cd "$CARGO_TARGET_DIR/debug" &&
        find build -mindepth 1 -maxdepth 1 ! -name '*carillon*' ! -name '*workspace?hack*' -print0 |
        xargs -0 cp --archive --parents --reflink=auto --target-directory "$work/target/debug")
}

if [[ -z ${BASELINE_BIN_DIR:-} && ! -d $directory/bin ]]; then
    echo "building the baseline ${commit:0:8}, once" >&2
    seed
    CARGO_TARGET_DIR=$work/target OPTIMIZE=0 "$directory/source/scripts/build/dev.sh" kubernetes >&2
    mv "${PROGRAMS[@]/#/$work/target/debug/}" "$work/bin"
    mv "$work/bin" "$directory"
fi
echo "$directory"
