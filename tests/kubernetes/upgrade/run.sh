#!/usr/bin/env bash
# make test-upgrade: starts the test bed, installs the baseline's operator, runs operator/baseline.rs, and removes
# the test bed in any case. build-baseline.sh explains BASELINE and BASELINE_BIN_DIR.
#   KEEP=1   keep the test bed running
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../.."
. scripts/environment.sh
. "$here/../setup.sh"
export PATH=$CARILLON_CACHE/bin:$PATH
# Helm prefers these variables to the kubeconfig.
unset "${!HELM_KUBE@}"

reason=$("$bed/lib/why-no-nodes.sh")
if [ -n "$reason" ]; then
    echo "error: the test bed cannot run Pods here: $reason" >&2
    echo "  do:  see tests/kubernetes/README.md for what it needs" >&2
    exit 1
fi
baseline=$("$here/build-baseline.sh")
export CARILLON_BASELINE_PROGRAMS=${BASELINE_BIN_DIR:-$baseline/bin} CARILLON_PRESENT_PROGRAMS=$CARILLON_BIN_DIR
export CARILLON_PRESENT_CHART=$PWD/charts/carillon
CARILLON_BASELINE_RELEASE=$("$baseline/source/scripts/release/version.py")
CARILLON_PRESENT_RELEASE=$(scripts/release/version.py)
export CARILLON_BASELINE_RELEASE CARILLON_PRESENT_RELEASE CARILLON_BASELINE_SDK=$baseline/source/clients/typescript/src
if [ "${CARILLON_BASELINE_RELEASE%.*}" = "${CARILLON_PRESENT_RELEASE%.*}" ]; then
    echo "error: the baseline has release $CARILLON_BASELINE_RELEASE, so this build has no upgrade to finalize" >&2
    echo "  do:  set BASELINE to a commit of the previous minor release" >&2
    exit 1
fi
scripts/build/require.sh node

# build_image node|operator TAG SOURCE PROGRAMS: each build packs its images with its own script.
build_image() {
    # The script of 0.4.0 would take the libraries of another compiler, which the image's loader does not find.
    LD_LIBRARY_PATH=/lib/$(uname -m)-linux-gnu CARILLON_IMAGE_BIN_DIR=$4 \
        "$3/scripts/release/build-image.sh" "$1" "carillon.test/$1:$2" "$work/$1-$2.tar"
}
for image in node operator; do
    build_image $image baseline "$baseline/source" "$CARILLON_BASELINE_PROGRAMS"
    build_image $image present . "$CARILLON_PRESENT_PROGRAMS"
done
# The same program under a name that no member runs.
build_image node baseline-again "$baseline/source" "$CARILLON_BASELINE_PROGRAMS"

start_bed
"$bed/load" "$work"/*.tar
rm "$work"/*.tar
# The test kills the leader of two operators often, so its Lease is short.
helm install carillon "$baseline/source/charts/carillon" --namespace carillon-system --create-namespace \
    --set image.repository=carillon.test/operator,image.tag=baseline,nodeImage.repository=carillon.test/node \
    --set replicas=2,leaseDurationSeconds=5,resources.requests.cpu=500m --wait --timeout 5m >/dev/null
start_s3

export CARILLON_NODE_IMAGE=carillon.test/node:baseline CARILLON_COMMAND=$CARILLON_BIN_DIR/carillon
# ../run.sh explains these two.
export RUST_LIB_BACKTRACE=0 RUST_MIN_STACK=$((16 << 20))
read -ra select <<<"$CARILLON_TESTED"
cargo test "${select[@]}" --locked --test operator -- --include-ignored --nocapture baseline:: 2>&1 | tee "$work/output"
# A test that is skipped, or that the filter misses, also counts as a success.
if grep -q '^SKIPPED' "$work/output" || grep -q '^running 0 tests' "$work/output"; then
    echo "error: the upgrade was not tested; the output above says why" >&2
    exit 1
fi
