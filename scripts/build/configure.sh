#!/usr/bin/env bash
# Writes .cargo/local.toml with the build directory and the RocksDB library. So cargo reuses the output of
# make, also when you or an editor start it directly.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh

rocksdb=$(scripts/build/rocksdb.sh)
if [ -n "$rocksdb" ]; then
    variable="ROCKSDB_LIB_DIR = \"$rocksdb\""
else
    scripts/build/install-tools.sh rocksdb-source
    # clang++ compiles RocksDB in about half the time of gcc.
    variable='CXX = "clang++"'
fi
new=$(
    cat <<END
# Written by scripts/build/configure.sh.
[build]
target-dir = "$CARGO_TARGET_DIR"

[env]
$variable
# Seed random numbers from the kernel. Measuring the jitter of the CPU would delay each start of a process.
# The builds of releases and of the SDK library override this.
$(no_jitter_variable) = "1"
END
)
# Write the file only if it changes: editors rebuild after each write.
if [ "$(cat .cargo/local.toml 2>/dev/null)" != "$new" ]; then
    echo "$new" >.cargo/local.toml
fi
