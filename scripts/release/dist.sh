#!/usr/bin/env bash
# Builds all files of a release for this machine's architecture, in $CARGO_TARGET_DIR/dist.
# docs/internals/releasing.md lists them.
#   scripts/release/dist.sh           compiles optimized programs
#   scripts/release/dist.sh --debug   packs those of `make build`, from $CARILLON_BIN_DIR, to test the packing
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
if [[ $# != 0 && $* != --debug ]]; then
    echo "usage: scripts/release/dist.sh [--debug]" >&2
    exit 2
fi
debug=${1:-}

version=$(scripts/release/version.py)
architecture=$(uname -m)
out=$CARGO_TARGET_DIR/dist
programs=(carillon carillon-node carillon-bench carillon-import-export kubectl-carillon carillon-operator)
name=carillon-$version-linux-$architecture
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The content of the archive. The Debian package and the images take their files from it.
files=$work/$name

step() {
    echo "[$1/6] $2"
}
step 1 "programs"
scripts/release/version.py --check
if [ -z "$debug" ]; then
    scripts/build/release.sh
    programs_dir=$CARGO_TARGET_DIR/release
else
    programs_dir=$CARILLON_BIN_DIR
fi
rm -rf "$out"
mkdir -p "$out" "$files/sbom"
for program in "${programs[@]}"; do
    install --mode 755 "$programs_dir/$program" "$files/"
    rocksdb=$(patchelf --print-needed "$files/$program" | grep rocksdb) || continue
    if [ -z "$debug" ]; then
        echo "error: $program is linked with the RocksDB library of this machine" >&2
        exit 1
    fi
    # A development build names the library by its path on this machine.
    install --mode 644 "$rocksdb" "$files/librocksdb.so"
    patchelf --replace-needed "$rocksdb" librocksdb.so "$files/$program"
    patchelf --set-rpath '$ORIGIN:$ORIGIN/../lib/carillon' "$files/$program"
done
if [ -n "$debug" ]; then
    echo "These files have development builds. They are for tests: do not publish them, or trust data to them." \
        >"$out/DEVELOPMENT-$architecture.txt"
fi

step 2 "documents, licences and SBOMs"
cp LICENSE CHANGELOG.md "$files/"
cp packaging/archive.txt "$files/README.txt"
cp packaging/debian/carillon.carillon-node.service "$files/carillon-node.service"
# Help texts, errors and alerts name these pages.
git ls-files -z docs | xargs -0 cp --parents --target-directory "$files"
scripts/release/licences.py programs >"$files/THIRD-PARTY-LICENSES.txt"
# cargo-cyclonedx writes a file beside each manifest, so run it on a copy.
mkdir "$work/source"
git ls-files -z --cached --others --exclude-standard | tar --null --files-from - -cf - | tar -C "$work/source" -xf -
(cd "$work/source" && "$CARILLON_CACHE/bin/cargo-cyclonedx" cyclonedx --format json --all-features --quiet)
for manifest in node/server clients/tools/cli clients/tools/import-export clients/tools/bench operator/kubectl operator; do
    cp "$work/source/$manifest"/*.cdx.json "$files/sbom/"
done

step 3 "archive and Debian package"
tar -C "$work" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf - "$name" |
    gzip -n ${debug:+--fast} >"$out/$name.tar.gz"
scripts/release/pack-deb.sh "$files" "$out" ${debug:+-Zzstd -z1}

step 4 "container images"
for image in node operator; do
    file=$out/carillon-$image-$version-$architecture
    CARILLON_IMAGE_BIN_DIR=$files scripts/release/build-image.sh $image "carillon.test/carillon-$image:$version" "$file.tar"
    cp "$files/sbom/carillon-$image.cdx.json" "$file.cdx.json"
done

step 5 "SDKs with native code"
wheel=$(clients/python/build.sh $debug)
jar=$(clients/kotlin/build.sh $debug)
cp "$wheel" "$out/"
cp "$jar" "$out/$name.jar"
(cd "$out" && sha256sum -- * >"SHA256SUMS-$architecture")

# All architectures share these files, so only the checksums of the whole release have them.
step 6 "chart and other SDKs"
cp -r charts/carillon "$work/chart"
cp LICENSE "$work/chart/"
"$CARILLON_CACHE/bin/helm" package "$work/chart" --destination "$out" >/dev/null
cp clients/kotlin/pom.xml "$out/carillon-$version.pom"
clients/typescript/pack.sh "$out" >/dev/null
clients/backend/pack.sh "$out" >&2
ls -lh "$out"
echo "dist: $out"
