#!/usr/bin/env bash
# Grows a cluster from one node to five, with three replicas, twice the shards, and all leaders in
# one zone. Then shrinks it to three nodes. Clients can chat all the time. It needs only kubectl.
#
#   grow.sh NAMESPACE NAME          both steps
#   grow.sh NAMESPACE NAME out|in   one step
set -euo pipefail
usage="usage: grow.sh NAMESPACE NAME [out|in]"
namespace=${1:?$usage} name=${2:?$usage} step=${3:-both}
timeout=${TIMEOUT:-30m}

kubectl() { command "${KUBECTL:-kubectl}" --namespace "$namespace" "$@"; }

field() { kubectl get imcluster "$name" --output "jsonpath={$1}"; }

# shards FIELDS: prints one line for each shard.
shards() {
    kubectl get imshards --selector "carillon.dev/cluster=$name" --output "jsonpath={range .items[*]}$1{'\n'}{end}"
}

# change SPEC: kubectl ignores a condition that describes an older spec.
change() {
    kubectl patch imcluster "$name" --type merge --patch "{\"spec\": $1}"
    kubectl wait "imcluster/$name" --for condition=Ready --timeout "$timeout"
}

# check COUNT ZONE: fails unless there are COUNT shards, each with three replicas and a leader in the zone.
# The ImShards of a large cluster follow within seconds, and an election may be under way.
check() {
    local deadline=$((SECONDS + 60)) all matching
    while :; do
        all=$(shards '{.status.leaderZone} {.status.replicas[*].member}')
        matching=$(awk -v zone="$2" '$1 == zone && NF == 4' <<<"$all" | wc -l)
        if [ "$matching" -eq "$1" ] && [ "$(wc -l <<<"$all")" -eq "$1" ]; then break; fi
        if [ $SECONDS -ge $deadline ]; then
            printf 'error: expected %s shards with three replicas, led in %s, but got:\n%s\n' "$1" "$2" "$all" >&2
            exit 1
        fi
        sleep 1
    done
    kubectl get imshards --selector "carillon.dev/cluster=$name" --output wide
}

if [ "$step" != in ]; then
    kubectl wait "imcluster/$name" --for condition=Ready --timeout "$timeout"
    count=$((2 * $(field .status.shards.total)))
    zone=$(field '.status.members[0].zone')
    : "${zone:?the Kubernetes nodes have no zones}"
    change '{"nodes": 5, "replicationFactor": 3, "shards": '"$count"',
             "placement": {"preferredLeaderZones": ["'"$zone"'"]}}'
    check "$count" "$zone"
fi
if [ "$step" != out ]; then
    count=$(field .spec.shards)
    zone=$(field '.spec.placement.preferredLeaderZones[0]')
    change '{"nodes": 3}'
    check "$count" "$zone"
fi
