#!/usr/bin/env bash
# Measures an optimized build of the Rust SDK against one node. Needs `make build`.
#   clients/core/benchmark.sh [CONVERSATIONS [MESSAGES]]
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
cargo build --locked --release --package carillon-sdk --example sdk-benchmark
clients/with-cluster.py "$CARGO_TARGET_DIR/release/examples/sdk-benchmark" "$@"
