#!/usr/bin/env bash
# Packs a directory into a container image, without a daemon: an OCI image layout in a tar file, which
# docker load also accepts. The result is reproducible. Prints the digest of the image's manifest.
#   scripts/release/pack-image.sh --name NAME:TAG --root DIR --out FILE.tar
#       [--entrypoint PROGRAM] [--command PROGRAM] [--user UID]
#       [--writable DIR]...     created in the image, owned by the user and by group 0
#       [--label NAME=VALUE]... [--port PORT]... [--env NAME=VALUE]...
set -euo pipefail

name= root= out= entrypoint= command= user=0
writable=() labels=() ports=() variables=(PATH=/usr/local/bin:/usr/bin:/bin)
while [ $# -gt 0 ]; do
    [ $# -ge 2 ] || {
        echo "error: the option $1 needs a value" >&2
        exit 2
    }
    case $1 in
        --name) name=$2 ;;
        --root) root=$2 ;;
        --out) out=$2 ;;
        --entrypoint) entrypoint=$2 ;;
        --command) command=$2 ;;
        --user) user=$2 ;;
        --writable) writable+=("$2") ;;
        --label) labels+=("$2") ;;
        --port) ports+=("$2") ;;
        --env) variables+=("$2") ;;
        *)
            echo "error: unknown option $1" >&2
            exit 2
            ;;
    esac
    shift 2
done
[ -n "$name" ] && [ -n "$root" ] && [ -n "$out" ] || {
    echo "error: --name, --root and --out are required" >&2
    exit 2
}
case $(uname -m) in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *)
        echo "error: unsupported architecture $(uname -m)" >&2
        exit 1
        ;;
esac

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# For reproducible archives: fixed order, times and owners.
plain=(--format=gnu --sort=name --mtime=@0 --numeric-owner)
archive() { tar "${plain[@]}" --owner=0 --group=0 "$@"; }
archive -C "$root" -cf "$work/layer.tar" .
for directory in ${writable[@]+"${writable[@]}"}; do
    mkdir -p "$work/writable$directory"
    # OpenShift and `docker run --user UID` choose another user, whose group is 0.
    tar "${plain[@]}" --owner="$user" --group=0 --mode=0770 --no-recursion \
        -C "$work/writable" -rf "$work/layer.tar" ".$directory"
done
diff_id=$(sha256sum "$work/layer.tar" | cut -d ' ' -f 1)

# quoted TEXT: prints a JSON string. The text must not have control characters.
quoted() {
    local text=${1//\\/\\\\}
    printf '"%s"' "${text//\"/\\\"}"
}
# joined ITEM...: prints the items, separated by commas.
joined() {
    local IFS=,
    echo "$*"
}
label_items=() port_items=() variable_items=()
for label in ${labels[@]+"${labels[@]}"}; do
    label_items+=("$(quoted "${label%%=*}"):$(quoted "${label#*=}")")
done
for port in ${ports[@]+"${ports[@]}"}; do
    port_items+=("$(quoted "$port/tcp"):{}")
done
for variable in "${variables[@]}"; do
    variable_items+=("$(quoted "$variable")")
done
process="\"Env\":[$(joined "${variable_items[@]}")],\"WorkingDir\":\"/\""
process+=",\"User\":$(quoted "$user")"
[ -z "$entrypoint" ] || process+=",\"Entrypoint\":[$(quoted "$entrypoint")]"
[ -z "$command" ] || process+=",\"Cmd\":[$(quoted "$command")]"
process+=",\"Labels\":{$(joined ${label_items[@]+"${label_items[@]}"})}"
process+=",\"ExposedPorts\":{$(joined ${port_items[@]+"${port_items[@]}"})}"
printf '{"architecture":"%s","os":"linux","created":"1970-01-01T00:00:00Z","config":{%s},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]},"history":[{"created":"1970-01-01T00:00:00Z","created_by":"scripts/release/pack-image.sh"}]}' \
    "$architecture" "$process" "$diff_id" >"$work/config.json"

# blob MEDIA-TYPE FILE: moves a file into the layout, and prints its descriptor.
blobs=$work/image/blobs/sha256
mkdir -p "$blobs"
blob() {
    local digest size
    digest=$(sha256sum "$2" | cut -d ' ' -f 1)
    size=$(stat --format %s "$2")
    mv "$2" "$blobs/$digest"
    printf '"mediaType":"%s","digest":"sha256:%s","size":%s' "$1" "$digest" "$size"
}
type=application/vnd.oci.image
config=$(blob $type.config.v1+json "$work/config.json")
layer=$(blob $type.layer.v1.tar "$work/layer.tar")
printf '{"schemaVersion":2,"mediaType":"%s","config":{%s},"layers":[{%s}]}' \
    "$type.manifest.v1+json" "$config" "$layer" >"$work/manifest.json"
manifest=$(blob $type.manifest.v1+json "$work/manifest.json")
# path_of DESCRIPTOR: prints the path of the blob.
path_of() { sed 's/.*sha256:\([0-9a-f]*\)".*/blobs\/sha256\/\1/' <<<"$1"; }
cd "$work/image"
printf '{"imageLayoutVersion":"1.0.0"}' >oci-layout
printf '{"schemaVersion":2,"mediaType":"%s","manifests":[{%s,"annotations":{"io.containerd.image.name":%s,"org.opencontainers.image.ref.name":%s}}]}' \
    $type.index.v1+json "$manifest" "$(quoted "$name")" "$(quoted "${name##*:}")" >index.json
# The manifest for docker load.
printf '[{"Config":"%s","RepoTags":[%s],"Layers":["%s"]}]' \
    "$(path_of "$config")" "$(quoted "$name")" "$(path_of "$layer")" >manifest.json
cd "$OLDPWD"
# Write to a new name first, so that no other process reads an incomplete file.
archive --mode=u+rwX,go+rX -C "$work/image" -cf "$out.new" oci-layout index.json manifest.json blobs
mv "$out.new" "$out"
sed 's/.*\(sha256:[0-9a-f]*\)".*/\1/' <<<"$manifest"
