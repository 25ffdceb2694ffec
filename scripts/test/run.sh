#!/usr/bin/env bash
# Runs tests that need no Kubernetes, and prints one summary. `make test` and `make test-all` build them first.
#   scripts/test/run.sh short|rest|simulations|all [NEXTEST-ARGUMENT]...
# short is `make test`, unoptimized unless OPTIMIZE=1. simulations are the longest tests, rest is all others,
# and all is the three together.
# With arguments, such as a part of a test's name, it runs only tests in Rust. short then selects among all
# tests of its programs.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
# The exit code of nextest if it selects no test.
NO_TESTS_STATUS=4
# The tests of `make test`: the rules, the operator's plans, the contract, and one scenario for each main
# promise. A new feature adds no scenario here, so that the run stays short.
SHORT='binary(core_tests) | binary(plan) | binary(protocol) | binary(sessions)
    | binary_id(carillon-tests::cluster) & (
        test(=node_failures::writes_survive_leader_kill_in_real_time)
        | test(=power::writes_survive_power_cuts)
        | test(=partitions::cluster_survives_isolated_leader)
        | test(=splits::returning_node_gets_both_split_shards_as_snapshots)
        | test(=tiers::offloaded_messages_can_be_read_and_changed)
        | test(=backup::restore_into_different_cluster_size)
        | test(=upgrades::cluster_is_upgraded_node_by_node_and_finalized))'
# The longest simulations, which are a job of their own in CI. The soak is as long, but stays in the rest: its
# one seed covers many faults at once.
SIMULATIONS='binary_id(carillon-tests::cluster) & (
    test(=archive::chain::each_damaged_object_gives_a_real_history_or_an_error)
    | test(=year::storage_and_work_stay_bounded_for_120_days)
    | test(=year::passes_finish_with_slow_reads_and_daily_restarts_for_70_days)
    | test(=store_crashes::data_survives_crashes_during_offload_backup_and_restore)
    | test(=faults::cluster_stays_available_during_each_fault))'
LEFT_OUT='== not run: the unit tests, the tests of Raft, the log, the store and the meta group, the other scenarios,
== the attacks, the command line, and the clients in other languages. To run everything: make test-all'

size=${1:-}
case $size-${OPTIMIZE:-0} in
    short-0) TEST_PROGRAMS="$CARILLON_SHORT_TESTS --cargo-profile dev" command='make test' ;;
    short-*) TEST_PROGRAMS=$CARILLON_SHORT_TESTS command='make test-all' ;;
    rest-* | simulations-* | all-*) command='make test-all' ;;
    *)
        echo "usage: scripts/test/run.sh short|rest|simulations|all [NEXTEST-ARGUMENT]..." >&2
        exit 2
        ;;
esac
shift
# A seed repeats a run only with the same build, so a failure prints the command for this one.
export CARILLON_TEST_COMMAND=$command
# `named` has the filters whose tests must all run.
filter=() named=
if [[ $size = short && $# = 0 ]]; then
    filter=(--filterset "$SHORT") named=$SHORT
elif [ "$size" = rest ]; then
    filter=(--filterset "not (($SHORT) | ($SIMULATIONS))")
elif [ "$size" = simulations ]; then
    filter=(--filterset "$SIMULATIONS") named=$SIMULATIONS
elif [ "$size" = all ]; then
    named="$SHORT $SIMULATIONS"
fi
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
{ [[ $# != 0 || $size = short || $size = simulations ]] || other_suites; } | run_nextest "$results/rust.xml" "${filter[@]}" "$@" || status=$?
if [[ $status = "$NO_TESTS_STATUS" && $# != 0 ]]; then
    echo "error: no test in Rust has '$*' in its name; tests/README.md lists the modules" >&2
    [ "$size" != short ] || echo "  do:  search all test programs: make test-all TESTS='$*'" >&2
    exit 2
fi
echo $status >"$results/rust.status"
scripts/test/summary.py "$results" $SECONDS
[ $# = 0 ] || exit 0

# Nextest ignores a name that matches no test.
for scenario in $(grep -oP 'test\(=\K[^)]+' <<<"$named"); do
    if ! grep -qF "name=\"$scenario\"" "$results/rust.xml"; then
        echo "error: the scenario $scenario has not run; correct its name in $0" >&2
        exit 1
    fi
done
case $size in
    short) echo "$LEFT_OUT" ;;
    rest) echo '== not run: the tests of make test, and those of make test-all SUITE=simulations' ;;
esac
