#!/usr/bin/env bash
# Builds, lints and tests the TypeScript SDK, and builds its runners. Needs `make build` and Chromium.
# Arguments go to vitest (for example: test/model.test.ts).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
. ../../scripts/environment.sh
../../scripts/build/require.sh node
PATH=$PWD/node_modules/.bin:$PATH
command -v "${CHROMIUM:-chromium}" >/dev/null || ../../scripts/build/install-tools.sh clients

./build.sh
node scripts/build-runners.mjs
tsc
prettier --check --log-level warn .
vitest run "$@"
