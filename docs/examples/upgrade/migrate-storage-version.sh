#!/usr/bin/env bash
# Rewrites all Carillon resources in the storage version of their CustomResourceDefinition (CRD).
# Then a later release can remove the old API version. See docs/kubernetes/upgrade-operator.md.
# Changes no spec, status or generation. You can repeat it, and the operator may run meanwhile.
# Needs kubectl and jq.
#   KUBECTL     the kubectl program (default: kubectl)
#   API_GROUP   the API group (default: carillon.dev)
set -euo pipefail
kubectl=${KUBECTL:-kubectl}
group=${API_GROUP:-carillon.dev}
attempts_max=5

# rewrite RESOURCE NAMESPACE NAME: any write stores an object in the storage version. This one also
# updates managedFields, because server-side apply fails if they name a removed version:
# https://github.com/kubernetes/kubernetes/issues/111937
rewrite() {
    local object patch
    object=$("$kubectl" get "$1" "$3" --namespace "$2" --ignore-not-found \
        --show-managed-fields --output json) || return
    [ -n "$object" ] || return 0
    # With resourceVersion, the patch fails if the object has changed meanwhile.
    patch=$(jq --compact-output '.apiVersion as $new | {metadata: (.metadata | {
        resourceVersion, managedFields: [.managedFields[]? | .apiVersion = $new]})}' <<<"$object") || return
    "$kubectl" patch "$1" "$3" --namespace "$2" --type merge --patch "$patch" >/dev/null
}

for plural in imclusters imbackups imbackupschedules imshards; do
    crd=$("$kubectl" get crd "$plural.$group" --output json)
    version=$(jq --raw-output '.spec.versions[] | select(.storage).name' <<<"$crd")
    resource=$plural.$version.$group
    objects=$("$kubectl" get "$resource" --all-namespaces \
        --output 'jsonpath={range .items[*]}{.metadata.namespace}/{.metadata.name} {end}')
    count=0
    for object in $objects; do
        attempt=1
        until rewrite "$resource" "${object%/*}" "${object#*/}"; do
            if [ $((attempt++)) -ge $attempts_max ]; then
                echo "error: cannot rewrite $plural $object; correct the error above, and run this script again" >&2
                exit 1
            fi
            sleep 1
        done
        count=$((count + 1))
    done
    # This fails if the CRD has changed meanwhile: its storage version may be another one.
    patch=$(jq --compact-output --arg version "$version" \
        '{metadata: {resourceVersion: .metadata.resourceVersion}, status: {storedVersions: [$version]}}' <<<"$crd")
    "$kubectl" patch crd "$plural.$group" --subresource status --type merge --patch "$patch" >/dev/null
    echo "$plural: $count stored as $version"
done
