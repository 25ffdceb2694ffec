#!/usr/bin/env bash
# Builds the programs for `make run`, `make run-kubernetes` or `make test`, all programs and tests, or the fuzzer.
#   scripts/build/dev.sh run|kubernetes|test|all|fuzz
# With OPTIMIZE=1, the first three build the optimized node of `make test-all`.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh

declare -A SELECTION=(
    [run]="$CARILLON_DEMO --bins"
    [kubernetes]="--package carillon-node --package carillon-cli --package carillon-operator --package carillon-kubectl --bins"
    # The simulation is a library that no package uses.
    [test]="$CARILLON_SHORT_TESTS --bins --lib"
    [all]="$CARILLON_TESTED --all-targets"
    # An example, so that its dependencies have the same features as those of the tests.
    [fuzz]="$CARILLON_TESTED --example fuzzer"
)
# Duration of a first build on two cores; docs/internals/build-times.md has the measurements.
declare -A MINUTES=([run-dev]="3 to 10" [test-dev]="1 to 12" [kubernetes-dev]="7 to 14" [all-test]="9 to 32")
what=${1:?usage: scripts/build/dev.sh run|kubernetes|test|all|fuzz}
if [[ ${OPTIMIZE:-0} != [01] ]]; then
    echo "error: OPTIMIZE is '$OPTIMIZE'; set it to 1 or 0" >&2
    exit 2
fi
case $what-${OPTIMIZE:-0} in
    all-* | run-1 | kubernetes-1 | test-1) profile=test ;;
    *) profile=dev ;;
esac

echo "[1/2] tools and libraries"
scripts/build/install-tools.sh build
scripts/build/configure.sh
built=$CARGO_TARGET_DIR/debug/.built-$what-$profile
if [ -e "$built" ]; then
    echo "[2/2] compiling changes"
else
    minutes=${MINUTES[$what-$profile]:-}
    echo "[2/2] first build${minutes:+: about $minutes minutes on two cores}; later builds compile only changes"
fi
export RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/scripts/build/rustc-for-tests.sh}
read -ra selection <<<"${SELECTION[$what]}"
if [ "$what" = fuzz ]; then
    # Cargo compiles everything again for another path of the wrapper. So the path depends on its text, not on the clone.
    wrapper=scripts/build/rustc-with-coverage.sh
    export RUSTC_WORKSPACE_WRAPPER=$CARGO_TARGET_DIR/fuzz/rustc-$(sha256sum <$wrapper | cut -c 1-16)
    [ -x "$RUSTC_WORKSPACE_WRAPPER" ] || install -D $wrapper "$RUSTC_WORKSPACE_WRAPPER"
fi
run_cargo build --locked --profile $profile "${selection[@]}"
touch "$built"
if [ "$what" = fuzz ]; then
    # The next build of all tests replaces the example by one without coverage.
    install -D "$CARGO_TARGET_DIR/debug/examples/fuzzer" "$CARGO_TARGET_DIR/fuzz/fuzzer"
elif [ "$what-$profile" = run-dev ]; then
    echo "The nodes are not optimized. For faster ones: make run OPTIMIZE=1"
fi
