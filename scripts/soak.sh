#!/usr/bin/env bash
# Repeats the run of tests/cluster/soak.rs with new seeds, and prints what was injected and which seeds failed.
#   scripts/soak.sh MINUTES
# With CARILLON_TEST_SEED it makes one run. Ctrl-C prints the results so far.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/environment.sh
minutes=${1:?usage: scripts/soak.sh MINUTES}
export CARILLON_NODE_BIN=${CARILLON_NODE_BIN:-$CARILLON_BIN_DIR/carillon-node} RUST_LIB_BACKTRACE=0
logs=$CARILLON_CACHE/soak/$(date +%Y%m%d-%H%M%S)
mkdir -p "$logs"
echo "logs: $logs"
runs=0 failed=() is_last=${CARILLON_TEST_SEED:+true}
trap 'is_last=true is_interrupted=true' INT

while :; do
    seed=${CARILLON_TEST_SEED:-$SRANDOM} result=passed
    CARILLON_TEST_SEED=$seed cargo test $CARILLON_TESTED --locked --quiet --test cluster -- \
        --ignored --nocapture soak:: >"$logs/$seed.log" 2>&1 || result=FAILED
    if [ -n "${is_interrupted:-}" ]; then
        rm "$logs/$seed.log"
        break
    fi
    runs=$((runs + 1))
    [ $result = passed ] || failed+=("$seed")
    echo "$((SECONDS / 60)) of $minutes min: seed $seed $result ($(grep -m 1 ' nodes, ' "$logs/$seed.log"))"
    if [ -n "$is_last" ] || [ $SECONDS -ge $((minutes * 60)) ]; then
        break
    fi
done

[ $runs -gt 0 ] || exit 1
echo "== $runs runs, ${#failed[@]} failed"
awk '/^count: / {count[$2] += $3} / finished in .* acknowledged/ {count["(acknowledged messages)"] += $5}
    END {for (name in count) printf "%10d  %s\n", count[name], name}' "$logs"/*.log | sort -k 2
for seed in "${failed[@]}"; do
    print_failures "$logs/$seed.log"
    echo "repeat it with: CARILLON_TEST_SEED=$seed make soak"
done
[ ${#failed[@]} = 0 ]
