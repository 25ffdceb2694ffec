#!/usr/bin/env bash
# make e2e-crowd: starts the test bed, restarts all members of a cluster while a crowd of devices uses it
# through its Service, and removes the test bed in any case.
#   DEVICES=N    the size of the crowd
#   KEEP=1       keep the test bed running
#   KUBECONFIG   use this running test bed
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../scripts/environment.sh"
. "$here/../setup.sh"
. "$bed/lib/settings.sh"
cd "$ROOT"
# The nodes and the load are optimized: those of the tests cannot hold such a crowd on two cores.
mkdir "$work/bin"
cp "$CARILLON_BIN_DIR"/{carillon-operator,kubectl-carillon} "$CARGO_TARGET_DIR"/release/carillon{,-node,-bench} "$work/bin"
export CARILLON_BIN_DIR=$work/bin
PATH=$CARILLON_BIN_DIR:$BIN:$CARILLON_CACHE/bin:$PATH

DEVICES=${DEVICES:-10000}
# The time limit of each step. The load ends by itself after those of the connect, the rollout and the return.
WAIT_SECONDS_MAX=600
LOAD_SECONDS_MAX=$((3 * WAIT_SECONDS_MAX))
POLL_SECONDS=2
# A failure prints this many seconds of the load.
SECONDS_PRINTED=120
namespace=crowd-$$
host=chat-client.$namespace.svc
kube() { kubectl --namespace $namespace "$@"; }
step() { say "== $SECONDS s: $1"; }
pod_uids() { kube get pods --selector carillon.dev/member --output json | jq -r '.items[].metadata.uid' | sort; }

# report JQ_ARGUMENT...: runs jq on the list of the load's seconds, without a line that is still being written.
report() { head --lines "$(wc --lines <"$work/load.jsonl")" "$work/load.jsonl" | jq --slurp "$@"; }

diagnose() {
    {
        report --compact-output ".[-$SECONDS_PRINTED:][] |
            {elapsed_s, nodes, catching_up, attempts, rejected, sends_failed, ack_p99_ms: .ack.p99_ms, generator_lag_ms, errors}"
        kubectl-carillon status chat --namespace $namespace
        kube logs --selector carillon.dev/member --container node --prefix --tail 20
    } >&2 || true
    fail "$1"
}

# The settings of clients and of the rollout are the defaults.
create_cluster() {
    carillon api-key create test --scope chat.read,chat.write 2>&1 >"$work/api-key" |
        sed -n '/^\[\[keys]]/,$p' >"$work/keys.toml"
    kubectl create namespace $namespace
    kube create secret generic chat-api-keys --from-file "$work/keys.toml"
    kubectl patch --local --filename docs/examples/kubernetes/autoscaling/cluster.yaml --type merge --output json --patch '{"spec": {
        "nodes": 3,
        "shards": 6,
        "storage": {"size": "1Gi"},
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "auth": {"apiKeys": {"name": "chat-api-keys", "key": "keys.toml"}},
        "web": {"origins": ["https://chat.example.com"]},
        "deletionPolicy": "Delete"
    }}' | kube apply --filename -
    kube wait imcluster/chat --for condition=Ready --timeout ${WAIT_SECONDS_MAX}s || diagnose "the cluster is not Ready"
} >/dev/null

# Each device has a WebSocket, and so a TCP connection that the Service sends to any ready member. The members'
# certificates have the Service's name, which only Pods can resolve: so the load gets its own /etc/hosts.
start_load() {
    local address
    address=$(kube get service/chat-client --output 'jsonpath={.spec.clusterIP}')
    echo "$address $host" >"$work/hosts"
    kube get secret/chat-ca --output 'jsonpath={.data.ca\.crt}' | base64 --decode >"$work/ca.crt"
    unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$work/hosts" \
        carillon --output json --endpoint $host:7400 --ca "$work/ca.crt" --token-file "$work/api-key" \
        bench crowd --devices "$DEVICES" --duration ${LOAD_SECONDS_MAX}s >"$work/load.jsonl" &
    load=$!
    servers+=("$load")
}

# Waits until all devices are connected and caught up, and each earlier send is acknowledged or has failed.
await_calm() {
    local deadline=$((SECONDS + WAIT_SECONDS_MAX)) since_ms
    since_ms=$(date +%s%3N)
    until report --exit-status --argjson devices "$DEVICES" --argjson since "$since_ms" 'last | . != null
        and .nodes[0].connected == $devices and .catching_up == 0 and (.oldest_send_ms // .time_ms) > $since' >/dev/null; do
        kill -0 "$load" 2>/dev/null || diagnose "the load has ended"
        [ $SECONDS -lt $deadline ] || diagnose "waited $WAIT_SECONDS_MAX s for $DEVICES connected devices"
        sleep $POLL_SECONDS
    done
}

# total NAME: a number of the summary.
total() { jq ".$1" "$work/summary.json"; }

if [ -z "${KUBECONFIG:-}" ]; then
    reason=$("$bed/lib/why-no-nodes.sh")
    [ -z "$reason" ] || fail "the test bed has no nodes here: $reason"
    start_bed
fi
step "installing the operator"
env --unset CONTEXT --unset REGISTRY SKIP_BUILD=1 CARILLON_DEMO_STATE="$work/demo" scripts/run-kubernetes.sh install

step "creating the cluster"
: >"$work/load.jsonl"
create_cluster

step "connecting $DEVICES devices"
start_load
await_calm

step "restarting all members"
pod_uids >"$work/pods-before"
began_ms=$(date +%s%3N)
kubectl-carillon restart chat --namespace $namespace --wait --timeout $WAIT_SECONDS_MAX >&2 || diagnose "the rollout has not ended"
kept=$(pod_uids | comm -12 "$work/pods-before" -)
[ -z "$kept" ] || diagnose "the rollout has kept the Pods $kept"

step "waiting for all devices"
await_calm
report --argjson began "$began_ms" 'map(select(.time_ms > $began)) | {
    sends: (map(.sends | length) | add),
    sends_failed: (map(.sends_failed) | add),
    slowest_ack_ms: ((map(.sends[].ack_us // 0) | max // 0) / 1000),
    generator_lag_ms: (map(.generator_lag_ms) | max),
    fewest_connected: (map(.nodes[0].connected) | min),
    sent_away: (map(.nodes[0].sent_away) | add),
    lost: (map(.nodes[0].lost) | add),
    attempts: (map(.attempts) | add),
    rejected: (map(.rejected) | add),
    seen_offline: (map(.seen_offline) | add)
}' | tee "$work/summary.json"
[ "$(total sends)" -gt 0 ] || diagnose "the devices have sent nothing during the rollout"
[ "$(total sends_failed)" = 0 ] || diagnose "$(total sends_failed) sends have failed during the rollout"

kill "$load"
kube delete imcluster/chat --timeout ${WAIT_SECONDS_MAX}s >/dev/null
kubectl delete namespace $namespace --wait=false >/dev/null
echo "the rollout with $DEVICES devices passed in $SECONDS s"
