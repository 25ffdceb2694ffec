#!/usr/bin/env bash
# Runs all tests that need no Kubernetes, and prints one summary. `make test` builds the binaries first.
#   scripts/test/run.sh [NEXTEST-ARGUMENT]...
# With arguments, such as a part of a test's name, it runs only tests in Rust.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
# The exit code of nextest if it selects no test.
NO_TESTS_STATUS=4
if [[ ! ${CARILLON_TEST_SEED:-1} =~ ^[0-9]{1,18}$ ]]; then
    echo "error: CARILLON_TEST_SEED is '$CARILLON_TEST_SEED'; set it to a number of up to 18 digits" >&2
    exit 2
fi
results=$(mktemp -d)
# The reports of the last run stay, with the output of each test.
trap 'rm -rf "$CARILLON_CACHE/test-results"; mv "$results" "$CARILLON_CACHE/test-results"' EXIT
# New cases belong into `make soak`, so that a change is not blamed for an old bug.
export PROPTEST_RNG_SEED=${CARILLON_TEST_SEED:-1}

# suite NAME COMMAND...: records the output, the CPU time and the exit code for the summary.
suite() {
    local status=0
    tests/run-test.sh "$@" >"$results/$1.log" 2>&1 || status=$?
    echo $status >"$results/$1.status"
}

# These mostly wait, so they run beside the others. As a part of the pipeline they also get Ctrl-C.
other_suites() {
    suite other-clients tests/compatibility/run.sh --junit-xml "$results/other-clients.xml"
    suite metrics scripts/check/live-metrics.sh
    suite doctests cargo test $CARILLON_TESTED --locked --doc
}

status=0
{ [ $# != 0 ] || other_suites; } | run_nextest "$results/rust.xml" "$@" || status=$?
if [ $status = $NO_TESTS_STATUS ]; then
    echo "error: no test in Rust has '$*' in its name; tests/README.md lists the modules" >&2
    exit 2
fi
echo $status >"$results/rust.status"
scripts/test/summary.py "$results" $SECONDS
