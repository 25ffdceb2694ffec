#!/usr/bin/env bash
# Builds the programs for `make run` or `make run-kubernetes`, all programs and tests, or the fuzzer.
#   scripts/build/dev.sh run|kubernetes|all|fuzz
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh

# Duration of a first build on two cores; docs/internals/build-times.md has the measurements. The fuzzer is a part of all.
declare -A MINUTES_ON_TWO_CORES=([run]=9 [kubernetes]=12 [all]=20 [fuzz]=20)
declare -A SELECTION=(
    [run]="--package carillon-node --package carillon-cli --bins"
    [kubernetes]="--package carillon-node --package carillon-cli --package carillon-operator --package carillon-kubectl --bins"
    [all]="$CARILLON_TESTED --all-targets"
    # An example, so that its dependencies have the same features as those of the tests.
    [fuzz]="$CARILLON_TESTED --example fuzzer"
)
what=${1:?usage: scripts/build/dev.sh run|kubernetes|all|fuzz}

echo "[1/2] tools and libraries"
scripts/build/install-tools.sh build
scripts/build/configure.sh
if [ -e "$CARGO_TARGET_DIR/debug/.fingerprint" ]; then
    echo "[2/2] compiling changes"
else
    cores=$(nproc)
    minutes=$(((MINUTES_ON_TWO_CORES[$what] * 2 + cores - 1) / cores))
    echo "[2/2] first build: about $minutes minutes on $cores cores; later builds compile only changes"
fi
read -ra selection <<<"${SELECTION[$what]}"
if [ "$what" = fuzz ]; then
    # Cargo compiles everything again for another path of the wrapper. So the path depends on its text, not on the clone.
    wrapper=scripts/build/rustc-with-coverage.sh
    export RUSTC_WORKSPACE_WRAPPER=$CARGO_TARGET_DIR/fuzz/rustc-$(sha256sum <$wrapper | cut -c 1-16)
    [ -x "$RUSTC_WORKSPACE_WRAPPER" ] || install -D $wrapper "$RUSTC_WORKSPACE_WRAPPER"
fi
run_cargo build --locked "${selection[@]}"
if [ "$what" = fuzz ]; then
    # The next build of all tests replaces the example by one without coverage.
    install -D "$CARGO_TARGET_DIR/debug/examples/fuzzer" "$CARGO_TARGET_DIR/fuzz/fuzzer"
fi
