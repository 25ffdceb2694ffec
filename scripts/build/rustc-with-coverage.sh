#!/usr/bin/env bash
# Compiles a crate of the workspace with the coverage counters of libFuzzer. scripts/build/dev.sh gives it to cargo as
# RUSTC_WORKSPACE_WRAPPER: so the output is beside that of other builds, and shares their dependencies.
set -euo pipefail

# Build scripts and macros run without libFuzzer.
if [[ " $* " == *" --crate-name build_script_"* || " $* " == *" --crate-type proc-macro "* ]]; then
    exec "$@"
fi
exec "$@" -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares
