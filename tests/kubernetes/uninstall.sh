#!/usr/bin/env bash
# Uninstalls the operator while clusters run. Checks that each deletion ends without it, and that
# the order in the chart's README keeps the data. Needs the test bed, as run.sh prepares it.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
TIMEOUT=120s
kubectl() { tests/kubernetes/cluster/kubectl "$@" >/dev/null; }
objects() {
    tests/kubernetes/cluster/kubectl --namespace retained get "$@" \
        --output 'jsonpath={range .items[*]}{.metadata.uid} {.metadata.deletionTimestamp}{end}'
}
expect() {
    [ "$2" = "$3" ] || {
        echo "error: $1: \"$2\" became \"$3\"" >&2
        exit 1
    }
}

for namespace in retained deleted; do
    kubectl create namespace $namespace
    kubectl --namespace $namespace create secret generic keys --from-literal keys.toml="$(
        "$CARILLON_BIN_DIR/carillon" api-key create tests --scope chat.read 2>&1 >/dev/null |
            sed -n '/^\[\[keys]]/,$p'
    )"
    kubectl --namespace $namespace apply --filename - <<END
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata: {name: chat}
spec:
  version: $(sed -n 's/^appVersion: "\?\([^"]*\).*/\1/p' charts/carillon/Chart.yaml)
  image: ${CARILLON_NODE_IMAGE:?}
  nodes: 1
  replicationFactor: 1
  shards: 2
  storage: {size: 1Gi}
  resources: {requests: {cpu: 50m, memory: 128Mi}}
  auth: {apiKeys: {name: keys, key: keys.toml}}
  config: {clients: {drain_time: 1s}}
END
done
for namespace in retained deleted; do
    kubectl --namespace $namespace wait --timeout $TIMEOUT --for condition=Ready imcluster/chat
done
data=(persistentvolumeclaim/data-chat-0 secret/chat-ca)
data_before=$(objects "${data[@]}")
pods_before=$(objects pods)

"$CARILLON_CACHE/bin/helm" uninstall carillon --namespace carillon-system --wait --timeout $TIMEOUT >/dev/null
kubectl --namespace carillon-system wait --timeout $TIMEOUT --for delete pods --all
expect "the uninstallation has stopped a member" "$pods_before" "$(objects pods)"
kubectl delete --timeout $TIMEOUT namespace deleted
kubectl --namespace retained delete --timeout $TIMEOUT imcluster chat
kubectl --namespace retained wait --timeout $TIMEOUT --for delete pod/chat-0
# A cluster that exists when its definition is deleted.
kubectl --namespace retained apply --filename - <<END
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata: {name: late}
spec: {version: 0.0.1, storage: {size: 1Gi}, auth: {apiKeys: {name: keys, key: keys.toml}}}
END
kubectl delete --timeout $TIMEOUT crd {imclusters,imbackups,imbackupschedules,imshards}.carillon.dev
expect "the data is gone" "$data_before" "$(objects "${data[@]}")"
echo "without the operator all deletions end, and the data stays ($SECONDS s)"
