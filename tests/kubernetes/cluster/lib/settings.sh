# Shared settings of all scripts of the test bed: paths, names, addresses and limits, and functions
# that wait and report errors. Sourced.

BED=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
ROOT=$(cd "$BED/../../.." && pwd)

# Files that stay between clusters: programs, keys and images.
STATE=${CARILLON_CACHE:-$HOME/.cache/carillon}/kubernetes
BIN=$STATE/bin
KEYS=$STATE/keys
IMAGES=$STATE/images
# Files of the running cluster. The directory exists only while a cluster runs.
RUN=$STATE/run
ADMIN=$RUN/admin.kubeconfig

# The programs of Kubernetes collect garbage less often: the tests lack CPU time, not memory.
export GOGC=400

BRIDGE=ckube
# The bridge has this address with all IP families, for servers of tests.
HOST_IP=10.99.0.1
HOST_IP6=fd00:10:99::1
# Not the usual cluster.local, so that tests find code that assumes it.
CLUSTER_DOMAIN=cluster.test
# Without nodes, only this machine needs the API server.
LOOPBACK_API=127.0.0.1:26443
ETCD=127.0.0.1:26379
# Address of an object store, for tests that need one.
S3=$HOST_IP:26390
S3_TLS=$HOST_IP:26394
ETCD_PEER=127.0.0.1:26380

# Number of nodes at the start. Others can be powered on later.
NODES=${NODES:-3}
NODES_MAX=9
ZONES=3
REGISTRY=carillon.test

API_SECONDS_MAX=90
NODE_SECONDS_MAX=120
DNS_SECONDS_MAX=90
STOP_SECONDS_MAX=20

# by_family FAMILY IPV4 IPV6: prints the value for the family 4 or 6.
by_family() { if [ "$1" = 4 ]; then echo "$2"; else echo "$3"; fi; }
# Addresses and networks. The first argument is the family; the second is the number of a node.
host_ip() { by_family "$1" $HOST_IP $HOST_IP6; }
node_ip() { by_family "$1" "10.99.0.$((10 + $2))" "fd00:10:99::$((10 + $2))"; }
node_pod_net() { by_family "$1" "10.244.$2.0/24" "fd00:10:244:$2::/64"; }
pod_net() { by_family "$1" 10.244.0.0/16 fd00:10:244::/48; }
service_net() { by_family "$1" 10.96.0.0/16 fd00:10:96::/112; }
service_api() { by_family "$1" 10.96.0.1 fd00:10:96::1; }
service_dns() { by_family "$1" 10.96.0.10 fd00:10:96::10; }

# all_families FUNCTION [N]: prints the function's values for the cluster's families, with commas.
all_families() {
    local family
    for family in $FAMILIES; do "$1" "$family" "${@:2}"; done | paste --serial --delimiters ,
}

node_zone() { echo "zone-$((($1 - 1) % ZONES + 1))"; }
# Prints the name of a node's link in this machine's network.
node_link() { echo "$BRIDGE-n$1"; }

say() { echo "$*" >&2; }

# fail MESSAGE [ADVICE]
fail() {
    say "error: $1"
    [ $# -lt 2 ] || say "  do:  $2"
    exit 1
}

# within SECONDS WHAT COMMAND...: repeats the command until it succeeds.
within() {
    local limit=$1 what=$2 deadline
    shift 2
    deadline=$((SECONDS + limit))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "waited $limit s for $what"
        sleep 0.1
    done
}

# Whether PID is a process of the test bed. Another process may have got an old PID. Another clone
# of the repository may have started it, because all clones run the same programs.
ours() {
    [ -n "${1:-}" ] && grep -qsF -e "$BIN/" -e "${BED#"$ROOT"}/" "/proc/$1/cmdline"
}

# Whether a process has exited with all its threads. Its parent may reap it much later.
gone() {
    local state
    state=$(sed -n 's/^State:\t\(.\).*/\1/p' "/proc/$1/status" 2>/dev/null) || return 0
    [ -z "$state" ] || { [ "$state" = Z ] && [ "$(ls "/proc/$1/task" | wc -l)" -le 1 ]; }
}

# Kills the process whose PID is in a file. A graceful stop would only take time: the state of these
# processes is in etcd, or is no longer needed.
kill_process() {
    local pid
    pid=$(cat "$1" 2>/dev/null) || return 0
    rm -f "$1"
    ours "$pid" || return 0
    kill -KILL "$pid" 2>/dev/null || return 0
    within $STOP_SECONDS_MAX "process $pid to end" gone "$pid"
}

# Prints the PID of a node's process 1, as this machine sees it. Fails if the node is off.
node_pid() {
    local outer pid=
    outer=$(cat "$RUN/node$1/pid" 2>/dev/null) && ours "$outer" || return 1
    # The kernel does not end the list with a newline, which `read` reports as an error.
    read -r pid _ <"/proc/$outer/task/$outer/children" || [ -n "$pid" ] || return 1
    echo "$pid"
}

# Runs a command inside a node. `ip netns exec` would lose the node's mounts.
in_node() {
    local pid
    pid=$(node_pid "$1") || fail "node $1 is off" "$BED/node on $1"
    shift
    nsenter --target "$pid" --all -- "$@"
}

kubectl() { "$BIN/kubectl" --kubeconfig "$ADMIN" "$@"; }

must_run() {
    [ -d "$RUN" ] || fail "the test bed is not up" "$BED/up"
}

# Sets FAMILIES, the IP families of nodes, Pods and Services, and PRIMARY_FAMILY, the first of them.
# A running test bed keeps the families of its start.
choose_families() {
    case ${IP_FAMILIES:-ipv4} in
        ipv4) FAMILIES=4 ;;
        ipv6) FAMILIES=6 ;;
        dual) FAMILIES="4 6" ;;
        *) fail "IP_FAMILIES is $IP_FAMILIES" "use ipv4, ipv6 or dual" ;;
    esac
    [ ! -s "$RUN/families" ] || FAMILIES=$(cat "$RUN/families")
    PRIMARY_FAMILY=${FAMILIES%% *}
}
choose_families
