#!/usr/bin/env bash
# Runs the tests of the Rust SDK that need a node. Needs `make build`, which also builds the runner.
# scripts/test/run.sh runs the other tests and the code of docs/sdks/rust.md with those of all crates.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
# With the packages of `make build`, cargo compiles nothing again.
read -ra packages <<<"$CARILLON_TESTED"
clients/with-cluster.py cargo test "${packages[@]}" --locked --test sdk_online -- --ignored
