#!/usr/bin/env bash
# Compiles the package and its runner on Linux. Exits with 77 if this machine cannot run Swift.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
. clients/swift/environment.sh
obstacle=$(swift_obstacle)
if [ -n "$obstacle" ]; then
    printf 'skipped: Swift, because %s\n  do:  on Linux, install Swift 6, and put it on PATH\n' "$obstacle" >&2
    exit 77
fi
clients/swift/install.sh
clients/swift/build.sh --debug
