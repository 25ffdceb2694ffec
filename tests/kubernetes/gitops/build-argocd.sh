#!/usr/bin/env bash
# Builds Argo CD from its Go module, once, and prints the directory with the program and its manifests.
set -euo pipefail
. "$(dirname "$0")/../cluster/lib/settings.sh"
. "$ROOT/scripts/environment.sh"

# The module of v3.2.12 does not compile.
VERSION=v3.2.11
MODULE=github.com/argoproj/argo-cd/v3
out=$STATE/argocd-$VERSION

if [ ! -x "$out/argocd" ]; then
    say "building Argo CD $VERSION (some minutes, once)"
    export GOTOOLCHAIN=local GOWORK=off GOFLAGS=-modcacherw GOPATH=$CARILLON_CACHE/go/path
    go mod download $MODULE@$VERSION
    # `go install` rejects a module with replace directives.
    cd "$GOPATH/pkg/mod/$MODULE@$VERSION"
    mkdir -p "$out"
    install --mode 644 manifests/crds/{application,appproject}-crd.yaml "$out"
    run_go build -ldflags "-s -w -X $MODULE/common.version=${VERSION#v}" -o "$out/argocd.new" ./cmd
    mv "$out/argocd.new" "$out/argocd"
    say "built Argo CD in $SECONDS s"
fi
echo "$out"
