#!/usr/bin/env bash
# Checks the health that Argo CD computes with docs/examples/gitops/argocd-cm.yaml. run.sh runs this
# after the example, whose clusters and repository it uses.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git clone --quiet "$REPOSITORY" "$work"
cd "$work"

declare -A expected=()
# add HEALTH KIND NAME SPEC [NAMESPACE]
add() {
    expected[$3]=$1
    cat >"teams/$3.yaml" <<END
apiVersion: carillon.dev/v1alpha1
kind: $2
metadata: {name: $3, namespace: ${5:-team-05}}
spec: {$4}
END
}
cluster="version: $NEW_VERSION, nodes: 1, replicationFactor: 1, storage: {size: 1Gi}"
store="store: $BACKUP_STORE-health"
add Degraded ImCluster no-secret "$cluster, auth: {apiKeys: {name: missing, key: keys.toml}}"
add Suspended ImCluster paused "$cluster, paused: true"
add Suspended ImCluster hibernated "$cluster, hibernated: true"
add Healthy ImBackup complete "cluster: chat, $store"
add Progressing ImBackup waiting "cluster: paused, $store"
add Degraded ImBackup no-bucket "cluster: chat, store: s3://missing/chat" team-06
add Healthy ImBackupSchedule yearly "cluster: chat, $store, schedule: 0 0 1 1 *"
add Suspended ImBackupSchedule suspended "cluster: chat, $store, schedule: 0 0 1 1 *, suspend: true"
add Degraded ImBackupSchedule invalid "cluster: chat, $store, schedule: 0 0 1 1 *, timeZone: Moon/Base"
git add --all
git commit --quiet --message "Add a resource for each health"
git push --quiet origin HEAD:main

application=(--namespace argocd applications.argoproj.io/chat)
kubectl annotate "${application[@]}" --overwrite argocd.argoproj.io/refresh=normal >/dev/null
# A backup fails after an hour without progress. Let that hour have passed.
failing=(--namespace team-06 imbackup/no-bucket)
kubectl wait "${failing[@]}" --timeout 2m --for create >/dev/null
kubectl wait "${failing[@]}" --timeout 2m --for 'jsonpath={.status.conditions[?(@.type=="Ready")].reason}=Retrying' >/dev/null
kubectl patch "${failing[@]}" --subresource status --type merge \
    --patch '{"status": {"lastProgressTime": "2020-01-01T00:00:00Z"}}' >/dev/null
for name in "${!expected[@]}"; do
    health=".status.resources[?(@.name==\"$name\")].health"
    kubectl wait "${application[@]}" --timeout 2m --for "jsonpath={$health.status}=${expected[$name]}" >/dev/null || {
        echo "failed: $name is not ${expected[$name]}: $(kubectl get "${application[@]}" --output "jsonpath={$health}")" >&2
        exit 1
    }
    echo "ok: Argo CD shows $name as ${expected[$name]}"
done
