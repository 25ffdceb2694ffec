#!/usr/bin/env bash
# Prints in one line why this machine cannot run nodes, or nothing if it can.
set -euo pipefail
. "$(dirname "$0")/settings.sh"

if [ "$(id -u)" != 0 ]; then
    echo "only root can create namespaces and cgroups for nodes"
    exit
fi
for program in containerd ctr runc ip nft conntrack busybox nsenter unshare; do
    command -v "$program" >/dev/null || {
        echo "$program is not installed (scripts/build/install-tools.sh e2e installs it)"
        exit
    }
done
[ -x /usr/lib/cni/bridge ] || {
    echo "/usr/lib/cni/bridge is not installed (scripts/build/install-tools.sh e2e installs it)"
    exit
}
[ -d /sys/fs/cgroup/memory ] || [ -e /sys/fs/cgroup/cgroup.controllers ] || {
    echo "no cgroups are mounted at /sys/fs/cgroup"
    exit
}
# Root in a container may lack the capabilities.
unshare --net --mount --pid --fork --uts --ipc --cgroup true 2>/dev/null ||
    echo "root may not create namespaces here"
