#!/usr/bin/env bash
# Runs Carillon from this clone on Kubernetes; see "Try it" in docs/kubernetes/README.md.
#   scripts/run-kubernetes.sh run       build, install the operator, create a cluster, and serve its web chat
#   scripts/run-kubernetes.sh install   only build and install the operator
#   scripts/run-kubernetes.sh remove    remove what the others made
# CONTEXT     a context of the kubeconfig, or test-bed; default: the current one, or else the test bed
# REGISTRY    where to push the images, for a named context
# PORT        the local port of the web chat; default: 7800
# OPTIMIZE    1 builds an optimized node, which takes longer
# SKIP_BUILD  use the programs in CARILLON_BIN_DIR as they are
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/environment.sh

EXAMPLE=docs/examples/kubernetes/chat.yaml
NAMESPACE=carillon-demo
OPERATOR_NAMESPACE=carillon-system
# Marks the namespaces that this script made. It changes and removes no others.
OWNER_LABEL=app.kubernetes.io/managed-by=run-kubernetes
# The domain .test is reserved, so Kubernetes can never pull a stranger's image of this name.
LOCAL_REGISTRY=carillon.test/demo
KINDS=(imclusters.carillon.dev imbackups.carillon.dev imbackupschedules.carillon.dev imshards.carillon.dev)
WAIT_SECONDS_MAX=600
RETRY="correct the error above, and run this again"
PORT=${PORT:-7800}

bed=tests/kubernetes/cluster
bed_run=$CARILLON_CACHE/kubernetes/run
state=${CARILLON_DEMO_STATE:-$CARILLON_CACHE/run-kubernetes}
version=$(sed -n 's/^appVersion: "*\([^"]*\).*/\1/p' charts/carillon/Chart.yaml)
PATH=$CARILLON_BIN_DIR:$CARILLON_CACHE/bin:$CARILLON_CACHE/kubernetes/bin:$PATH
# Helm prefers these variables to the kubeconfig.
unset "${!HELM_KUBE@}"
# No proxy can reach the API server of the test bed or of k3d.
NO_PROXY=${NO_PROXY:-${no_proxy:-localhost}},127.0.0.1,0.0.0.0,$(. $bed/lib/settings.sh && echo "$HOST_IP")
export NO_PROXY

fail() {
    echo "error: $1" >&2
    echo "  do:  $2" >&2
    exit 1
}
step() { printf '\n== %d:%02d %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$1"; }
checksum() { sha256sum | cut -c 1-12; }
exists() {
    local found
    found=$(kubectl get --ignore-not-found --output name "$@") || fail "cannot read $1 in $context" "$RETRY"
    [ -n "$found" ]
}
is_ours() { exists namespaces --field-selector "metadata.name=$1" --selector $OWNER_LABEL; }
setting() { kubectl config view --minify --context "$context" --output "jsonpath=$1"; }
is_bed_up() (
    . $bed/lib/settings.sh
    ours "$(cat "$RUN/control-plane/apiserver.pid" 2>/dev/null)"
)

# Sets `context`, `cluster` and `provider`: test-bed, kind, k3d, minikube or other. Contacts no cluster.
choose_context() {
    context=${CONTEXT:-}
    if ! command -v kubectl >/dev/null; then
        [ "$context" = test-bed ] || [[ -z $context && ! -s ${KUBECONFIG:-$HOME/.kube/config} ]] ||
            fail "kubectl is not installed" "install it, or add CONTEXT=test-bed"
    elif [ -z "$context" ]; then
        context=$(kubectl config view --output 'jsonpath={.current-context}')
    fi
    case $context in
        '' | test-bed | carillon-test)
            provider=test-bed context=test-bed
            return
            ;;
    esac
    server=$(setting '{.clusters[0].cluster.server}') ||
        fail "the kubeconfig has no context $context" "choose a CONTEXT from: kubectl config get-contexts"
    cluster=$(setting '{.clusters[0].name}')
    provider=other
    if [[ $(setting '{.contexts[0].context.extensions}') = *minikube.sigs.k8s.io* ]]; then
        provider=minikube
    # A name alone proves nothing, so the API server must also be on this machine.
    elif [[ $cluster =~ ^(kind|k3d)- && $server =~ //(127\.0\.0\.1|0\.0\.0\.0|localhost|\[::1\]|host\.docker\.internal): ]]; then
        provider=${cluster%%-*}
    fi
}

# All later commands use a copy of the context, so that a switch during the build cannot redirect them.
use_context() {
    if [ "$provider" = test-bed ]; then
        kubectl config view --flatten --kubeconfig "$bed_run/admin.kubeconfig"
    else
        kubectl config view --flatten --minify --context "$context"
    fi >"$work/kubeconfig"
    chmod 600 "$work/kubeconfig"
    export KUBECONFIG=$work/kubeconfig
    kubectl config set-context --current --namespace $NAMESPACE >/dev/null
    kubectl get namespaces --request-timeout 20s >/dev/null ||
        fail "cannot use the Kubernetes cluster of $context" "start it, or choose another CONTEXT"
}

check_machine() {
    [ "$(uname -s)" = Linux ] ||
        fail "the images need programs that were built on Linux" 'see "macOS and Windows" in docs/start/first-steps.md'
    if [ "$provider" = test-bed ]; then
        local reason advice="create a cluster with kind, k3d or minikube, such as: kind create cluster"
        [ "$(id -u)" = 0 ] || fail "no Kubernetes context is chosen, and the test bed needs root" "$advice"
        KUBECONFIG='' scripts/build/install-tools.sh e2e
        reason=$($bed/lib/why-no-nodes.sh)
        [ -z "$reason" ] || fail "the test bed cannot run here: $reason" "$advice"
        $bed/lib/build.sh --check
    elif [[ -n ${CONTEXT:-} && -n ${REGISTRY:-} ]]; then
        provider=other
        scripts/build/install-tools.sh crane
    elif [ "$provider" = other ]; then
        fail "the context $context is not a local cluster of kind, k3d or minikube; nothing was changed" \
            "to install there: make run-kubernetes CONTEXT=$context REGISTRY=registry.example.com/you
       to start Kubernetes on this machine: make run-kubernetes CONTEXT=test-bed"
    elif ! command -v "$provider" >/dev/null; then
        fail "$provider is not installed, and must load the images into $context" "put it on PATH"
    fi
    command -v helm >/dev/null || scripts/build/install-tools.sh helm
}

check_cluster() {
    local namespace architecture found advice="use another Kubernetes cluster, such as CONTEXT=test-bed"
    for namespace in $OPERATOR_NAMESPACE $NAMESPACE; do
        ! exists namespace "$namespace" || is_ours "$namespace" ||
            fail "$context has a namespace $namespace that this command did not make" "$advice"
    done
    is_ours $OPERATOR_NAMESPACE || ! exists crd "${KINDS[@]}" ||
        fail "$context has another installation of Carillon" "$advice"
    found=$(kubectl get --raw /version | sed -n 's/.*"gitVersion": *"\([^"]*\).*/\1/p')
    helm template charts/carillon --kube-version "$found" --set image.repository=a,nodeImage.repository=b \
        >/dev/null || fail "the chart does not accept Kubernetes $found of $context" "$advice"
    architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
    ! exists nodes --selector "kubernetes.io/arch!=$architecture" ||
        fail "$context has nodes that cannot run this machine's programs ($architecture)" "$advice"
    [[ $(kubectl get storageclasses 2>&1) = *"(default)"* ]] ||
        fail "$context has no default StorageClass" \
            "kubectl annotate storageclass NAME storageclass.kubernetes.io/is-default-class=true"
}

build() {
    step "building the node, the operator and the kubectl plugin"
    if [ "$provider" = test-bed ]; then
        # It uses the cores that cargo leaves idle. After a failure, `up` repeats it and shows the error.
        setsid nice $bed/lib/build.sh >/dev/null 2>&1 &
        bed_build=$!
    fi
    scripts/build/dev.sh kubernetes
}

start_bed() {
    ! is_bed_up || return 0
    step "starting the test bed: Kubernetes with three nodes on this machine"
    $bed/up 9>&-
    bed_build=
    : >"$bed_run/started-by-run-kubernetes"
}

# Runs a command in each node of kind or k3d.
in_nodes() {
    local nodes node engine=docker
    command -v docker >/dev/null || engine=podman
    [ "$provider" != kind ] || engine=${KIND_EXPERIMENTAL_PROVIDER:-$engine}
    nodes=$(kubectl get nodes --output 'jsonpath={.items[*].metadata.name}') || return
    for node in $nodes; do
        "$engine" exec "$node" sh -c "$1" || return
    done
}

minikube_images() { minikube image list --profile "$cluster" | sed -n "\|^$LOCAL_REGISTRY/|p"; }

# provide_image node|operator PROGRAM...: makes an image available to Kubernetes. Sets `repository`, `digest`
# and `image`. The name follows from the content, so exactly the Pods with changed programs restart.
provide_image() {
    local archive=$work/$1.tar sum
    sum=$( (cat scripts/release/{build,pack}-image.sh && cd "$CARILLON_BIN_DIR" && cat "${@:2}") | checksum)
    if [ "$provider" = other ]; then
        repository=${REGISTRY%/}/carillon-$1
        image=$repository:$version-$sum
    else
        repository=$LOCAL_REGISTRY/$sum/carillon-$1
        image=$repository:$version
    fi
    CARILLON_IMAGE_BIN_DIR=$CARILLON_BIN_DIR scripts/release/build-image.sh "$1" "$image" "$archive" >/dev/null
    digest=
    # Also on a second run: Kubernetes may have a new node, or may have deleted an unused image.
    # k3d and minikube report success after some failures.
    case $provider in
        test-bed) $bed/load "$archive" ;;
        kind) kind load image-archive --name "${cluster#kind-}" "$archive" ;;
        k3d) k3d image import --cluster "${cluster#k3d-}" "$archive" && in_nodes "crictl inspecti $image >/dev/null" ;;
        minikube) minikube image load --profile "$cluster" "$archive" && minikube_images | grep -Fx "$image" >/dev/null ;;
        other) image=$(crane push "$archive" "$image") && digest=${image#*@} ;;
    esac || fail "cannot provide the image of the $1 to $context" "$RETRY"
    rm "$archive"
    echo "$image"
}

create_namespace() {
    exists namespace "$1" || kubectl create namespace "$1" --dry-run=client --output yaml |
        kubectl label --local --filename - --output yaml $OWNER_LABEL | kubectl create --filename -
}

install_operator() {
    local values description release=(carillon --namespace "$OPERATOR_NAMESPACE") status
    step "making the images"
    provide_image operator carillon-operator
    values=replicas=1,image.repository=$repository,image.digest=$digest
    provide_image node carillon-node carillon
    values+=,nodeImage.repository=$repository${digest:+,nodeImage.digests.${version//./\\.}=$digest}
    node_image=$image

    step "installing the operator in $context"
    create_namespace $OPERATOR_NAMESPACE
    description=run-kubernetes-$(helm template "${release[@]}" charts/carillon --kube-version 1.34.0 --set "$values" | checksum)
    # A Pod that has failed in an earlier run would wait for up to five minutes.
    kubectl delete pods --namespace $OPERATOR_NAMESPACE --field-selector status.phase=Pending >/dev/null
    status=$(helm status "${release[@]}" --output json 2>/dev/null || true)
    if [[ $status != *"$description"* ]] || ! exists deployment "${release[@]}"; then
        # Helm does not continue after it was killed, until its record of that attempt is gone.
        kubectl delete secrets --namespace $OPERATOR_NAMESPACE >/dev/null \
            --selector 'owner=helm,name=carillon,status in (pending-install,pending-upgrade,uninstalling)'
        helm upgrade --install "${release[@]}" charts/carillon --set "$values" --description "$description" >/dev/null
    fi
    wait_for_operator
}

# Ends early if a Pod cannot start. `helm --wait` would be silent until its timeout.
wait_for_operator() {
    local deadline=$((SECONDS + WAIT_SECONDS_MAX)) pods status
    until status=$(kubectl --namespace $OPERATOR_NAMESPACE rollout status deployment/carillon --timeout 15s 2>&1); do
        pods=$(kubectl --namespace $OPERATOR_NAMESPACE get pods --no-headers)
        echo "${pods:-$status}"
        if [[ $pods =~ BackOff|ErrImage|InvalidImage ]] || [ $SECONDS -ge $deadline ]; then
            kubectl --namespace $OPERATOR_NAMESPACE events --types Warning | tail -n 5 >&2
            fail "the operator does not start" "$RETRY"
        fi
    done
    echo "the operator runs"
}

create_cluster() {
    local key sum running
    step "applying $EXAMPLE"
    create_namespace $NAMESPACE
    if ! exists secret chat-jwks; then
        key=$(head -c 32 /dev/urandom | base64 | tr '+/' '-_' | tr -d =)
        kubectl create secret generic chat-jwks --from-file jwks.json=/dev/stdin \
            <<<"{\"keys\": [{\"kty\": \"oct\", \"alg\": \"HS256\", \"kid\": \"demo\", \"k\": \"$key\"}]}"
    fi
    sed "s/localhost:7800/localhost:$PORT/" $EXAMPLE >"$work/chat.yaml"
    sum=$(checksum <"$work/chat.yaml")
    # Applying an unchanged file again would undo `kubectl scale`.
    if ! exists imclusters --selector "carillon.dev/example=$sum"; then
        kubectl label --local --filename "$work/chat.yaml" --output yaml "carillon.dev/example=$sum" |
            kubectl apply --filename -
    fi
    # A new default image of the operator restarts no member. A new spec.image does.
    for running in $(kubectl get pods --selector carillon.dev/cluster=chat,carillon.dev/member \
        --output 'jsonpath={.items[*].spec.containers[?(@.name=="node")].image}'); do
        if [ "${running#*@}" != "${node_image#*@}" ]; then
            kubectl patch imcluster chat --type merge --patch "{\"spec\": {\"image\": \"$node_image\"}}"
            break
        fi
    done
    kubectl-carillon wait chat --timeout $WAIT_SECONDS_MAX ||
        fail "the cluster is not Ready" ". $state/env && kubectl carillon status chat"
    step "kubectl get imc"
    kubectl get imclusters
}

write_environment() {
    cp "$KUBECONFIG" "$state/kubeconfig"
    echo "$context" >"$state/context"
    export KUBECONFIG=$state/kubeconfig
    printf 'export KUBECONFIG=%q NO_PROXY=%q PATH=%q:%q:"$PATH"\n' \
        "$KUBECONFIG" "$NO_PROXY" "$CARILLON_BIN_DIR" "$CARILLON_CACHE/kubernetes/bin" >"$state/env"
}

# Prints the pid of the web chat of an earlier run, if it still runs.
chat_pid() {
    local pid
    pid=$(cat "$state/chat.pid" 2>/dev/null) && grep -qsa '^kubectl-carillon.demo' "/proc/$pid/cmdline" && echo "$pid"
}

stop_chat() {
    local pid
    pid=$(chat_pid) || return 0
    echo "stopping the web chat of the last run"
    kill -INT "$pid"
    (. $bed/lib/settings.sh && within "$STOP_SECONDS_MAX" "the earlier web chat to stop" gone "$pid")
}

check_port() {
    [[ $PORT =~ ^[1-9][0-9]{3,4}$ ]] && ((PORT >= 1024 && PORT <= 65535)) || fail "PORT is $PORT" "use 1024 to 65535"
    [[ $(chat_pid) && $(cat "$state/chat.port") = "$PORT" ]] || ! (: <"/dev/tcp/127.0.0.1/$PORT") 2>/dev/null ||
        fail "another program listens on port $PORT" "stop it, or choose another: make run-kubernetes PORT=7900"
}

serve_chat() {
    stop_chat
    clean_up
    echo $$ >"$state/chat.pid"
    echo "$PORT" >"$state/chat.port"
    exec 9>&-
    exec kubectl-carillon demo chat --output json > >(read -r && print_hints)
}

print_hints() {
    [[ ${OPTIMIZE:-} = 1 || -n ${SKIP_BUILD:-} ]] || echo "The nodes are not optimized. For faster ones: make run-kubernetes OPTIMIZE=1"
    cat <<END

Chat in your browser:  http://localhost:$PORT/?as=alice
In a second window:    http://localhost:$PORT/?as=bob

In another terminal, while you chat:
  . $state/env   # first: select this cluster, and add the plugin to PATH
  kubectl carillon console chat          # open the web console, and sign in
  kubectl carillon scale chat 5 --wait   # add two nodes; they take their share of the data
  kubectl delete pod chat-0              # the chat continues, and the Pod returns
  kubectl carillon restart chat --wait   # restart the nodes one by one
  kubectl carillon status chat           # members, shards and events

Ctrl-C stops the web chat; the cluster keeps running.
To remove it all, with its messages: make clean-kubernetes${CONTEXT:+ CONTEXT=$context}
END
}

remove_images() {
    case $provider in
        kind | k3d) in_nodes "ctr -n k8s.io images list -q | grep '^$LOCAL_REGISTRY/' | xargs -r -n 1 crictl rmi" ;;
        minikube) minikube_images | xargs --no-run-if-empty minikube image rm --profile "$cluster" ;;
        other) echo "the images stay in your registry" ;;
    esac
}

remove_objects() {
    local kind others='' limit=(--timeout "${WAIT_SECONDS_MAX}s")
    use_context
    ! is_ours $NAMESPACE || kubectl delete namespace $NAMESPACE "${limit[@]}"
    if is_ours $OPERATOR_NAMESPACE; then
        # Deleting a definition deletes all objects of its kind.
        for kind in "${KINDS[@]}"; do
            kind=$(kubectl get crd "$kind" --ignore-not-found --output 'jsonpath={.metadata.name}')
            [ -z "$kind" ] || others+=$(kubectl get "$kind" --all-namespaces \
                --output 'jsonpath={range .items[*]} {.kind} {.metadata.namespace}/{.metadata.name}{end}')
        done
        [ -z "$others" ] ||
            fail "the operator stays, because you have created:$others" "delete these, and run this again"
        helm uninstall carillon --namespace $OPERATOR_NAMESPACE --ignore-not-found >/dev/null
        kubectl delete --ignore-not-found "${limit[@]}" "${KINDS[@]/#/crd/}"
        kubectl delete namespace $OPERATOR_NAMESPACE "${limit[@]}"
    fi
    remove_images || fail "cannot remove the images $LOCAL_REGISTRY/*" "$RETRY"
}

remove_state() { rm -f "$state"/{context,kubeconfig,env,chat.pid,chat.port}; }

remove() {
    local last
    last=$(cat "$state/context" 2>/dev/null || true)
    # The current context may have changed since the last run.
    CONTEXT=${CONTEXT:-$last}
    [ "$CONTEXT" != "$last" ] || stop_chat
    if [[ -n $last && $CONTEXT = "$last" && $last != test-bed ]] && ! kubectl config get-contexts "$last" &>/dev/null; then
        remove_state
        echo "the kubeconfig no longer has $last; if that cluster still exists, the demo stays in it"
        return
    fi
    choose_context
    [[ $provider != other || -n $CONTEXT ]] ||
        fail "the context $context is not a local cluster" "name it: make clean-kubernetes CONTEXT=$context"
    if [[ $provider = test-bed && -e $bed_run/started-by-run-kubernetes ]]; then
        $bed/down
        echo "stopped and removed the test bed"
    elif [ "$provider" != test-bed ] || is_bed_up; then
        remove_objects
    fi
    [ "$context" != "$last" ] || remove_state
    echo "the demo is gone from $context; make clean also removes the build output"
}

install() {
    choose_context
    check_machine
    # Reject an existing cluster before the long build.
    if [ "$provider" != test-bed ]; then
        use_context
        check_cluster
    fi
    [ -n "${SKIP_BUILD:-}" ] || build
    if [ "$provider" = test-bed ]; then
        start_bed
        use_context
        check_cluster
    fi
    write_environment
    install_operator
}

clean_up() {
    [ -z "${bed_build:-}" ] || kill -- "-$bed_build" 2>/dev/null || true
    rm -rf "$work"
}

# Not in /tmp, which a Docker from Snap cannot read.
work=$state/work
mkdir -p "$state"
chmod 700 "$state"
# The shell may still have the environment of a demo that was removed.
[[ ${KUBECONFIG:-} != "$state/kubeconfig" || -e $KUBECONFIG ]] || unset KUBECONFIG
exec 9>"$state/lock"
[ "$(uname -s)" != Linux ] || flock --nonblock 9 || fail "another run of this command is not finished" "wait for it"
mkdir -p "$work"
trap clean_up EXIT
case ${1:-} in
    run)
        check_port
        install
        create_cluster
        serve_chat
        ;;
    install) install ;;
    remove) remove ;;
    *) fail "unknown action: ${1:-none}" "scripts/run-kubernetes.sh run|install|remove" ;;
esac
