#!/usr/bin/env bash
# Builds the web chat and /carillon.js into node/gateway/src/web/generated, which is committed so that
# `make run` needs no Node.js. Run it after a change of this app or of clients/typescript. With --check it
# only compares.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
"$here/../../scripts/build/require.sh" node

cd "$here/../typescript"
npm ls >/dev/null 2>&1 || npm ci
node "$here/build.mjs" "$@"
