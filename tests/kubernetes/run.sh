#!/usr/bin/env bash
# make e2e: starts the test bed (NODES nodes, default 3), loads the images, runs the tests, and
# removes the test bed in any case. With KUBECONFIG, it uses that cluster and starts nothing.
# Arguments go to the tests, for example a part of a test's name.
#   CARILLON_NODE_IMAGE   with KUBECONFIG: an image of a node that this cluster can pull
#   SUITE=short           only the tests of SHORT_SUITE
#   KEEP=1                keep the test bed running
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/scripts/environment.sh"
. "$here/setup.sh"
# The selection of packages in scripts/build/dev.sh, so that cargo compiles nothing again.
read -ra select <<<"$CARILLON_TESTED"
untested=()
# A cluster is created, scaled, upgraded, healed, backed up, restored and deleted. The last three need
# only the API server.
SHORT_SUITE=(create:: scale:: upgrade_can_be_paused member_with_deleted_volume backups:: orphaned_cluster
    rejects_invalid_specs neighbours:: routes::)
[ "${SUITE:-}" != short ] || set -- "${SHORT_SUITE[@]}" "$@"

cd "$root"
if [ -n "${KUBECONFIG:-}" ]; then
    echo "using the cluster of KUBECONFIG, without node failures"
    untested+=("node failures: this cluster is not the test bed")
else
    start_bed
    reason=
    if [ "$("$bed/kubectl" get nodes --no-headers 2>/dev/null | wc -l)" = 0 ]; then
        reason=$("$bed/lib/why-no-nodes.sh")
        untested+=("everything that needs nodes: ${reason:-CONTROL_PLANE_ONLY is set}")
    elif [ -x "$CARILLON_BIN_DIR/carillon-node" ]; then
        export CARILLON_IMAGE_BIN_DIR=$CARILLON_BIN_DIR
        export CARILLON_NODE_IMAGE=carillon.test/node:one CARILLON_SECOND_NODE_IMAGE=carillon.test/node:two
        export CARILLON_FAULTY_NODE_IMAGE=carillon.test/node:faulty
        # It needs only the API server, which is idle meanwhile.
        { [ $# != 0 ] || "$here/crd-versions.sh"; } &
        crd_versions=$!
        scripts/release/build-image.sh node "$CARILLON_NODE_IMAGE" "$work/one.tar"
        scripts/release/build-image.sh node "$CARILLON_SECOND_NODE_IMAGE" "$work/two.tar"
        scripts/release/build-image.sh node "$CARILLON_FAULTY_NODE_IMAGE" "$work/faulty.tar" \
            CARILLON_FAILPOINTS=gateway.list_edits=error
        "$bed/load" "$work"/*.tar
        rm "$work"/*.tar
        wait $crd_versions
        gateway_api=$(GOFLAGS=-modcacherw GOPATH=$CARILLON_CACHE/go/path \
            go mod download -json sigs.k8s.io/gateway-api@v1.4.0 | jq -r .Dir)
        export CARILLON_GATEWAY_API=$gateway_api/config/crd/standard
        # With a state of its own, the script leaves a developer's demo in another context alone.
        export SKIP_BUILD=1 CARILLON_DEMO_STATE=$work/demo PATH=$CARILLON_CACHE/bin:$CARILLON_CACHE/kubernetes/bin:$PATH
        unset CONTEXT REGISTRY
        scripts/run-kubernetes.sh install
        [ $# != 0 ] || PYTHONPATH=tests/compatibility:clients/web-chat/tests \
            "$(tests/compatibility/venv.sh)/bin/python" -B -m pytest -ra --exitfirst -p no:cacheprovider \
            "$here/test_run_kubernetes.py" --durations 5 | tee "$work/pytest"
        # The tests kill the leader of two operators often, so its Lease is short. All tests wait for
        # it, so it gets CPU time first.
        helm upgrade carillon charts/carillon --namespace carillon-system --reuse-values --wait --timeout 2m \
            --set replicas=2,leaseDurationSeconds=5,resources.requests.cpu=500m >/dev/null
        start_s3
        start_s3_with_tls
        # The examples in the documentation must be valid.
        "$bed/kubectl" apply --dry-run=server --filename docs/examples/kubernetes >/dev/null
        scripts/release/render-bundle.sh charts/carillon --set image.repository=a,nodeImage.repository=b |
            "$bed/kubectl" apply --dry-run=server --server-side --force-conflicts --filename - >/dev/null
        [ $# != 0 ] || export CARILLON_MEASUREMENTS=$work/measurements
    else
        untested+=("the image of a node: carillon-node is not built")
    fi
fi
# Backtraces of errors would only hide their messages.
export RUST_LIB_BACKTRACE=0
# The futures of these tests are large in a debug build.
export RUST_MIN_STACK=$((16 << 20))
export CARILLON_COMMAND=$CARILLON_BIN_DIR/carillon
# All tests start at once, and src/schedule.rs lets them take turns. upgrade/ and scale/ run the skipped ones.
cargo test "${select[@]}" --locked --test operator -- \
    --include-ignored --skip baseline:: --skip many_members:: --test-threads 64 "$@" 2>&1 | tee "$work/output"
if [ -n "${CARILLON_MEASUREMENTS:-}" ]; then
    "$here/failure-table.py" "$CARILLON_MEASUREMENTS"
    [ -n "${KEEP:-}" ] || "$here/uninstall.sh"
fi

# Cargo has counted the skipped tests as passed.
passed=$(sed -n 's/^test result: ok\. \([0-9]*\) passed.*/\1/p' "$work/output")
skipped=$(grep -c '^SKIPPED' "$work/output" || true)
mapfile -t -O ${#untested[@]} untested < <(sed -n 's/^SKIPPED:\? //p' "$work/output" "$work/pytest" 2>/dev/null)
[ ${#untested[@]} = 0 ] || printf 'skipped: %s\n' "${untested[@]}"
echo "$((passed - skipped)) passed, 0 failed, ${#untested[@]} skipped"
# CI expects no skip here.
[[ ${#untested[@]} = 0 || -z ${CARILLON_EXPECTED_SKIPS:-} ]]
