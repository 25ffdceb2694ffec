#!/usr/bin/env bash
# Creates the claims of an ImCluster again for its released PersistentVolumes, with their old names and
# in their old namespace. See docs/kubernetes/reattach.md. Needs kubectl and jq.
#   reattach.sh VOLUME...
set -euo pipefail
CLAIM_PATTERN='^(data|warm)-((.+)-[0-9]{1,3})(-restore-[0-9a-f]+)?$'

fail() {
    printf 'error: %s\n  do:  %s\n' "$1" "$2" >&2
    exit 1
}
field() { kubectl get persistentvolume "$1" --output "jsonpath={$2}"; }

[ $# -gt 0 ] || fail "no volume is given" "run: $0 VOLUME..."
for volume in "$@"; do
    claim=$(field "$volume" .spec.claimRef.name)
    namespace=$(field "$volume" .spec.claimRef.namespace)
    [[ $claim =~ $CLAIM_PATTERN ]] ||
        fail "$volume had the claim '$claim', which is not that of a member" "choose from: kubectl get persistentvolumes"
    [ "$(field "$volume" .spec.persistentVolumeReclaimPolicy)" = Retain ] ||
        fail "$volume is deleted with its claim" "set its persistentVolumeReclaimPolicy to Retain"
    [ "$(field "$volume" .status.phase)" != Bound ] || fail "$volume has a claim" "leave it out"
    kubectl get namespace "$namespace" >/dev/null ||
        fail "cannot read the namespace $namespace" "run: kubectl create namespace $namespace"
    [ -z "$(kubectl --namespace "$namespace" get persistentvolumeclaim "$claim" --ignore-not-found --output name)" ] ||
        fail "$namespace has another claim $claim" "if a new cluster has created it, delete that cluster and its claims"
done

for volume in "$@"; do
    claim=$(field "$volume" .spec.claimRef.name)
    namespace=$(field "$volume" .spec.claimRef.namespace)
    [[ $claim =~ $CLAIM_PATTERN ]]
    # The name stays in the reference, so no other claim can get the volume.
    kubectl patch persistentvolume "$volume" --type merge \
        --patch '{"spec": {"claimRef": {"uid": null, "resourceVersion": null}}}'
    # The annotation tells the operator that the volume has the data of some node.
    kubectl get persistentvolume "$volume" --output json |
        jq --arg member "${BASH_REMATCH[2]}" --arg cluster "${BASH_REMATCH[3]}" '{
            apiVersion: "v1",
            kind: "PersistentVolumeClaim",
            metadata: {
                name: .spec.claimRef.name,
                namespace: .spec.claimRef.namespace,
                annotations: {"carillon.dev/node-id": "0"},
                labels: {
                    "app.kubernetes.io/name": "carillon",
                    "app.kubernetes.io/managed-by": "carillon-operator",
                    "carillon.dev/cluster": $cluster,
                    "carillon.dev/member": $member
                }
            },
            spec: {
                volumeName: .metadata.name,
                storageClassName: (.spec.storageClassName // ""),
                accessModes: ["ReadWriteOnce"],
                resources: {requests: {storage: .spec.capacity.storage}}
            }
        }' | kubectl create --filename -
    kubectl --namespace "$namespace" wait "persistentvolumeclaim/$claim" --for 'jsonpath={.status.phase}=Bound' --timeout 2m
done
