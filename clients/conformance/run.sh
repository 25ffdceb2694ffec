#!/usr/bin/env bash
# Plays the scenarios with the runners, which each SDK's test.sh has built. Arguments go to pytest
# (for example: -k "rust and outbox").
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../../scripts/environment.sh"
export CARILLON_NODE_BIN=${CARILLON_NODE_BIN:-$CARILLON_BIN_DIR/carillon-node}
if [ ! -x "$CARILLON_NODE_BIN" ]; then
    echo "error: $CARILLON_NODE_BIN does not exist" >&2
    echo "  do:  build it with 'make build', or set CARILLON_NODE_BIN" >&2
    exit 1
fi
venv=$("$here/../../tests/compatibility/venv.sh")
cd "$here"
PYTHONDONTWRITEBYTECODE=1 exec "$venv/bin/python" -m pytest "$@"
