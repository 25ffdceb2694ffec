#!/usr/bin/env bash
# Removes what a killed test bed has left. Fails if the test bed still runs.
set -euo pipefail
here=$(cd "$(dirname "$0")/.." && pwd)
. "$here/lib/settings.sh"

[ -d "$RUN" ] || exit 0
if ours "$(cat "$RUN/control-plane/apiserver.pid" 2>/dev/null)"; then
    fail "the test bed is already running" "$here/down"
fi
say "removing the remains of an earlier test bed"
"$here/down"
