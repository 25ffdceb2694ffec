#!/usr/bin/env bash
# Compiles the release binaries from source into $CARGO_TARGET_DIR/release, with the release profile.
# Arguments select packages and examples for cargo, in place of all programs. They must include the node.
# CARILLON_PROFILE=bench leaves out the optimization at link time.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh

scripts/build/install-tools.sh rocksdb-source
# Compile RocksDB, too, and keep all sources of entropy. This overrides .cargo/local.toml.
export ROCKSDB_COMPILE=1 CXX=clang++ "$(no_jitter_variable)=0"
# Allow SSE4.2, which speeds up RocksDB's checksums. All x86-64 servers since 2009 have it.
if [ "$(uname -m)" = x86_64 ]; then
    export RUSTFLAGS="${RUSTFLAGS:-} -C target-cpu=x86-64-v2"
fi
if [ $# = 0 ]; then
    set -- --package carillon-node --package carillon-cli --package carillon-import-export \
        --package carillon-bench --package carillon-kubectl --package carillon-operator
fi
cargo build --profile "${CARILLON_PROFILE:-release}" --locked --bins --features carillon-node/jemalloc "$@"
