#!/usr/bin/env bash
# Tests all SDKs: each part's own tests, then the scenarios with all runners. Needs `make build`.
# Fails if the table of platforms in docs/sdks/README.md claims more than this run has shown.
# With --write-table it replaces that table instead. SUITE=short tests only Rust and Node.js.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/environment.sh

PARTS=(sdk typescript web-chat console python kotlin android swift old_node backend keycloak conformance)
declare -A SCRIPTS=([android]=clients/kotlin/robolectric/test.sh [old_node]=clients/conformance/old-client.sh
    [keycloak]=tests/compatibility/keycloak.sh)
# A part exits with this status if the machine cannot build its runner, which has the same name.
SKIPPED=77
runners=()
if [ "${SUITE:-}" = short ]; then
    PARTS=(sdk typescript) runners=(--runner rust --runner node)
fi

if [[ $# != 0 && ($* != --write-table || ${SUITE:-} = short) ]]; then
    echo "usage: clients/test.sh [--write-table], or SUITE=short clients/test.sh" >&2
    exit 2
fi
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
passed=() failed=() skipped=() durations=()

# step NAME COMMAND...: runs a command, and records its result.
step() {
    local name=$1 started=$SECONDS status=0
    echo "== clients: $name"
    "${@:2}" || status=$?
    case $status in
    0) passed+=("$name") ;;
    "$SKIPPED")
        skipped+=("$name")
        # CI expects only one skip here: its clone may lack the commit of the old client.
        [[ -z ${CARILLON_EXPECTED_SKIPS:-} || $name == old_node ]] || failed+=("$name")
        ;;
    *) failed+=("$name") ;;
    esac
    durations+=("$name: $((SECONDS - started)) s")
    echo "== clients: ${durations[-1]}"
}

for part in "${PARTS[@]}"; do
    step "$part" "${SCRIPTS[$part]:-clients/$part/test.sh}"
done
if [ "${SUITE:-}" = short ]; then
    # The node embeds both apps. A change of the SDK or of a runbook makes them out of date.
    for app in web-chat console; do
        step "$app bundle" "clients/$app/build.sh" --check
    done
fi
without=("${skipped[@]/#/--skip-runner=}")
step scenarios clients/conformance/run.sh --quiet --junit-xml "$results/scenarios.xml" "${runners[@]}" \
    "${without[@]}" test_scenarios.py
[ "${SUITE:-}" = short ] ||
    step platforms clients/conformance/platforms.py "$@" "${without[@]}" "$results/scenarios.xml" "${passed[@]}"

printf '== clients: %s\n' "${durations[@]}" "all parts: $SECONDS s"
[ ${#skipped[@]} = 0 ] || echo "skipped, for the reasons above: ${skipped[*]}" >&2
if [ ${#failed[@]} != 0 ]; then
    echo "error: these parts failed: ${failed[*]}" >&2
    exit 1
fi
