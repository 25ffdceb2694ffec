#!/usr/bin/env bash
# A day with ten clusters in Git: install the operator, create a cluster for each team, upgrade the
# operator and the clusters, restore a backup into another namespace, and undo a deletion. Each step
# checks its result. docs/kubernetes/gitops.md describes the script.
#
# Run it on a Kubernetes cluster for tests: it installs the Helm release `carillon`, and leaves
# everything running. It needs kubectl, `kubectl carillon`, Helm, Git, Bash 4.4 and GNU sed.
set -euo pipefail
shopt -s inherit_errexit
here=$(cd "$(dirname "$0")" && pwd)

: "${REPOSITORY:?the URL of an empty Git repository}"
: "${REGISTRY:?the registry with carillon-operator and carillon-node, in both versions}"
: "${MIRROR:?a second registry with carillon-node in both versions}"
: "${OLD_VERSION:?the release to install}" "${NEW_VERSION:?the release to upgrade to}"
: "${API_KEY_FILE:?the key from carillon api-key create}" "${KEYS_FILE:?its entry, as in keys.toml}"
: "${BACKUP_STORE:?s3://BUCKET/PREFIX}" "${BACKUP_CREDENTIALS_FILE:?the AWS_ variables for it}"
: "${BACKUP_ENDPOINT:=https://s3.us-east-1.amazonaws.com}" "${BACKUP_REGION:=us-east-1}"
# argocd: Argo CD runs in the namespace `argocd`, with argocd-cm.yaml. kubectl: the script applies.
: "${GITOPS:=argocd}"
: "${CHART:=$here/../../../../charts/carillon}"
: "${ROLLOUTS_MAX:=3}"
: "${TIMEOUT:=300s}"

teams=(team-{01..10})
work=$(mktemp -d)
watch=
trap '[ -z "$watch" ] || kill "$watch" 2>/dev/null; rm -rf "$work"' EXIT
git clone --quiet "$REPOSITORY" "$work/repository"
cd "$work/repository"
mkdir teams

step() { echo "== $* (at $SECONDS s)"; }

# expect WHAT EXPECTED ACTUAL
expect() {
    [ "$2" = "$3" ] || {
        printf 'failed: %s\nexpected:\n%s\nactual:\n%s\n' "$@" >&2
        exit 1
    }
    echo "ok: $1"
}

wait_for() { kubectl wait --timeout "$TIMEOUT" "$@" >/dev/null; }
wait_for_clusters() { wait_for imclusters --all-namespaces --selector fleet=example "$@"; }

# Namespaces and Secrets are not in Git. In production, give each team its own keys and bucket.
create_namespace() {
    kubectl create namespace "$1"
    kubectl --namespace "$1" create secret generic chat-api-keys --from-file "keys.toml=$KEYS_FILE"
    kubectl --namespace "$1" create secret generic chat-backups --from-env-file "$BACKUP_CREDENTIALS_FILE"
} >/dev/null

# Many companies limit the memory of each container. The nodes fit their caches to the limit.
write_limits() {
    cat >"teams/$1-limits.yaml" <<END
apiVersion: v1
kind: LimitRange
metadata:
  name: defaults
  namespace: $1
  labels: {fleet: example}
spec:
  limits:
    - type: Container
      default: {memory: 512Mi}
      defaultRequest: {memory: 32Mi}
END
}

# write_cluster NAMESPACE NODES VERSION
write_cluster() {
    cat >"teams/$1.yaml" <<END
apiVersion: carillon.dev/v1alpha1
kind: ImCluster
metadata:
  name: chat
  namespace: $1
  labels: {fleet: example}
spec:
  version: $3
  nodes: $2
  replicationFactor: $2
  shards: 2
  storage: {size: 1Gi}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  auth:
    apiKeys: {name: chat-api-keys, key: keys.toml}
  backups:
    endpoint: $BACKUP_ENDPOINT
    region: $BACKUP_REGION
    secret: {name: chat-backups}
  updateStrategy:
    minReadyDuration: 2s
END
}

# Commits all changes, and waits until Kubernetes has them.
push() {
    git add --all
    git commit --quiet --allow-empty --message "$1"
    git push --quiet origin HEAD:main
    if [ "$GITOPS" = argocd ]; then
        local application=(--namespace argocd applications.argoproj.io/chat)
        # Without this, or a webhook of your Git server, Argo CD notices a commit after minutes.
        kubectl annotate "${application[@]}" --overwrite argocd.argoproj.io/refresh=normal >/dev/null
        wait_for "${application[@]}" --for "jsonpath={.status.sync.revision}=$(git rev-parse HEAD)"
        wait_for "${application[@]}" --for 'jsonpath={.status.sync.status}=Synced'
    else
        kubectl apply --filename teams --selector fleet=example --prune \
            --prune-allowlist carillon.dev/v1alpha1/ImCluster >/dev/null
    fi
}

# `Ready` refers to the current spec, so it is safe to wait for it right after a change.
wait_until_ready() {
    wait_for_clusters --for condition=Ready
    [ "$GITOPS" != argocd ] ||
        wait_for --namespace argocd applications.argoproj.io/chat --for 'jsonpath={.status.health.status}=Healthy'
}

# chat NAMESPACE: sends the lines of its input, and prints the conversation.
chat() { kubectl carillon chat chat --namespace "$1" --token-file "$API_KEY_FILE" --as alice --with bob 2>&1; }
# count_messages NAMESPACE TEXT
count_messages() {
    local conversation
    conversation=$(chat "$1" </dev/null)
    grep --count "$2" <<<"$conversation" || true
}

# members JSONPATH: prints one line for each member of all teams.
members() {
    kubectl get pods --all-namespaces --selector app.kubernetes.io/name=carillon,carillon.dev/cluster=chat \
        --output "jsonpath={range .items[*]}$1{'\n'}{end}"
}
node_images() { members '{.spec.containers[?(@.name=="node")].image}' | sort --unique; }

step "Install the operator"
helm upgrade --install carillon "$CHART" --namespace carillon-system --create-namespace \
    --set "image.repository=$REGISTRY/carillon-operator" --set-string "image.tag=$OLD_VERSION" \
    --set "nodeImage.repository=$REGISTRY/carillon-node" --set "maxConcurrentRollouts=$ROLLOUTS_MAX" \
    --wait --timeout "$TIMEOUT" >/dev/null

step "Create ten clusters, four of them in the service mesh"
for team in "${teams[@]}"; do
    create_namespace "$team"
    write_limits "$team"
    write_cluster "$team" 1 "$OLD_VERSION"
done
write_cluster team-01 3 "$OLD_VERSION"
# Two teams have the proxy as a native sidecar, and two as an ordinary container.
native=config.linkerd.io/proxy-enable-native-sidecar
kubectl annotate namespace team-01 team-02 linkerd.io/inject=enabled $native=true >/dev/null
kubectl annotate namespace team-03 team-04 linkerd.io/inject=enabled $native=false >/dev/null
if [ "$GITOPS" = argocd ]; then
    sed "s|repoURL: .*|repoURL: $REPOSITORY|" "$here/argocd/clusters.yaml" | kubectl apply --filename - >/dev/null
fi
push "Add a cluster for each team"
wait_until_ready
kubectl get imclusters --all-namespaces
expect "the six members in the mesh have a proxy" 6 \
    "$(members '{.spec.initContainers[*].name} {.spec.containers[*].name}' | grep --count linkerd-proxy)"
for team in team-01 team-03 team-10; do
    chat $team <<<"written yesterday" >/dev/null
done

step "Schedule backups"
# In this example a night lasts one minute. Use a schedule such as "0 3 * * *".
cat >teams/team-01-backups.yaml <<END
apiVersion: carillon.dev/v1alpha1
kind: ImBackupSchedule
metadata:
  name: nightly
  namespace: team-01
  labels: {fleet: example}
spec:
  cluster: chat
  store: $BACKUP_STORE
  schedule: "* * * * *"
  retention: {keepLast: 30}
END
push "Back up the cluster of team-01"

step "Upgrade the operator, and take the node images from the mirror"
processes='{.metadata.uid} {.metadata.deletionTimestamp} {.status.containerStatuses[*].restartCount}'
before=$(members "$processes")
helm upgrade carillon "$CHART" --namespace carillon-system --reset-then-reuse-values \
    --set-string "image.tag=$NEW_VERSION" --set "nodeImage.repository=$MIRROR/carillon-node" \
    --wait --timeout "$TIMEOUT" >/dev/null
wait_for_clusters --for condition=UpdatePending
wait_until_ready
expect "the upgrade of the operator restarts no member" "$before" "$(members "$processes")"

step "Open the maintenance windows"
# Record each change of a cluster's operation, to count the rollouts.
kubectl get imclusters --all-namespaces --selector fleet=example --watch \
    --output "jsonpath={.metadata.namespace} {.status.operation.type}{'\n'}" >"$work/operations" &
watch=$!
for team in "${teams[@]}"; do
    echo '    maintenanceWindow: {schedule: "@daily", duration: 25h}' >>"teams/$team.yaml"
done
push "Open the maintenance windows"
wait_for_clusters --for condition=UpdatePending=false
wait_until_ready
kill "$watch"
watch=
expect "all members have the image from the mirror" "$MIRROR/carillon-node:$OLD_VERSION" "$(node_images)"
declare -A rolling=()
most=0
while read -r team operation; do
    # A rollout lasts until its cluster has no operation.
    case $operation in
    RollingUpdate) rolling[$team]=1 ;;
    "") unset "rolling[$team]" ;;
    esac
    most=$((${#rolling[@]} > most ? ${#rolling[@]} : most))
done <"$work/operations"
expect "at most $ROLLOUTS_MAX clusters roll at a time (seen: $most)" 1 $((1 <= most && most <= ROLLOUTS_MAX))

step "Upgrade the clusters: first one team, then all others"
# A change of the spec starts at once: neither the window nor the limit applies. Commits set the pace.
upgrade() {
    local team
    for team in "$@"; do
        sed --in-place "s/^  version: .*/  version: $NEW_VERSION/" "teams/$team.yaml"
    done
    push "Upgrade to $NEW_VERSION"
    wait_until_ready
}
upgrade team-10
upgrade "${teams[@]}"
expect "all members run $NEW_VERSION" "$MIRROR/carillon-node:$NEW_VERSION" "$(node_images)"
expect "a cluster in the mesh has its message after two rollouts" 1 "$(count_messages team-03 'written yesterday')"

step "Restore last night's backup into a second namespace"
wait_for --namespace team-01 imcluster/chat --for 'jsonpath={.status.backups.lastSuccess}'
name=$(kubectl --namespace team-01 get imcluster chat --output 'jsonpath={.status.backups.lastSuccess}')
backup=$(kubectl --namespace team-01 get imbackup "$name" --output 'jsonpath={.status.backup}')
chat team-01 <<<"written today" >/dev/null
create_namespace team-01-restored
write_cluster team-01-restored 1 "$NEW_VERSION"
echo "  restore: {store: $BACKUP_STORE, backup: $backup}" >>teams/team-01-restored.yaml
push "Restore the backup $name of team-01"
wait_until_ready
expect "the restored cluster has the message from before the backup" 1 \
    "$(count_messages team-01-restored 'written yesterday')"
expect "the restored cluster has no later message" 0 "$(count_messages team-01-restored 'written today')"
expect "the original cluster has the later message" 1 "$(count_messages team-01 'written today')"

step "Delete a cluster from Git by mistake, and revert the commit"
data() {
    kubectl --namespace team-10 get persistentvolumeclaim/data-chat-0 secret/chat-ca \
        --output 'jsonpath={range .items[*]}{.metadata.uid} {.metadata.deletionTimestamp}{end}'
}
before=$(data)
expect "no claim and no CA has the label by which tools prune" "" \
    "$(kubectl --namespace team-10 get persistentvolumeclaims,secrets --selector app.kubernetes.io/instance \
        --output name | grep -e /data- -e /chat-ca)"
git rm --quiet teams/team-10.yaml
push "Delete the cluster of team-10"
wait_for --namespace team-10 --for delete imcluster/chat pod/chat-0
expect "pruning spares the claim and the CA" "$before" "$(data)"
git revert --no-commit HEAD
push "Bring back the cluster of team-10"
wait_until_ready
expect "the recreated cluster has its message" 1 "$(count_messages team-10 'written yesterday')"

step "Compare Git with Kubernetes"
generations() {
    kubectl get imclusters,imbackupschedules --all-namespaces \
        --output 'jsonpath={.items[*].metadata.generation}'
}
before=$(generations)
push "Change nothing"
expect "another sync changes no spec" "$before" "$(generations)"
# With the field manager of Argo CD, the diff would remove what Argo CD adds to track its objects.
differences=$(kubectl diff --server-side --field-manager diff --filename teams 2>&1) || differences+=" (failed)"
expect "Git and Kubernetes have no differences" "" "$differences"

step "Done"
