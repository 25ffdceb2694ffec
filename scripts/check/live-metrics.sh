#!/usr/bin/env bash
# Checks that running nodes export every metric and label that the alerts and the dashboard use, and
# that both work in a real Prometheus.
# Starts a demo cluster from existing binaries. For the metrics of the operator,
# pass the text of its /metrics, saved after it has reconciled a cluster and lost its API server.
# Usage: scripts/check/live-metrics.sh [OPERATORS-METRICS.txt]...
set -euo pipefail
cd "$(dirname "$0")/../.."
PORT_BASE=9400
READY_SECONDS_MAX=120
. scripts/environment.sh
carillon=$CARILLON_BIN_DIR/carillon
[ -x "$carillon" ] || {
    echo "error: $carillon does not exist" >&2
    echo "  do:  run make test, which builds it" >&2
    exit 1
}
work=$(mktemp -d)
cluster=
stop() {
    if [ -n "$cluster" ]; then
        kill -TERM "$cluster" 2>/dev/null || true
        wait "$cluster" 2>/dev/null || true
    fi
    rm -rf "$work"
}
trap stop EXIT
trap 'exit 130' INT TERM

: >"$work/out"
"$carillon" -o json dev --demo --data "$work/cluster" --fresh --port-base $PORT_BASE \
    >"$work/out" 2>"$work/err" &
cluster=$!
deadline=$((SECONDS + READY_SECONDS_MAX))
# This line of the output follows the demo's calls, without which some metrics would not exist.
until grep -q '"demo"' "$work/out"; do
    kill -0 "$cluster" 2>/dev/null || {
        cat "$work/err" >&2
        echo "error: the cluster exited during its start" >&2
        exit 1
    }
    [ "$SECONDS" -lt "$deadline" ] || {
        cat "$work/err" >&2
        echo "error: the cluster was not ready within $READY_SECONDS_MAX s" >&2
        exit 1
    }
    sleep 0.2
done
pages=()
for n in 1 2 3; do
    # Use bash, since not every machine has curl.
    exec 3<>"/dev/tcp/127.0.0.1/$((PORT_BASE + 200 + n))"
    printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
    sed '1,/^\r$/d' <&3 >"$work/metrics-$n"
    exec 3>&-
    pages+=("$work/metrics-$n")
done
# Nodes export a counter with labels only after its first event. Here no client is too slow or
# disconnected, so take the names of these counters from the gateway's unit test.
sed -n 's/^ *"\(gateway_.*\)",$/carillon_\1/p' node/gateway/src/metrics.rs |
    tr -d '\\' | grep -E '^carillon_gateway_(resyncs|disconnects)_total\{' >"$work/seldom"
# No user has a push target either.
sed -n 's/.* = ("\(notifications_[a-z]*\)",.*/# TYPE carillon_\1 counter/p' \
    node/push/src/worker/metrics.rs >>"$work/seldom"
# A healthy cluster has no problems. The check in Prometheus causes some.
echo 'carillon_problems{kind="NodeDown",severity="warning"} 1' >>"$work/seldom"
scripts/check/metrics.py "${pages[@]}" "$work/seldom" "$@"

prometheus=$(command -v prometheus || echo "$CARILLON_CACHE/bin/prometheus")
if [ -x "$prometheus" ]; then
    scripts/check/prometheus.py "$prometheus" "$carillon" "$work"
else
    echo "NOTE: the alerts did not run in Prometheus; install it"
fi
