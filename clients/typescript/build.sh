#!/usr/bin/env bash
# Installs the tools if they are missing or outdated, and builds the package into dist.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
../../scripts/build/require.sh node

npm ls >/dev/null 2>&1 || npm ci
npm run --silent build
