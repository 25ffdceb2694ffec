#!/usr/bin/env bash
# Tests the web chat, the React components and the tutorial in Chromium, with real nodes. Arguments go to
# pytest. With CARILLON_PAGE_FROM_FILES=1 the page comes from its built files, not from the node's binary.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
source "$root/scripts/environment.sh"
"$root/scripts/build/require.sh" node
venv=$("$root/tests/compatibility/venv.sh")
export CARILLON_NODE_BIN=${CARILLON_NODE_BIN:-$CARILLON_BIN_DIR/carillon-node} PYTHONDONTWRITEBYTECODE=1

"$here/build.sh" --check
cd "$root/clients/typescript"
npm run --silent build
npx prettier --config package.json --check --log-level warn "$here"
cd "$here/tests"
"$venv/bin/ruff" check --quiet --no-cache .
"$venv/bin/ruff" format --quiet --no-cache --check .
exec "$venv/bin/python" -m pytest "$@"
