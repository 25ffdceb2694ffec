#!/usr/bin/env bash
# Builds and lints the packages for application backends, and tests them against a secured node.
# Arguments go to pytest (for example: -k java).
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/scripts/environment.sh"
export CARILLON_NODE_BIN=${CARILLON_NODE_BIN:-$CARILLON_BIN_DIR/carillon-node}
export CARILLON_BACKEND_BUILD=$CARILLON_CACHE/backend PYTHONDONTWRITEBYTECODE=1

if [ ! -x "$CARILLON_NODE_BIN" ]; then
    echo "error: $CARILLON_NODE_BIN does not exist" >&2
    echo "  do:  run make build" >&2
    exit 1
fi
venv=$("$root/tests/compatibility/venv.sh")
"$root/scripts/build/require.sh" node
"$venv/bin/ruff" check --quiet --no-cache "$here"
"$venv/bin/ruff" format --quiet --no-cache --diff "$here"

# Parallel runs share the builds, and a run must not replace those that another one tests.
exec 9>"$CARILLON_BACKEND_BUILD.lock"
flock 9
"$here/build.sh" "$CARILLON_BACKEND_BUILD" python go java node
cd "$here/tests"
"$CARILLON_BACKEND_BUILD/python/app/venv/bin/python" -m pytest --quiet --maxfail 5 "$@"
