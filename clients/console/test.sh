#!/usr/bin/env bash
# Checks the console's bundle and types, and tests it in Chromium, with real nodes. Arguments go to vitest.
# With CARILLON_PAGE_FROM_FILES=1 the app comes from its built files, not from the node's binary.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
. ../../scripts/environment.sh
../../scripts/build/require.sh node
PATH=$PWD/node_modules/.bin:$PATH

./build.sh --check
node generate.mjs
tsc
prettier --check --log-level warn .
vitest run "$@"
