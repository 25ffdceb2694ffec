#!/usr/bin/env bash
# make e2e-gitops: starts the test bed, runs docs/examples/kubernetes/gitops/fleet.sh on it, and
# removes the test bed in any case.
#   GITOPS=argocd   sync with Argo CD, which is built once; the default is `kubectl apply --prune`
#   KEEP=1          keep the test bed running
#   KUBECONFIG      use this running test bed, and leave the example's namespaces in it
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
. "$root/scripts/environment.sh"
. "$here/../setup.sh"
cd "$root"

REDIS_VERSION=8.8.0
INJECTOR_PORT=26391
REDIS_PORT=26392
REPO_SERVER_PORT=26393
setting() { (. "$bed/lib/settings.sh" && echo "${!1}"); }
PATH=$CARILLON_BIN_DIR:$(setting BIN):$CARILLON_CACHE/bin:$PATH
export GITOPS=${GITOPS:-kubectl}

# serve NAME COMMAND...: runs a server until the tests end.
serve() {
    "${@:2}" >"$work/$1.log" 2>&1 &
    servers+=($!)
}

# Only one release exists, so both versions have the same binaries.
load_images() {
    local version
    export CARILLON_IMAGE_BIN_DIR=$CARILLON_BIN_DIR
    for version in "$OLD_VERSION" "$NEW_VERSION"; do
        scripts/release/build-image.sh operator "$REGISTRY/carillon-operator:$version" "$work/operator-$version.tar"
        scripts/release/build-image.sh node "$MIRROR/carillon-node:$version" "$work/mirror-$version.tar"
    done
    scripts/release/build-image.sh node "$REGISTRY/carillon-node:$OLD_VERSION" "$work/node.tar"
    "$bed/load" "$work"/*.tar
    rm "$work"/*.tar
} >/dev/null

# The injector runs on this machine, with the API server's certificate for this machine's address.
start_injector() {
    local keys address
    keys=$(setting KEYS)
    address=$(setting HOST_IP):$INJECTOR_PORT
    serve injector python3 "$here/injector.py" "$address" "$keys"/apiserver.{crt,key} "$REGISTRY/busybox:1"
    kubectl apply --filename - >/dev/null <<END
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: injector}
webhooks:
  - name: injector.carillon.test
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {url: "https://$address/", caBundle: $(base64 -w0 "$keys/ca.crt")}
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
    matchConditions: [{name: teams, expression: "request.namespace.startsWith('team-')"}]
END
}

# Argo CD's core, as processes of this machine. It tracks by label, and the Application has the name of
# the clusters. So it would prune each object with their `app.kubernetes.io/instance` and no owner.
start_argocd() {
    local argocd
    argocd=$("$here/build-argocd.sh")
    command -v redis-server >/dev/null ||
        scripts/build/conda-install.sh "$CARILLON_CACHE/bin" redis-server=$REDIS_VERSION redis-server || {
        echo "error: Argo CD needs redis-server" >&2
        echo "  do:  install it, or micromamba" >&2
        exit 1
    }
    kubectl apply --server-side --filename "$argocd" >/dev/null
    # `kubectl wait` fails on a CRD that has no conditions yet.
    (. "$bed/lib/settings.sh" && within 60 "the CRDs of Argo CD" kubectl get applications,appprojects)
    kubectl apply --filename "$here/argocd.yaml" >/dev/null
    kubectl --namespace argocd patch configmap argocd-cm --patch-file docs/examples/gitops/argocd-cm.yaml >/dev/null
    mkdir "$work/argocd"
    local environment=(env "TMPDIR=$work/argocd" ARGOCD_FAKE_IN_CLUSTER=true ARGOCD_GPG_ENABLED=false
        "ARGOCD_PLUGINSOCKFILEPATH=$work/argocd")
    serve redis redis-server --bind 127.0.0.1 --port $REDIS_PORT --save '' --dir "$work/argocd"
    serve repo-server "${environment[@]}" ARGOCD_BINARY_NAME=argocd-repo-server "$argocd/argocd" \
        --redis 127.0.0.1:$REDIS_PORT --address 127.0.0.1 --port $REPO_SERVER_PORT \
        --metrics-address 127.0.0.1 --metrics-port 0
    serve controller "${environment[@]}" ARGOCD_BINARY_NAME=argocd-application-controller "$argocd/argocd" \
        --redis 127.0.0.1:$REDIS_PORT --repo-server 127.0.0.1:$REPO_SERVER_PORT \
        --namespace argocd --metrics-port 0 --persist-resource-health
    tool="Argo CD ${argocd##*-}"
}

if [ -z "${KUBECONFIG:-}" ]; then
    reason=$("$bed/lib/why-no-nodes.sh")
    if [ -n "$reason" ]; then
        echo "skipped: the GitOps example needs nodes: $reason"
        # CI expects no skip here.
        [ -z "${CARILLON_EXPECTED_SKIPS:-}" ]
        exit
    fi
    start_bed
fi

REGISTRY=$(setting REGISTRY)
OLD_VERSION=$(sed -n 's/^appVersion: "\?\([^"]*\).*/\1/p' charts/carillon/Chart.yaml)
export REGISTRY MIRROR=$REGISTRY/mirror OLD_VERSION NEW_VERSION=${OLD_VERSION%.*}.$((${OLD_VERSION##*.} + 1))
case $GITOPS in
    argocd) start_argocd ;;
    kubectl) tool="kubectl apply --prune, NOT with Argo CD (GITOPS=argocd)" ;;
    *)
        echo "error: GITOPS is $GITOPS; use argocd or kubectl" >&2
        exit 2
        ;;
esac
start_injector
load_images
start_s3

export REPOSITORY=file://$work/chat.git
git init --quiet --bare --initial-branch main "$work/chat.git"
export GIT_CONFIG_GLOBAL=$work/gitconfig
git config --global user.name SRE
git config --global user.email sre@example.com
export API_KEY_FILE=$work/api-key KEYS_FILE=$work/keys.toml
carillon api-key create example --scope chat.read,chat.write 2>&1 >"$API_KEY_FILE" |
    sed -n '/^\[\[keys]]/,$p' >"$KEYS_FILE"
export BACKUP_STORE=s3://chat/team-01 BACKUP_ENDPOINT=$CARILLON_S3 BACKUP_CREDENTIALS_FILE=$work/backups.env
printf '%s=test\n' AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY >"$BACKUP_CREDENTIALS_FILE"

echo "running the GitOps example with $tool"
if ! { docs/examples/kubernetes/gitops/fleet.sh && { [ "$GITOPS" != argocd ] || "$here/health.sh"; }; }; then
    kubectl get imclusters,imbackups --all-namespaces --output wide >&2 || true
    tail -n 5 "$work"/*.log | cut -c 1-500 >&2
    exit 1
fi
echo "the GitOps example passed in $SECONDS s with $tool; the service mesh was a stand-in"
