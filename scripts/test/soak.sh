#!/usr/bin/env bash
# Runs tests/cluster/soak.rs with new seeds on all cores, and prints what was injected and which seeds failed.
#   scripts/test/soak.sh MINUTES [TEST]
# The model tests come first, and some seeds age a cluster instead (tests/cluster/year.rs).
# With TEST, a full name in tests/cluster, only that test runs.
# Ctrl-C prints the results so far.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
MODEL_RUNS=10
# The tests outside of tests/cluster that draw their cases from a seed.
RANDOM_TESTS='binary(search) | binary(agreement) | binary(chunks)
    | test(/^(cluster::chaos|model|mutations|placement)::|random|accepted_content_can|leaves_prefix/) & !package(carillon-tests)'
# This many seeds together must reach each fault and each failpoint.
COVERAGE_SEEDS=400
# The first two cores age a cluster with their first seed, and then with one in this many.
YEAR_EVERY=200
# These take turns, and each of the two cores begins with another one.
year_tests=(
    "${2:-year::storage_and_work_stay_bounded_for_400_days}"
    "${2:-year::passes_finish_with_slow_reads_and_daily_restarts_for_420_days}"
)
minutes=${1:?usage: scripts/test/soak.sh MINUTES [TEST]}
test=${2:-soak::cluster_survives_random_combinations_of_faults}
executable=$(cargo test $CARILLON_TESTED --locked --no-run --test cluster 2>&1 |
    sed -n 's|.* cluster/main.rs (\(.*\))$|\1|p')
logs=$CARILLON_CACHE/soak/$(date +%Y%m%d-%H%M%S)
mkdir -p "$logs"
echo "logs: $logs"
# `make test-all` runs about a tenth of the cases of the model tests, and always the same.
if [ -z "${2:-}" ]; then
    CARILLON_TEST_SOAK=1 run_nextest "$logs/plans.xml" simulated_clusters_ members_are_bounded rotations_complete
    for _ in $(seq $MODEL_RUNS); do
        seed=$SRANDOM
        echo "models with seed $seed; to repeat a test: CARILLON_TEST_SEED=$seed make test-all TESTS=NAME"
        CARILLON_TEST_SEED=$seed PROPTEST_RNG_SEED=$seed run_nextest "$logs/models.xml" --filterset "$RANDOM_TESTS"
    done
fi
SECONDS=0
cd tests

run_seeds() {
    local seed result name runs=0
    while [[ $SECONDS -lt $((minutes * 60)) && ! -e $logs/stop ]]; do
        seed=$SRANDOM result=passed name=$test
        (($1 > 2 || runs++ % YEAR_EVERY)) || name=${year_tests[($1 - 1 + runs / YEAR_EVERY) % 2]}
        # In a session of their own, the nodes do not get Ctrl-C.
        CARILLON_TEST_SEED=$seed NEXTEST_TEST_GLOBAL_SLOT=$1 setsid --wait ./run-test.sh simulation "$executable" \
            --exact "$name" --include-ignored --nocapture >"$logs/$seed" 2>&1 || result=failed
        if grep -E 'SKIPPED: |^running 0 tests|^NOTE: ran in real time' "$logs/$seed"; then
            result=failed
            : >"$logs/stop"
        fi
        mv "$logs/$seed" "$logs/$seed.$result"
        echo "$((SECONDS / 60)) of $minutes min: seed $seed $result"
    done
}

trap ': >"$logs/stop"' INT TERM
for core in $(seq "$(parallel_tests)"); do
    (trap '' INT && run_seeds "$core") &
done
until wait; do echo "waiting for the running seeds"; done

shopt -s nullglob
echo "== the sums of the seeds that passed"
passed=("$logs"/*.passed) failed=("$logs"/*.failed)
awk '/^count: / {count[$2] += $3} /^finished in .* acknowledged/ {count["(acknowledged messages)"] += $4}
    /^simulated / {count["(simulated seconds)"] += $2}
    END {for (name in count) printf "%10d  %s\n", count[name], name}' "${passed[@]}" /dev/null |
    sort -k 2 | tee "$logs/counts"
for log in "${failed[@]}"; do
    print_failures "$log"
    grep -E '^(REPEAT|NOTE): ' "$log" || true
done
echo "seeds: ${#passed[@]} passed, ${#failed[@]} failed"
if [ ${#passed[@]} -ge $COVERAGE_SEEDS ] && grep '^ *0 ' "$logs/counts"; then
    echo "error: no seed has reached these" >&2
    exit 1
fi
[[ ${#failed[@]} = 0 && ${#passed[@]} != 0 ]]
