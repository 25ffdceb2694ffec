#!/usr/bin/env bash
# Runs one test for nextest, and prints its CPU time for the summary. .config/nextest.toml chooses the layer.
#   tests/run-test.sh unit|contract|simulation|real-time EXECUTABLE ARGUMENT...
# The layers contract and simulation run in virtual time, unless CARILLON_REAL_TIME is set.
set -euo pipefail
layer=$1
shift
# Free memory in /dev/shm from which the simulation keeps its files there.
SHARED_MEMORY_KIB_MIN=$((4 << 20))
# Fewer page faults save an eighth of the simulation's time.
printf -v MALLOC_OPTIONS 'glibc.malloc.%s:' arena_max=1 hugetlb=1 tcache_count=1024 {top_pad,mmap_threshold}=$((16 << 20))
prefix=()

simulate() {
    local seed=${CARILLON_TEST_SEED:-1} base=${TMPDIR:-/tmp} cpus probe
    # The test is below PROFILE/build, and the library in PROFILE. LD_PRELOAD cannot name a path with a space.
    local library=("LD_LIBRARY_PATH=${1%/build/*}" LD_PRELOAD=libcarillon_simulation.so)
    if ! probe=$(env "${library[@]}" true 2>&1) || [[ $probe != simulated* ]]; then
        echo "NOTE: ran in real time: the simulation needs Linux 5.3 with glibc, and make build: ${probe//$'\n'/ }" >&2
        return
    fi
    echo "REPEAT: ${CARILLON_NODE_BIN:+CARILLON_NODE_BIN=$CARILLON_NODE_BIN }CARILLON_TEST_SEED=$seed ${CARILLON_TEST_COMMAND:-make test-all} TESTS=$3" >&2
    [ "$(df --output=avail /dev/shm 2>/dev/null | tail -n 1)" -ge $SHARED_MEMORY_KIB_MIN ] 2>/dev/null && base=/dev/shm
    directory=$(mktemp -d "$(realpath "$base")/carillon-XXXXXXXX")
    trap '[ -n "${CARILLON_TEST_KEEP:-}" ] || rm -rf "$directory"' EXIT
    # Threads hand over much faster on one processor, and programs then see one core on each machine.
    read -ra cpus < <(awk -F '[\t,]' '/^Cpus_allowed_list/ {for (i = 2; i <= NF; i++) {
        n = split($i, ends, "-"); for (cpu = ends[1]; cpu <= ends[n]; cpu++) printf "%d ", cpu}; print ""}' /proc/self/status)
    prefix+=(taskset --cpu-list "${cpus[${NEXTEST_TEST_GLOBAL_SLOT:-$RANDOM} % ${#cpus[@]}]}")
    ! chrt --batch 0 true 2>/dev/null || prefix+=(chrt --batch 0)
    # The order of hash tables depends on addresses, and those of the stack on the size of the environment.
    if setarch --addr-no-randomize true 2>/dev/null; then
        prefix+=(setarch --addr-no-randomize)
    else
        echo "NOTE: a seed may not repeat a run: setarch --addr-no-randomize is forbidden; Docker allows it with --security-opt seccomp=unconfined" >&2
    fi
    prefix+=(env --ignore-environment "${library[@]}" "TMPDIR=$directory" "CARILLON_TEST_SEED=$seed"
        "TOKIO_WORKER_THREADS=$((1 + (seed + ${#3}) % 2))" "CARILLON_TEST_KEEP=${CARILLON_TEST_KEEP:-0}"
        "GLIBC_TUNABLES=$MALLOC_OPTIONS" ${CARILLON_NODE_BIN:+"CARILLON_NODE_BIN=$CARILLON_NODE_BIN"}
        ${CARILLON_WRITE_BASELINE:+"CARILLON_WRITE_BASELINE=$CARILLON_WRITE_BASELINE"})
}

ulimit -Sn hard
# The mounts of a test then end with it, however it ends.
if [ "$layer" != unit ] && unshare --mount true 2>/dev/null; then
    prefix=(unshare --mount)
fi
if [[ ($layer = contract || $layer = simulation) && -z ${CARILLON_REAL_TIME:-} ]]; then
    simulate "$@"
elif [[ $layer =~ ^(contract|simulation|real-time)$ ]]; then
    export CARILLON_TEST_SEED=${CARILLON_TEST_SEED:-1} layer=real-time
fi
TIMEFORMAT="CPU: $layer %U %S"
time "${prefix[@]}" "$@" || status=$?
# The test was aborted, and could not print the logs of its nodes.
[[ ${status:-0} -lt 128 || -z ${directory:-} ]] || tail --verbose --lines 30 "$directory"/*/node-*/node.log >&2 || true
exit "${status:-0}"
