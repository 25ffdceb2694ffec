#!/usr/bin/env bash
# make e2e-scale: starts the test bed, runs operator/many_members.rs, and removes the test bed in any case.
#   MEMBERS=N   the largest size of the cluster; default: 24
#   KEEP=1      keep the test bed running
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../.."
. scripts/environment.sh
. "$here/../setup.sh"
export PATH=$CARILLON_CACHE/bin:$CARILLON_CACHE/kubernetes/bin:$PATH
# Helm prefers these variables to the kubeconfig.
unset "${!HELM_KUBE@}" CONTEXT REGISTRY

reason=$("$bed/lib/why-no-nodes.sh")
if [ -n "$reason" ]; then
    echo "error: the test bed cannot run Pods here: $reason" >&2
    echo "  do:  see tests/kubernetes/README.md for what it needs" >&2
    exit 1
fi

export CARILLON_NODE_IMAGE=carillon.test/node:one
CARILLON_IMAGE_BIN_DIR=$CARILLON_BIN_DIR scripts/release/build-image.sh node "$CARILLON_NODE_IMAGE" "$work/node.tar"
# One Kubernetes node in each zone. Each further one would cost a kubelet's CPU time.
NODES=3 start_bed
"$bed/load" "$work/node.tar"
rm "$work/node.tar"
SKIP_BUILD=1 CARILLON_DEMO_STATE=$work/demo scripts/run-kubernetes.sh install
# The operator gets CPU time before the members of its Kubernetes node.
helm upgrade carillon charts/carillon --namespace carillon-system --reuse-values --wait --timeout 2m \
    --set resources.requests.cpu=500m >/dev/null

# ../run.sh explains these two.
export RUST_LIB_BACKTRACE=0 RUST_MIN_STACK=$((16 << 20))
read -ra select <<<"$CARILLON_TESTED"
if ! cargo test "${select[@]}" --locked --test operator -- --include-ignored --nocapture many_members:: 2>&1 |
    tee "$work/output"; then
    echo "the end of the operator's log:" >&2
    "$bed/kubectl" logs --namespace carillon-system deployment/carillon --tail 40 --request-timeout 10s >&2 || true
    exit 1
fi
# A test that is skipped, or that the filter misses, also counts as a success.
if grep -q '^SKIPPED' "$work/output" || grep -q '^running 0 tests' "$work/output"; then
    echo "error: the cluster was not scaled; the output above says why" >&2
    exit 1
fi
