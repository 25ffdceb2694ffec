#!/usr/bin/env bash
# Builds the programs for `make run`, or all programs and tests, and shows the progress.
#   scripts/build.sh run|all
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/environment.sh

# Duration of a first build on two cores; docs/performance.md has the measurements.
declare -A MINUTES_ON_TWO_CORES=([run]=9 [all]=20)
declare -A SELECTION=(
    [run]="--package carillon-node --package carillon-cli --bins"
    [all]="$CARILLON_TESTED --all-targets"
)
what=${1:?usage: scripts/build.sh run|all}

echo "[1/2] tools and libraries"
scripts/install-tools.sh build
scripts/configure.sh
if [ -e "$CARGO_TARGET_DIR/debug/.fingerprint" ]; then
    echo "[2/2] compiling changes"
else
    cores=$(nproc)
    minutes=$(((MINUTES_ON_TWO_CORES[$what] * 2 + cores - 1) / cores))
    echo "[2/2] first build: about $minutes minutes on $cores cores; later builds compile only changes"
fi
read -ra selection <<<"${SELECTION[$what]}"
run_cargo build --locked "${selection[@]}"
