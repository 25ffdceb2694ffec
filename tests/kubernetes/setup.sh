# Sourced by the runners of tests, after scripts/environment.sh. Defines the functions that start the
# test bed and an object store, and removes both when the runner exits. KEEP=1 keeps the test bed.
bed=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/cluster
work=$(mktemp -d)
started=
# The PIDs of servers that stop with the tests.
servers=()
finish() {
    status=$?
    trap - EXIT
    # A second Ctrl-C must not stop the clean-up.
    trap '' INT TERM
    [ ${#servers[@]} = 0 ] || kill "${servers[@]}" 2>/dev/null || true
    if [ -n "$started" ]; then
        if [ $status != 0 ]; then
            echo "unhealthy objects in the cluster:" >&2
            "$bed/kubectl" get pods --all-namespaces --output wide --request-timeout 10s >&2 || true
            "$bed/kubectl" get events --all-namespaces --field-selector type=Warning \
                --request-timeout 10s 2>/dev/null | tail -n 30 >&2 || true
        fi
        if [ -n "${KEEP:-}" ]; then
            echo "the test bed keeps running; stop it with $bed/down"
        else
            logs=()
            [ $status = 0 ] || logs=(--keep-logs)
            "$bed/down" ${logs[@]+"${logs[@]}"}
            "$bed/lib/footprint.sh" | sort >"$work/after"
            # Only new items count. Other programs may have removed old ones.
            left=$(comm -13 "$work/before" "$work/after")
            if [ -n "$left" ]; then
                echo "error: the test bed has left this on the machine:" >&2
                echo "$left" >&2
                status=1
            fi
        fi
    fi
    if [ $status != 0 ] && [ -e "$work/output" ]; then
        print_failures "$work/output"
    fi
    rm -rf "$work"
    exit $status
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

start_bed() {
    # Otherwise the kernel settings of a killed test bed would count as the machine's own.
    "$bed/lib/remove-remains.sh"
    "$bed/lib/footprint.sh" | sort >"$work/before"
    started=1
    "$bed/up"
    KUBECONFIG=$CARILLON_CACHE/kubernetes/run/admin.kubeconfig
    export KUBECONFIG CARILLON_BED=$bed
}

# Starts an S3-compatible object store (moto) with the bucket `chat`, and sets CARILLON_S3.
start_s3() {
    local python address
    python=$(tests/compatibility/venv.sh)/bin/python
    address=$(. "$bed/lib/settings.sh" && echo "$S3")
    "$python" -m moto.server --host "${address%:*}" --port "${address#*:}" >"$work/s3.log" 2>&1 &
    servers+=($!)
    export CARILLON_S3=http://$address
    "$python" - "$CARILLON_S3/chat" <<'PYTHON'
import sys, time, urllib.error, urllib.request
deadline = time.monotonic() + 60
while True:
    try:
        urllib.request.urlopen(urllib.request.Request(sys.argv[1], method="PUT"), timeout=5)
        break
    except urllib.error.URLError:
        if time.monotonic() > deadline:
            raise
        time.sleep(0.1)
PYTHON
}
