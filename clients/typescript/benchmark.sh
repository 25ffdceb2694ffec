#!/usr/bin/env bash
# Measures the TypeScript SDK in Chromium against one node, and its size beside other chat SDKs.
#
#     clients/typescript/benchmark.sh [list] [timeline] [room] [size]
#
# It uses the node in $CARILLON_BIN_DIR: for figures to publish, that of scripts/build/release.sh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
. ../../scripts/environment.sh
../../scripts/build/require.sh node
[ $# != 0 ] || set -- list timeline room size

./build.sh
for part in "$@"; do
    node "benchmark/$part.ts"
done
