#!/usr/bin/env bash
# Builds the runner `old_node` from Git's history. Needs `clients/typescript/build.sh`, for its bundler.
# Exits with 77 if the clone lacks the commit.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
# The previous release. Apps with its SDK must work with every later node.
COMMIT=$(cat tests/baseline/commit)
out=$CARILLON_CACHE/clients/old-node

if ! git cat-file -e "$COMMIT^{commit}" 2>/dev/null; then
    printf 'skipped: the old client, because this clone lacks the commit %s\n' "$COMMIT" >&2
    echo "  do:  git fetch --unshallow" >&2
    exit 77
fi
rm -rf "$out"
mkdir -p "$out"
git archive "$COMMIT:clients/typescript" src test/runner | tar --extract --directory "$out"
clients/typescript/node_modules/.bin/esbuild "$out/test/runner/node.ts" \
    --bundle --platform=node --format=esm --log-level=warning --outfile="$out/runner.mjs"
