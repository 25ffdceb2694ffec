#!/usr/bin/env bash
# make test-dist: tests the programs in the archive of `make dist`. All other tests use another build of RocksDB,
# another allocator, and less optimization.
#   DIST=DIRECTORY    the files of `make dist`
#   PARTS='…'         some of: faults baseline install crowd soak
#   DEVICES=N         the size of the crowd; the default is that of `make bench`
#   MINUTES=30        the length of the soak
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
export DIST=${DIST:-$CARGO_TARGET_DIR/dist}
ALL_PARTS=(faults baseline install crowd soak)
read -ra parts <<<"${PARTS:-${ALL_PARTS[*]}}"

part_faults() {
    scripts/test/run.sh all --filterset 'test(/_in_real_time$/) | binary(bad_input)'
}

# Old data directories, backups and archives; then the configuration, the metrics and the command line.
part_baseline() {
    scripts/test/run.sh all --filterset 'binary_id(carillon-tests::cluster) & test(/^baseline::/)'
    tests/compatibility/run.sh -k interfaces
}

part_install() {
    make test-install
}

# The results stay apart from those of `make bench`, which they would replace.
part_crowd() {
    scripts/test/bench/run.py --binaries "$programs" --out "$CARGO_TARGET_DIR/test-dist-crowd" \
        --parts crowd --crowd-cases restart ${DEVICES:+--crowd-devices "$DEVICES"}
}

# With the name of a test, the soak leaves out the models, which start no node.
part_soak() {
    scripts/test/soak.sh "${MINUTES:-30}" soak::cluster_survives_random_combinations_of_faults
}

for part in "${parts[@]}"; do
    if ! declare -F "part_$part" >/dev/null; then
        echo "error: PARTS has '$part'; choose from: ${ALL_PARTS[*]}" >&2
        exit 2
    fi
done
name=carillon-$(scripts/release/version.py)-linux-$(uname -m)
if [ ! -e "$DIST/$name.tar.gz" ]; then
    echo "error: $DIST/$name.tar.gz does not exist" >&2
    echo "  do:  run make dist, or set DIST" >&2
    exit 1
fi
if [ -e "$DIST/DEVELOPMENT-$(uname -m).txt" ]; then
    echo "error: $DIST has development builds" >&2
    echo "  do:  run make dist without DEBUG=1" >&2
    exit 1
fi

# The programs stay, because a failed test prints a command that repeats it with them.
programs=$CARGO_TARGET_DIR/test-dist
rm -rf "$programs" && mkdir "$programs"
tar -xf "$DIST/$name.tar.gz" -C "$programs" --strip-components 1
export CARILLON_NODE_BIN=$programs/carillon-node

results=()
trap 'printf "== %s\n" "${results[@]}" "not finished: make test-dist PARTS=\"${parts[*]:${#results[@]}}\""' EXIT
for part in "${parts[@]}"; do
    echo "== $part"
    started=$SECONDS
    "part_$part"
    results+=("$part: passed in $((SECONDS - started)) s")
done
trap - EXIT
printf '== %s\n' "${results[@]}"
