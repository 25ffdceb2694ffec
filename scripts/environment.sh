# Sourced by the other scripts. Sets the build directories, which are outside of the clone.
export CARILLON_CACHE=${CARILLON_CACHE:-$HOME/.cache/carillon}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$CARILLON_CACHE/target}
# The debug binaries, for the demo and the tests. scripts/build/release.sh builds those of releases and
# benchmarks.
export CARILLON_BIN_DIR=${CARILLON_BIN_DIR:-$CARGO_TARGET_DIR/debug}

# The packages with tests, for cargo. The macro crate has none. Cargo compiles it with other settings when
# it is selected, and then compiles all its users again.
export CARILLON_TESTED="--workspace --exclude carillon-codec-derive"
# The packages of `make run`.
export CARILLON_DEMO="--package carillon-node --package carillon-cli --package carillon-bench"
# The test programs of `make test`. With the demo's packages, the libraries have the same features as there.
export CARILLON_SHORT_TESTS="$CARILLON_DEMO --package carillon-core --test core_tests \
    --package carillon-operator-plan --test plan \
    --package carillon-tests --package carillon-simulation --test protocol --test sessions --test cluster"

# Prints the name of the variable with which AWS-LC seeds random numbers only from the kernel. It applies to the
# target of this machine, and so not to a library for phones.
no_jitter_variable() { echo "AWS_LC_SYS_NO_JITTER_ENTROPY_$(rustc --print host-tuple | tr - _)"; }

# Runs cargo. CI makes a new clone for each run, in which scripts/build/cargo.py keeps unchanged crates.
run_cargo() {
    local last_clone=$CARGO_TARGET_DIR/last-clone
    # Clones share the output, and cargo would take the older files of this one as already compiled.
    if [[ -z ${CI:-} && -e $last_clone && $(<"$last_clone") != "$PWD" ]]; then
        rm -rf "$CARGO_TARGET_DIR"/debug/build/carillon-*/*/fingerprint
    fi
    mkdir -p "$CARGO_TARGET_DIR" && echo "$PWD" >"$last_clone"
    if [ -n "${CI:-}" ]; then
        scripts/build/cargo.py "$@"
    else
        cargo "$@"
    fi
}

# run_go build|install ARGUMENT...: runs Go for the tools of checks and tests. They share one cache, and
# compile without inlining and debug information, because their build takes longer than their work.
run_go() {
    GOFLAGS=-modcacherw GOPATH=$CARILLON_CACHE/go/path GOCACHE=$CARILLON_CACHE/go/build GOGC=400 \
        CGO_ENABLED=${CGO_ENABLED:-0} go "$1" -trimpath -buildvcs=false \
        -gcflags 'all=-l -dwarf=false' "${@:2}"
}

# print_failures FILE: repeats the reasons of all failures in the output of cargo test. Logs hide them there.
print_failures() {
    echo "== failures"
    awk '/^---- .* ----$/ {test = $2}
        /^thread .* panicked at |^Error: / {print test ":"; left = 8}
        left-- > 0 && !/^$/ {print substr($0, 1, 2000)}' "$1"
}

# Prints how many tests fit the cores and the memory of this machine, or of this container. A cluster and its
# files take up to 1 GiB.
parallel_tests() {
    local cgroup=/sys/fs/cgroup
    {
        nproc
        awk '/^MemTotal/ {print $2 / 2 ^ 21}' /proc/meminfo
        cat $cgroup/memory.max $cgroup/memory/memory.limit_in_bytes | awk '$1 + 0 > 0 {print $1 / 2 ^ 31}'
        cat $cgroup/cpu.max $cgroup/cpu/cpu.cfs_{quota,period}_us | xargs | awk '$1 + 0 > 0 {print $1 / $2}'
    } 2>/dev/null | awk '{n = int($1) + ($1 > int($1))} NR == 1 || n < least {least = n} END {print least}'
}

# run_nextest REPORT ARGUMENT...: runs tests with nextest, which writes a report in the format of JUnit.
# TEST_PROGRAMS has the options for cargo; the default selects all tests, optimized.
run_nextest() {
    printf '[store]\ndir = "%s"\n[profile.default.junit]\npath = "%s"\n' "$CARGO_TARGET_DIR/nextest" "$1" >"$1.toml"
    # Backtraces of errors would only hide their messages. One more test uses the time in which others wait.
    RUST_LIB_BACKTRACE=0 "$CARILLON_CACHE/bin/cargo-nextest" nextest run ${TEST_PROGRAMS:-$CARILLON_TESTED} --locked --cargo-quiet \
        --test-threads "$(($(parallel_tests) + 1))" --tool-config-file "carillon:$1.toml" "${@:2}"
}
