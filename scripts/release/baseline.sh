#!/usr/bin/env bash
# make baseline: records what this release stores, in tests/baseline/VERSION. See tests/baseline/README.md.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh

release=tests/baseline/$(scripts/release/version.py)
if [ -e "$release" ]; then
    echo "error: $release exists, and baseline files never change" >&2
    echo "  do:  set the next version with make version" >&2
    exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CARILLON_WRITE_BASELINE=$work

# RocksDB writes the name of the host into its files. The SDKs fill their stores from a node.
unshare --map-root-user --uts sh -c 'hostname localhost && exec "$@"' - \
    clients/with-cluster.py scripts/test/run.sh all --filterset 'binary(core_tests) | binary(control_tests) | test(baseline)'
clients/with-cluster.py tests/compatibility/run.sh -k baseline
for name in shard-logs meta-logs; do
    LC_ALL=C cat "$work/$name"/* | gzip -9n >"$work/$name.gz"
    rm -r "${work:?}/$name"
done
cp -r --no-preserve=mode "$work" "$release"
du -h "$release"/*

# The tests of the new files also check that the logs have each command.
unset CARILLON_WRITE_BASELINE
if ! scripts/test/run.sh all --filterset 'test(baseline)'; then
    rm -r "$release"
    echo "error: the new baseline files have failed their tests, so they were deleted" >&2
    exit 1
fi
