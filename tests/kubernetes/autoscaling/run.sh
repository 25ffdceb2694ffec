#!/usr/bin/env bash
# make e2e-autoscaling: starts the test bed, runs docs/examples/kubernetes/autoscaling on it with
# metrics-server, and removes the test bed in any case.
#   KEEP=1       keep the test bed running
#   KUBECONFIG   use this running test bed
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../scripts/environment.sh"
. "$here/../setup.sh"
. "$bed/lib/settings.sh"
cd "$ROOT"
PATH=$CARILLON_BIN_DIR:$BIN:$CARILLON_CACHE/bin:$PATH

EXAMPLES=docs/examples/kubernetes/autoscaling
WAIT_SECONDS_MAX=180
POLL_SECONDS=2
# Messages per second, and the duration of one run of the load.
RATE=150
LOAD_SECONDS=15
# metrics-server reports the CPU time of about this many seconds.
SAMPLE_SECONDS=20
namespace=autoscaling-$$
kube() { kubectl --namespace $namespace "$@"; }
step() { say "== $SECONDS s: $1"; }
field() { kube get imcluster/chat --output "jsonpath={$1}"; }
has_nodes() { [ "$(field .spec.nodes)" = "$1" ]; }
has_ready_nodes() { [ "$(field .status.readyNodes)" = "$1" ]; }

diagnose() {
    {
        kube describe horizontalpodautoscalers
        kube top pods --containers
        kubectl-carillon status chat --namespace $namespace
        kubectl --namespace kube-system logs deployment/metrics-server --tail 20
    } >&2 || true
    fail "$1"
}

# repeat_until WHAT CONDITION ACTION: repeats the action until the condition holds. Both are split into words.
repeat_until() {
    local deadline=$((SECONDS + WAIT_SECONDS_MAX))
    until $2; do
        [ $SECONDS -lt $deadline ] || diagnose "waited $WAIT_SECONDS_MAX s for $1"
        $3
    done
}
await() { repeat_until "$1" "$2" "sleep $POLL_SECONDS"; }

is_ready_with() {
    kube wait imcluster/chat --for condition=Ready --timeout ${WAIT_SECONDS_MAX}s >/dev/null ||
        diagnose "the cluster is not Ready with $1 nodes"
    [ "$(field .status.nodes)/$(field .status.readyNodes)" = "$1/$1" ] || diagnose "the cluster does not have $1 nodes"
}

install_metrics_server() {
    local image=$REGISTRY/metrics-server:1
    install -D "$metrics_server/metrics-server" "$work/image/metrics-server"
    scripts/release/pack-image.sh --name "$image" --root "$work/image" --entrypoint /metrics-server \
        --out "$work/metrics-server.tar"
    "$bed/load" "$work/metrics-server.tar"
    kubectl kustomize "$metrics_server/manifests" | sed "s|image: .*|image: $image|" | kubectl apply --filename -
} >/dev/null

# As a GitOps tool does it. The cluster is smaller than in the example, and has an API key for the load.
apply_cluster() {
    kubectl patch --local --filename $EXAMPLES/cluster.yaml --type merge --output json --patch '{"spec": {
        "shards": 4,
        "storage": {"size": "1Gi"},
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "auth": {"apiKeys": {"name": "chat-api-keys", "key": "keys.toml"}},
        "deletionPolicy": "Delete"
    }}' | kube apply --server-side --field-manager git --filename - >/dev/null
}

# Whether metrics-server has a sample of each member that does not include its start.
has_idle_samples() {
    kubectl get --raw "/apis/metrics.k8s.io/v1beta1/namespaces/$namespace/pods" 2>/dev/null |
        jq --exit-status --argjson after $((ready_at + SAMPLE_SECONDS)) \
            '[.items[] | select((.timestamp | fromdate) > $after)] | length == 3' | grep -x true >/dev/null
}

# The example, with a target for this machine's build, and with seconds in place of minutes.
apply_autoscaler() {
    kubectl patch --local --filename $EXAMPLES/cpu.yaml --type json --output json --patch '[
        {"op": "replace", "path": "/spec/minReplicas", "value": '"$1"'},
        {"op": "replace", "path": "/spec/maxReplicas", "value": 4},
        {"op": "replace", "path": "/spec/metrics/0/containerResource/target/averageUtilization", "value": '"$2"'},
        {"op": "replace", "path": "/spec/behavior/scaleUp/stabilizationWindowSeconds", "value": 0},
        {"op": "replace", "path": "/spec/behavior/scaleDown/stabilizationWindowSeconds", "value": 15},
        {"op": "replace", "path": "/spec/behavior/scaleDown/policies/0/periodSeconds", "value": 15}
    ]' | kube apply --filename - >/dev/null
}

load() {
    # The load stops early with the exit code 3 if this machine cannot keep up.
    kubectl-carillon bench chat --namespace $namespace --token-file "$work/api-key" \
        --rate $RATE --seconds $LOAD_SECONDS --confirm bench >&2 || [ $? = 3 ] || diagnose "the load has failed"
}

is_rejected() {
    [ "$(kube get horizontalpodautoscaler/chat --output 'jsonpath={.status.conditions[?(@.type=="AbleToScale")].reason}')" = FailedUpdateScale ]
}

metrics_server=$("$here/build-metrics-server.sh")
if [ -z "${KUBECONFIG:-}" ]; then
    reason=$("$bed/lib/why-no-nodes.sh")
    [ -z "$reason" ] || fail "the test bed has no nodes here: $reason"
    start_bed
fi
step "installing metrics-server and the operator"
install_metrics_server
env --unset CONTEXT --unset REGISTRY SKIP_BUILD=1 CARILLON_DEMO_STATE="$work/demo" scripts/run-kubernetes.sh install

step "creating the cluster"
carillon api-key create test --scope chat.read,chat.write 2>&1 >"$work/api-key" |
    sed -n '/^\[\[keys]]/,$p' >"$work/keys.toml"
kubectl create namespace $namespace >/dev/null
kube create secret generic chat-api-keys --from-file "$work/keys.toml" >/dev/null
apply_cluster
is_ready_with 3
ready_at=$(date +%s)
selector=$(kubectl get --raw "/apis/carillon.dev/v1alpha1/namespaces/$namespace/imclusters/chat/scale" | jq -r .status.selector)
selected=$(kube get pods --selector "$selector" --output 'jsonpath={.items[*].metadata.name}')
[ "$selected" = "chat-0 chat-1 chat-2" ] || diagnose "the selector $selector matches '$selected'"

step "checking the example by connections, without its adapter"
kube apply --dry-run=server --filename $EXAMPLES/connections.yaml
kubectl get --raw "/api/v1/namespaces/$namespace/pods/chat-0:7600/proxy/metrics" |
    grep '^carillon_gateway_sessions[ {]' || diagnose "the nodes do not export the metric of connections.yaml"

step "measuring the idle cluster"
await "samples of metrics-server" has_idle_samples
# With a request of 100m, a percent is a millicore. Four idle nodes must fit into three.
idle=$(kube top pods --no-headers | awk '{sum += $2} END {print int(sum / NR)}')
target=$((idle * 3 / 2 + 20))
say "an idle node uses ${idle}m of CPU; the target is ${target}m"
apply_autoscaler 3 $target

step "sending $RATE messages per second"
repeat_until "the scale-out" "has_nodes 4" load
kube get horizontalpodautoscalers
apply_cluster
has_nodes 4 || diagnose "applying cluster.yaml again has changed the number of nodes"
repeat_until "the fourth node" "has_ready_nodes 4" load

step "waiting for the scale-in"
await "the scale-in" "has_nodes 3"
is_ready_with 3

step "asking for fewer nodes than a shard has replicas"
apply_autoscaler 1 $((100 * target))
await "the autoscaler to report the rejection" is_rejected
is_ready_with 3

kube events --for horizontalpodautoscaler/chat
kube delete imcluster/chat --timeout ${WAIT_SECONDS_MAX}s >/dev/null
kubectl delete namespace $namespace --wait=false >/dev/null
echo "the autoscaling example passed in $SECONDS s"
