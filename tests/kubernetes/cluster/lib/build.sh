#!/usr/bin/env bash
# Installs the programs of the test bed into $BIN. Kubernetes comes from conda-forge if micromamba is
# installed. The others are built from their Go modules. Does nothing if the sources and the version of
# Go are the same as before. With --check it only checks the version of Go.
set -euo pipefail
. "$(dirname "$0")/settings.sh"
. "$ROOT/scripts/environment.sh"

# The version in kube/go.mod.
KUBERNETES=1.34.4
# The newest patch release of it on conda-forge.
KUBERNETES_PREBUILT=1.34.3
COMPONENTS=(kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl)

"$ROOT/scripts/build/require.sh" go
[ "${1:-}" != --check ] || exit 0

key=$(cd "$BED" && find kube addons pause lib/build.sh -type f | LC_ALL=C sort | xargs cat |
    sha256sum | cut -c 1-16)-$(go env GOVERSION)
if [ "$(cat "$BIN/made-for" 2>/dev/null)" = "$key" ]; then
    exit
fi
mkdir -p "$BIN"
exec 9>"$STATE/build.lock"
flock --nonblock 9 || {
    say "waiting for the build of the test bed (some minutes, once)"
    flock 9
}
if [ "$(cat "$BIN/made-for" 2>/dev/null)" = "$key" ]; then
    exit
fi
export CGO_ENABLED=0 GOTOOLCHAIN=local GOWORK=off

# build DIRECTORY [LINKER-FLAGS]
build() {
    local program=$BIN/${1##*/}
    (cd "$BED/$1" && run_go build -ldflags "-s -w ${2:-}" -o "$program.new" .)
    mv "$program.new" "$program"
}
say "building etcd, CoreDNS and the test bed's own programs (some minutes, once)"
# The two add-ons are one module, so that the client of Kubernetes compiles only once.
for directory in pause addons/coredns addons/disks kube/etcd; do
    build $directory
done

if ! "$ROOT/scripts/build/conda-install.sh" "$BIN" kubernetes=$KUBERNETES_PREBUILT "${COMPONENTS[@]}" >&2; then
    say "building Kubernetes $KUBERNETES (about ten minutes and 4 GB, once; micromamba would download it)"
    # The version that kubectl and the API server report. Clients depend on it.
    version=
    for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
        for value in gitVersion=v$KUBERNETES gitMajor=1 gitMinor=34 gitTreeState=clean \
            gitCommit=module buildDate=2026-01-01T00:00:00Z; do
            version+=" -X $package.$value"
        done
    done
    build kube "$version"
    for component in "${COMPONENTS[@]}"; do
        ln -sfn kube "$BIN/$component"
    done
fi
echo "$key" >"$BIN/made-for"
say "installed the test bed in $SECONDS s"
