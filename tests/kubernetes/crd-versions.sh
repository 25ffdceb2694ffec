#!/usr/bin/env bash
# Tests the path to a new API version (decision 0062) with copies of the CRDs in another API group.
# Needs only an API server: the test bed, or KUBECONFIG.
set -euo pipefail
cd "$(dirname "$0")/../.."
yq=${CARILLON_CACHE:-$HOME/.cache/carillon}/bin/yq
export KUBECTL=$PWD/tests/kubernetes/cluster/kubectl
namespace=crd-versions-$$-$RANDOM
# kubectl prefers carillon.dev for a resource without a group, because that name sorts first.
export API_GROUP=$namespace.test
plurals=(imclusters imbackups imbackupschedules imshards)
work=$(mktemp -d)
export KUBECACHEDIR=$work/cache

kubectl() { "$KUBECTL" --namespace "$namespace" "$@"; }
apply() { kubectl apply --server-side --validate=false --filename - "$@" >/dev/null; }
fail() {
    echo "error: $1" >&2
    exit 1
}
finish() {
    # Objects that are stored in a removed version would block the deletion of their CRD.
    [ $? = 0 ] || definitions v1alpha1 v1beta1 | apply || true
    "$KUBECTL" delete --ignore-not-found --wait=false "namespace/$namespace" "${crds[@]}" >/dev/null
    rm -rf "$work"
}
crds=("${plurals[@]/#/crd/}")
crds=("${crds[@]/%/.$API_GROUP}")
trap finish EXIT

# definitions VERSION...: prints the CRDs with these versions. The last one is the storage version.
definitions() {
    jq '.spec.versions |= [.[0] + ($ARGS.positional[] | {name: ., storage: (. == $ARGS.positional[-1])})]' \
        "$work/crds.json" --args "$@"
}

# examples VERSION: prints example objects with different names.
examples() {
    "$yq" --output-format json ".apiVersion = \"$API_GROUP/$1\"" docs/examples/kubernetes/{backups,one-node,production}.yaml
}

# state VERSION: prints the parts of all objects that must not change.
state() {
    for plural in "${plurals[@]}"; do
        kubectl get --raw "/apis/$API_GROUP/$1/$plural" || return
    done | jq --sort-keys '.items[] | {spec, status} + (.metadata | {name, uid, generation,
        owners: [.managedFields[] | del(.apiVersion)]})'
}

# eventually WHAT COMMAND...: the API server needs some time to serve a changed CRD.
eventually() {
    local deadline=$((SECONDS + 20))
    until "${@:2}" >/dev/null 2>"$work/error"; do
        [ $SECONDS -lt $deadline ] || fail "waited 20 s for $1: $(cat "$work/error")"
        sleep 0.1
    done
    rm -rf "$KUBECACHEDIR"
}

# serves VERSIONS: whether discovery lists exactly these versions, with all kinds.
# Writes the objects to the file `state`.
serves() {
    [ "$(kubectl get --raw "/apis/$API_GROUP" | jq --raw-output '[.versions[].version] | sort | join(" ")')" = "$*" ] &&
        state "${!#}" >"$work/state"
}

# Short names and categories would compete with those of the real CRDs.
"$yq" --output-format json crds/*.yaml | jq --arg group "$API_GROUP" '.spec.group = $group
    | .metadata.name = "\(.spec.names.plural).\($group)"
    | del(.spec.names.shortNames, .spec.names.categories)' >"$work/crds.json"
kubectl create namespace "$namespace" >/dev/null
definitions v1alpha1 | apply
eventually v1alpha1 serves v1alpha1
examples v1alpha1 | apply
examples v1alpha1 | jq '{apiVersion, kind, metadata, status: {observedGeneration: 1}}' |
    apply --subresource status --field-manager carillon-operator
state v1alpha1 >"$work/before"
jq --slurp --exit-status 'length >= 3 and all(.status.observedGeneration == 1)' "$work/before" >/dev/null ||
    fail "the example objects have no status"

definitions v1alpha1 v1beta1 | apply
eventually v1beta1 serves v1alpha1 v1beta1
if definitions v1beta1 | apply 2>"$work/error"; then
    fail "the API server removes v1alpha1 before the migration"
fi
[ "$(grep -c 'status.storedVersions\[0\]' "$work/error")" = ${#plurals[@]} ] ||
    fail "expected an error about storedVersions for each CRD: $(cat "$work/error")"

docs/examples/upgrade/migrate-storage-version.sh
definitions v1beta1 | apply
eventually "the removal of v1alpha1" serves v1beta1
diff "$work/before" "$work/state" || fail "the migration has changed objects"
examples v1beta1 | apply || fail "server-side apply fails after the removal of v1alpha1"
echo "crd-versions: ok"
