#!/usr/bin/env bash
# Measures failovers, moves, backups, large groups and search on temporary clusters, with separate ports and a
# temporary directory. The results are in $CARGO_TARGET_DIR/bench-operations. Variables:
#   WARMUP, DURATION          the times of each load
#   MOVES_GIB                 stored data when replicas move, GiB
#   FAILOVER_RATE             sends per second while a node fails
#   SEARCHED                  number of messages in the search index
set -euo pipefail
. "$(dirname "$0")/../environment.sh"

PORT_BASE=8400
BUCKET_PORT=8490
LIMIT_SECONDS=1400
# Measure the release binaries.
target=$CARGO_TARGET_DIR
carillon=$target/release/carillon
out=$target/bench-operations
warmup=${WARMUP:-3s}
duration=${DURATION:-10s}
failover_rate=${FAILOVER_RATE:-6000}
moves_gib=${MOVES_GIB:-1}
searched=${SEARCHED:-10000000}
# One thread for each node: three nodes and the load generator share the machine.
export CARILLON_NODE__WORKER_THREADS=${CARILLON_NODE__WORKER_THREADS:-1}
# Only the benchmarks of search enable it.
export CARILLON_NODE__SEARCH__ENABLED=false
CARILLON_ENDPOINTS=$(printf '127.0.0.1:%d,' $((PORT_BASE + 1)) $((PORT_BASE + 2)) $((PORT_BASE + 3)))
export CARILLON_ENDPOINTS=${CARILLON_ENDPOINTS%,}

[ -x "$carillon" ] || {
    echo "error: $carillon does not exist; run make bench-operations" >&2
    exit 1
}
# 10,000 connections need 10,000 file descriptors, in the load generator and in the nodes.
ulimit -n "$(ulimit -Hn)"
scratch=$(mktemp -d)
cluster=
load=
bucket=
stop() {
    for running in $load $cluster; do
        kill -TERM "$running" 2>/dev/null || true
        wait "$running" 2>/dev/null || true
    done
    cluster=
    load=
}
trap 'stop; [ -z "$bucket" ] || kill "$bucket"; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM

start() {
    : >"$scratch/dev.log"
    "$carillon" -o json dev --data "$scratch/cluster" --fresh --port-base "$PORT_BASE" \
        "$@" >"$scratch/dev.log" 2>"$scratch/dev.err" &
    cluster=$!
    # The first line of the output reports that the cluster is ready.
    wait_for_line '"ready"' "$scratch/dev.log" "$cluster" "$scratch/dev.err"
}

# wait_for_line PATTERN FILE PID ERRORS: waits until the file has a matching line. If the process exits
# before that, shows its errors and fails.
wait_for_line() {
    until grep -q "$1" "$2"; do
        kill -0 "$3" 2>/dev/null || {
            cat "$4" >&2
            exit 1
        }
        sleep 0.2
    done
}

# Prints the seconds until the time limit.
remaining_seconds() {
    [ "$SECONDS" -lt "$LIMIT_SECONDS" ] || {
        echo "error: the benchmarks took longer than $LIMIT_SECONDS s" >&2
        exit 1
    }
    echo $((LIMIT_SECONDS - SECONDS))
}

bench() {
    echo
    echo "== $*"
    remaining=$(remaining_seconds)
    timeout --signal INT "$remaining" "$carillon" bench "$@"
}

# restored DIRECTORY: measures how long a new cluster needs to restore the newest backup there.
restored() {
    local began
    began=$(date +%s%N)
    start --restore "$1"
    echo
    echo "== a new cluster restores $(du -sm "$1" | cut -f 1) MiB of backups"
    echo "ready after $((($(date +%s%N) - began) / 1000000)) ms"
    stop
}

mkdir -p "$out"
echo "$(nproc) cores, $(awk '/MemTotal/ {printf "%.0f GiB", $2 / 1048576}' /proc/meminfo), $(uname -sr)"

# under_load RESULTS OPTION...: measures a failover during the standard workload.
under_load() {
    results=$1
    shift
    : >"$scratch/load.err"
    remaining=$(remaining_seconds)
    timeout --signal INT "$remaining" "$carillon" bench --standard --rate "$failover_rate" \
        --warmup "$warmup" --duration 20s --out "$results" \
        >"$scratch/load.log" 2>"$scratch/load.err" &
    load=$!
    # The load generator logs its rate when all connections and groups exist.
    wait_for_line "sends/s" "$scratch/load.err" "$load" "$scratch/load.err"
    # Start the failover within the measurement, which takes longer than the failover.
    sleep 8
    bench failover "$@" --out "$results"
    wait "$load" || true
    load=
    echo "the standard workload during the failover, $failover_rate sends/s:"
    cat "$scratch/load.log"
}

# The heaviest benchmarks each get a new cluster, so that background work of one measurement does not
# affect the next.
start
bench history --out "$out"
bench reconnect --out "$out"
stop
start
# The first page of a long conversation list.
bench reconnect --conversations 10000 --messages 1 --out "$out/list"
bench open --out "$out"
bench open --reacted 50 --out "$out/open-all-reacted"
bench reactions --duration "$duration" --out "$out"
stop
start
bench --standard --users 2000 --groups 1 --members 2000 --offline-members 98000 --rate 20,50 --warmup "$warmup" \
    --duration "$duration" --out "$out/large"
stop
start
bench --standard --users 10000 --room --rate 5,10 --warmup "$warmup" --duration "$duration" --out "$out/room"
bench --standard --users 10000 --broadcast --rate 5,10 --warmup "$warmup" --duration "$duration" \
    --out "$out/broadcast"
stop
start
bench --standard --rate 1000 --hot-conversation-rate 5000 --warmup "$warmup" --duration "$duration" --out "$out/hot"
stop
start
bench store --out "$out"
bench failover --pause --out "$out"
under_load "$out/loaded-pause" --pause
# Each of these stops a node for good.
under_load "$out/loaded-kill"
stop
start
bench failover --out "$out"
stop
start
bench rolling-restart --out "$out"
bench split --out "$out"
bench merge --out "$out"
stop
start
bench backup --to "$scratch/backups" --out "$out"
stop
restored "$scratch/backups"
start
bench backup --gib 0.01 --to "$scratch/small" --out "$out/small"
stop
restored "$scratch/small"
export CARILLON_NODE__SEARCH__ENABLED=true
start
bench cold-tier --out "$out"
stop
# The standard workload with search enabled: the nodes index the messages.
start
bench --standard --rate 1000,4000 --warmup "$warmup" --duration "$duration" --out "$out/searched"
stop
# The cold tier in an object store with 20 ms latency. Each read is the first one of its conversation.
"$target/release/examples/bucket" "127.0.0.1:$BUCKET_PORT" 20 &
bucket=$!
(
    export AWS_ENDPOINT=http://127.0.0.1:$BUCKET_PORT AWS_ALLOW_HTTP=true AWS_REGION=us-east-1
    export AWS_ACCESS_KEY_ID=any AWS_SECRET_ACCESS_KEY=any CARILLON_NODE__COLD__STORE=s3://chat/old
    trap stop EXIT
    start
    bench cold-tier --conversations 500 --messages 500 --reads 500 --out "$out/far"
)
kill "$bucket"
bucket=
export CARILLON_NODE__SEARCH__ENABLED=false
# One node more than each shard has replicas.
start --nodes 4
bench moves --gib "$moves_gib" --out "$out"
stop
# The last benchmark: it has no time limit.
"$target/release/examples/measure" "$searched" | tee "$out/search.txt"
echo
echo "results: $out"
