#!/usr/bin/env bash
# Tests a chat cluster with each IP family of the running test bed, and with its cluster domain. The
# operator must be installed. After a failure, the namespace stays for inspection.
#   CARILLON_NODE_IMAGE   the image of a node (default: the one that run.sh loads)
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../scripts/environment.sh"
. "$here/setup.sh"
. "$bed/lib/settings.sh"
must_run
export KUBECONFIG=$ADMIN PATH=$CARILLON_BIN_DIR:$PATH
WAIT_SECONDS_MAX=300
namespace=ip-families-$$
long_name=chat-client.$namespace.svc.$CLUSTER_DOMAIN
kube() { kubectl --namespace $namespace "$@"; }

# expect_families OBJECT JSONPATH: fails unless the addresses have exactly the test bed's families.
expect_families() {
    local addresses
    addresses=$(kube get "$1" --output "jsonpath={$2}")
    [ "$(sed -E 's/[^ ]*\.[^ ]*/4/g; s/[^ ]*:[^ ]*/6/g' <<<"$addresses")" = "$FAMILIES" ] ||
        fail "$1 has the addresses '$addresses', but the test bed has the IP families $FAMILIES"
}

# Runs `carillon` with its own /etc/hosts and /etc/resolv.conf. The certificate has no addresses of
# Services, so only the resolver can select a family.
client() {
    # shellcheck disable=SC2016
    unshare --mount sh -ec 'mount --bind "$0/hosts" /etc/hosts
        mount --bind "$0/resolv.conf" /etc/resolv.conf
        exec carillon "$@"' "$work" "$@" --as alice --to bob \
        --endpoint "$long_name:7400" --ca "$work/ca.crt" --token-file "$work/api-key"
}

# Sends and reads a message through each address of the client Service, and then through DNS.
chat() {
    local way text
    for way in $(kube get service chat-client --output 'jsonpath={.spec.clusterIPs[*]}') DNS; do
        if [ "$way" != DNS ]; then echo "$way $long_name"; fi >"$work/hosts"
        text="$1 through $way"
        client send "$text" >/dev/null
        [[ $(client history) == *"$text"* ]] || fail "the history lacks '$text'"
        say "sent and read a message $text"
    done
}

say "creating a cluster in the namespace $namespace"
carillon api-key create test --scope chat.read,chat.write 2>&1 >"$work/api-key" |
    sed -n '/^\[\[keys]]/,$p' >"$work/keys.toml"
kubectl create namespace $namespace >/dev/null
kube create secret generic chat-api-keys --from-file "$work/keys.toml" >/dev/null
kube apply --filename - >/dev/null <<END
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata: {name: chat}
spec:
  version: $(sed -n 's/^appVersion: //p' "$ROOT/charts/carillon/Chart.yaml")
  image: ${CARILLON_NODE_IMAGE:-$REGISTRY/node:one}
  nodes: 3
  shards: 6
  storage: {size: 1Gi}
  resources: {requests: {cpu: 50m, memory: 128Mi}}
  auth: {apiKeys: {name: chat-api-keys, key: keys.toml}}
  service: {ipFamilyPolicy: PreferDualStack}
  updateStrategy: {minReadyDuration: 1s}
  deletionPolicy: Delete
END
kube wait imcluster/chat --for condition=Ready --timeout ${WAIT_SECONDS_MAX}s >/dev/null
expect_families pod/chat-0 '.status.podIPs[*].ip'
expect_families service/chat-client '.spec.clusterIPs[*]'

kube get secret chat-ca --output 'jsonpath={.data.ca\.crt}' | base64 --decode >"$work/ca.crt"
echo "nameserver $(service_dns "$PRIMARY_FAMILY")" >"$work/resolv.conf"
chat "before the restart"
# kubectl accepts no options before the name of a plugin.
"$BIN/kubectl" carillon restart chat --namespace $namespace --wait --timeout $WAIT_SECONDS_MAX
chat "after the restart"

kube delete imcluster/chat --timeout ${WAIT_SECONDS_MAX}s >/dev/null
kubectl delete namespace $namespace --timeout ${WAIT_SECONDS_MAX}s >/dev/null
echo "the test of IP families ($FAMILIES) passed in $SECONDS s"
