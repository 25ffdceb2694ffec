#!/usr/bin/env bash
# Builds all files of a release for this machine's architecture, in $CARGO_TARGET_DIR/dist: an archive, a
# Debian package, container images, SBOMs (CycloneDX) and checksums.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh

version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=$(uname -m)
out=$CARGO_TARGET_DIR/dist
programs=(carillon carillon-node carillon-bench carillon-import-export kubectl-carillon carillon-operator)
programs_dir=$CARGO_TARGET_DIR/release

step() {
    echo "[$1/5] $2"
}
step 1 "programs"
scripts/build/release.sh
for program in "${programs[@]}"; do
    if ldd "$programs_dir/$program" | grep rocksdb; then
        echo "error: $program is linked with the RocksDB library of this machine" >&2
        exit 1
    fi
done
rm -rf "$out"
mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

step 2 "SBOMs"
# cargo-cyclonedx writes a file beside each manifest, so run it on a copy.
mkdir "$work/source"
git ls-files -z | tar --null --files-from - -cf - | tar -C "$work/source" -xf -
(cd "$work/source" && "$CARILLON_CACHE/bin/cargo-cyclonedx" cyclonedx --format json --all-features --quiet)
sboms=$work/sbom
mkdir "$sboms"
for manifest in node/server clients/tools/cli clients/tools/import-export clients/tools/bench operator/kubectl operator; do
    cp "$work/source/$manifest"/*.cdx.json "$sboms/"
done

step 3 "archive"
name=carillon-$version-linux-$architecture
mkdir -p "$work/$name/sbom"
for program in "${programs[@]}"; do
    install --mode 755 "$programs_dir/$program" "$work/$name/"
done
cp LICENSE README.md "$work/$name/"
cp "$sboms"/* "$work/$name/sbom/"
tar -C "$work" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf - "$name" | gzip -n >"$out/$name.tar.gz"

step 4 "Debian package"
"$CARILLON_CACHE/bin/cargo-deb" --package carillon-node --no-build --locked --quiet --output "$out/"

step 5 "container images"
for image in node operator; do
    scripts/release/build-image.sh $image "carillon.test/carillon-$image:$version" "$out/carillon-$image-$version-$architecture.tar"
    cp "$sboms/carillon-$image.cdx.json" "$out/carillon-$image-$version-$architecture.cdx.json"
done
(cd "$out" && sha256sum -- * >"SHA256SUMS-$architecture")
# All architectures share this file, so only the checksums of the whole release have it.
clients/typescript/pack.sh "$out"
ls -lh "$out"
