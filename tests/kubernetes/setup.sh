# Sourced by the runners of tests, after scripts/environment.sh. Defines the functions that start the
# test bed and an object store, and removes both when the runner exits. KEEP=1 keeps the test bed.
bed=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/cluster
# Shorter than the life of a Pod.
POD_LOGS_INTERVAL_SECONDS=2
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
    keep_pod_logs "$CARILLON_CACHE/kubernetes/run" &>/dev/null &
    servers+=($!)
}

# Links the logs of all Pods into DIRECTORY/pod-logs, until it is killed or the runner is gone. A kubelet
# deletes the logs of a replaced Pod, which are the ones that explain a failed rollout.
# Usage: keep_pod_logs DIRECTORY
keep_pod_logs() {
    mkdir "$1/pod-logs"
    while kill -0 $$; do
        # A Pod may go away during the copy.
        cp --archive --link --no-clobber "$1"/node*/log-pods/. "$1/pod-logs" || true
        sleep $POD_LOGS_INTERVAL_SECONDS
    done
}

# Starts an S3-compatible object store (moto) with the bucket `chat`. Usage: serve_s3 URL [OPTION]...
serve_s3() {
    local python address=${1#*://}
    python=$(tests/compatibility/venv.sh)/bin/python
    "$python" -m moto.server --host "${address%:*}" --port "${address#*:}" "${@:2}" >>"$work/s3.log" 2>&1 &
    servers+=($!)
    "$python" - "$1/chat" <<'PYTHON'
import ssl, sys, time, urllib.error, urllib.request
deadline = time.monotonic() + 60
any_certificate = ssl._create_unverified_context()
while True:
    try:
        urllib.request.urlopen(urllib.request.Request(sys.argv[1], method="PUT"), timeout=5, context=any_certificate)
        break
    except urllib.error.URLError:
        if time.monotonic() > deadline:
            raise
        time.sleep(0.1)
PYTHON
}

# Starts a store without TLS, and sets CARILLON_S3.
start_s3() {
    CARILLON_S3=http://$(. "$bed/lib/settings.sh" && echo "$S3")
    export CARILLON_S3
    serve_s3 "$CARILLON_S3"
}

# Starts a store with a certificate of the test bed's CA, and sets CARILLON_S3_TLS and CARILLON_S3_CA.
start_s3_with_tls() {
    local keys
    keys=$(. "$bed/lib/settings.sh" && echo "$KEYS")
    CARILLON_S3_TLS=https://$(. "$bed/lib/settings.sh" && echo "$S3_TLS")
    export CARILLON_S3_TLS CARILLON_S3_CA=$keys/ca.crt
    serve_s3 "$CARILLON_S3_TLS" --ssl-cert "$keys/object-store.crt" --ssl-key "$keys/object-store.key"
}
