#!/usr/bin/env bash
# Fails if a node's code reads the wall clock instead of the cluster time. A wrong clock would affect it.
set -euo pipefail
cd "$(dirname "$0")/.."
allowed=(
    # Programs for users, and tests.
    ':!clients/tools/bench' ':!clients/tools/cli' ':!clients/rust' ':!clients/tools/import-export' ':!clients/tools/bench' ':!*tests*'
    # The source of the cluster time, and the default for programs without one.
    ':!node/base/src/clock/machine.rs' ':!node/auth/src/tls.rs'
    # Traces belong beside the logs of the machine.
    ':!node/base/src/trace.rs'
    # A jump only makes an upload start again.
    ':!node/services/src/cold/upload.rs'
)
if git grep -nE '(SystemTime|Timestamp|Zoned|Utc)::now|UNIX_EPOCH\.elapsed' -- 'node/*.rs' "${allowed[@]}" >&2; then
    echo "error: these lines read the wall clock; use carillon_base::clock instead" >&2
    exit 1
fi
echo "wall clock: ok"
