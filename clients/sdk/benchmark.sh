#!/usr/bin/env bash
# Measures the Rust SDK, compiled as apps ship it, against one node. Needs `make build`.
#   clients/sdk/benchmark.sh [CONVERSATIONS [MESSAGES]]
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
env "$(no_jitter_variable)=0" cargo build --locked --profile sdk --package carillon-sdk --package carillon-ffi --example sdk-benchmark
clients/with-cluster.py "$CARGO_TARGET_DIR/sdk/examples/sdk-benchmark" "$@"
