#!/usr/bin/env bash
# Swift is never run, and never compiled. This only checks that the bindings can be generated.
set -euo pipefail
cd "$(dirname "$0")/../.."
. clients/ffi/environment.sh
select_library --debug
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
generate_bindings swift "$out"
# The files that build.sh expects.
for file in Carillon.swift CarillonFFI.h CarillonFFI.modulemap; do
    [ -s "$out/$file" ] || {
        echo "error: the generator wrote no $file" >&2
        exit 1
    }
done
echo "swift: the bindings are generated, but not compiled"
