#!/usr/bin/env bash
# Pushes and signs a release: the images with their SBOMs, the chart and the OLM bundle. Then adds the
# installation files and the signed checksums to DIRECTORY. You can run it again after a failure.
#   scripts/release/publish.sh DIRECTORY REGISTRY
# DIRECTORY has the files of `make dist` for both architectures. REGISTRY is a prefix: ghcr.io/example.
# The files of `make dist DEBUG=1` go only to a registry on 127.0.0.1. There, one architecture suffices.
# Needs `scripts/build/install-tools.sh release`, and `docker login`. Signs with the OIDC identity of the
# workflow, or with the cosign key in CARILLON_SIGNING_KEY. A key's signatures enter no public log.
set -euo pipefail
shopt -s inherit_errexit
usage='usage: scripts/release/publish.sh DIRECTORY REGISTRY'
dist=$(realpath "${1:?$usage}")
registry=${2:?$usage}
here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../..")
# shellcheck source=scripts/environment.sh
. "$here/../environment.sh"
PATH=$CARILLON_CACHE/bin:$PATH
umask 022

version=$("$here/version.py")
architectures=(x86_64 aarch64)
declare -A platforms=([x86_64]=linux/amd64 [aarch64]=linux/arm64)
signing=(--yes)
if [ -n "${CARILLON_SIGNING_KEY:-}" ]; then
    signing+=(--key "$CARILLON_SIGNING_KEY" --use-signing-config=false --tlog-upload=false)
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
    echo "error: $1" >&2
    echo "  do:  $2" >&2
    exit 1
}

# check_image IMAGE ARCHITECTURE: fails unless the image's archive may be published.
check_image() {
    local file=$dist/carillon-$1-$version-$2.tar name=$registry/carillon-$1:$version
    local platform=${platforms[$2]} config published
    config=$(tar -xOf "$file" "$(tar -xOf "$file" manifest.json | yq '.[0].Config' --unwrapScalar)")
    [ "$(yq --unwrapScalar '.os + "/" + .architecture' <<<"$config")" = "$platform" ] ||
        fail "$file is no image for $platform" "run make dist on $2"
    # Kubernetes can enforce runAsNonRoot only for a numeric user.
    [[ $(yq --unwrapScalar .config.User <<<"$config") =~ ^[1-9][0-9]*(:|$) ]] ||
        fail "$file has no numeric user other than root" "build it with scripts/release/build-image.sh"
    if published=$(crane config --platform "$platform" "$name" 2>"$work/error"); then
        [ "$published" = "$config" ] ||
            fail "$name exists with other content" "release a new version"
    # A registry may also deny access to a repository that does not exist yet.
    elif ! grep -qE 'MANIFEST_UNKNOWN|NAME_UNKNOWN|NOT_FOUND|DENIED' "$work/error"; then
        fail "cannot check if $name exists: $(cat "$work/error")" "check the registry and your login"
    fi
}

# publish_image IMAGE: pushes and signs the index of both architectures, and prints its digest.
publish_image() {
    local name=$registry/carillon-$1 manifests=() architecture file image index
    for architecture in "${architectures[@]}"; do
        file=$dist/carillon-$1-$version-$architecture
        image=$(crane push "$file.tar" "$name:$version-$architecture")
        cosign attest "${signing[@]}" --type cyclonedx --predicate "$file.cdx.json" "$image" >&2
        manifests+=(--manifest "$image")
    done
    # crane pushes an archive with Docker's media types.
    index=$(crane index append --docker-empty-base "${manifests[@]}" --tag "$name:$version")
    cosign sign "${signing[@]}" --recursive "$index" >&2
    echo "${index##*@}"
}

# archive NAME: packs the directory $work/NAME, reproducibly.
archive() {
    tar -C "$work" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf - "$1" |
        gzip -n >"$dist/$1.tar.gz"
}

echo "[1/5] checks"
if [[ $registry != 127.0.0.1:* ]]; then
    ! compgen -G "$dist/DEVELOPMENT-*.txt" >/dev/null || fail "$dist has development builds" "run make dist without DEBUG=1"
    (cd "$root" && scripts/check/contract.sh --complete)
elif [ "$(echo "$dist"/SHA256SUMS-*)" = "$dist/SHA256SUMS-$(uname -m)" ]; then
    # A test on one machine has only its own architecture.
    architectures=("$(uname -m)")
fi
chart=$work/carillon
# Step 3 replaces this archive. A second run sets the same values in it again.
tar -C "$work" -xf "$dist/carillon-$version.tgz" ||
    fail "the chart's archive in $dist is missing or damaged" "run make dist"
[ "$(yq '.version + " " + .appVersion' "$chart/Chart.yaml")" = "$version $version" ] ||
    fail "the chart does not have the version $version" "run make dist"
for architecture in "${architectures[@]}"; do
    (cd "$dist" && sha256sum --check --quiet "SHA256SUMS-$architecture") ||
        fail "the files for $architecture are missing or damaged" "run make dist on $architecture"
    check_image node "$architecture"
    check_image operator "$architecture"
done

echo "[2/5] images"
node_digest=$(publish_image node)
operator_digest=$(publish_image operator)

echo "[3/5] chart, plain YAML and kustomize base"
export registry version node_digest operator_digest
earlier=$root/packaging/node-digests.yaml yq --inplace '
    .image.repository = strenv(registry) + "/carillon-operator" |
    .image.digest = strenv(operator_digest) |
    .nodeImage.repository = strenv(registry) + "/carillon-node" |
    .nodeImage.digests += (load(strenv(earlier)) | ... comments = "") |
    .nodeImage.digests[strenv(version)] = strenv(node_digest)' "$chart/values.yaml"
helm package "$chart" --destination "$dist"
# crane and cosign choose HTTP for a loopback address automatically.
transport=()
[[ $registry != 127.0.0.1:* ]] || transport=(--plain-http)
pushed=$(helm push "${transport[@]}" "$dist/carillon-$version.tgz" "oci://$registry/charts" 2>&1) ||
    fail "cannot push the chart: $pushed" "check the registry and your login"
chart_reference=$registry/charts/carillon@$(sed -n 's/^Digest: //p' <<<"$pushed")
cosign sign "${signing[@]}" "$chart_reference"
"$here/render-bundle.sh" "$chart" >"$dist/carillon-$version-bundle.yaml"
base=carillon-$version-kustomize
mkdir "$work/$base"
cp "$root/packaging/kustomization.yaml" "$work/$base/"
cp "$dist/carillon-$version-bundle.yaml" "$work/$base/bundle.yaml"
archive "$base"

echo "[4/5] OLM bundle"
olm=carillon-$version-olm
"$here/render-olm.py" "$chart" "$work/$olm" >"$dist/carillon-$version-admission-policy.yaml"
archive "$olm"
# The labels of a bundle image repeat its annotations.
mapfile -t labels < <(yq '.annotations | to_entries[] | ["--label", .key + "=" + .value][]' \
    "$work/$olm/metadata/annotations.yaml")
name=$registry/carillon-olm-bundle:$version
"$here/pack-image.sh" --name "$name" --root "$work/$olm" --out "$work/olm.tar" --user 65532 \
    "${labels[@]}" >/dev/null
olm_reference=$(crane push "$work/olm.tar" "$name")
cosign sign "${signing[@]}" "$olm_reference"

echo "[5/5] checksums"
cd "$dist"
printf '%s\n' "$registry/carillon-node@$node_digest" "$registry/carillon-operator@$operator_digest" \
    "$chart_reference" "$olm_reference" >"carillon-$version-digests.txt"
sha256sum -- carillon* >SHA256SUMS
cosign sign-blob "${signing[@]}" --bundle SHA256SUMS.sigstore.json SHA256SUMS >/dev/null
cat "carillon-$version-digests.txt"
