#!/usr/bin/env bash
# Builds the package's archive in a directory, by default the current one, and prints its path for `npm install`.
set -euo pipefail
destination=$(cd "${1:-.}" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")"
../../scripts/build/require.sh node

./build.sh >&2
archive=$(npm pack --silent --pack-destination "$destination")
echo "$destination/$archive"
