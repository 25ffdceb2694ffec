#!/usr/bin/env bash
# Builds the console into node/console/src/generated, which is committed so that `make run` needs no Node.js.
# Run it after a change of this app, of clients/typescript or of a runbook. With --check it only compares.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
../../scripts/build/require.sh node

for package in ../typescript .; do
    (cd "$package" && { npm ls >/dev/null 2>&1 || npm ci; })
done
node build.mjs "$@"
