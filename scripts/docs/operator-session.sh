#!/usr/bin/env bash
# The terminal session that record-operator.sh records. It types each command, runs it, and stops if it fails.
set -euo pipefail
cd "$(dirname "$0")/../../docs/examples/kubernetes"

# pause SECONDS: lets the viewer read. The recording cuts each silence, so this prints an invisible code.
pause() {
    for _ in $(seq $(($1 * 4))); do
        printf '\e[0m'
        sleep 0.25
    done
}

# scene TITLE: starts an empty screen.
scene() { printf '\e[H\e[2J\e[36m# %s\e[0m\n' "$1"; }

# run COMMAND...: types the command after a prompt, and runs it.
run() {
    local line=$* i
    printf '\n\e[32m$\e[0m \e[1m'
    for ((i = 0; i < ${#line}; i++)); do
        printf %s "${line:i:1}"
        sleep 0.02
    done
    printf '\e[0m\n'
    "$@"
}

scene "Create a cluster of three nodes."
run kubectl apply -f chat.yaml
run kubectl carillon wait chat
run kubectl get imc
pause 2

scene "Add two nodes. The operator gives them their share of the data."
run kubectl carillon scale chat 5 --wait
run kubectl get imshards
pause 4

scene "Restart all nodes, one after another."
run kubectl carillon restart chat --wait
pause 2

scene "Delete a Pod. The operator creates it again."
run kubectl delete pod chat-1
run kubectl carillon wait chat
run kubectl get imc
pause 3
