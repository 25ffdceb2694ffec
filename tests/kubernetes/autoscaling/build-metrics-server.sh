#!/usr/bin/env bash
# Builds metrics-server from its Go module, once, and prints the directory with the program and its manifests.
set -euo pipefail
. "$(dirname "$0")/../cluster/lib/settings.sh"
. "$ROOT/scripts/environment.sh"

VERSION=v0.8.1
MODULE=sigs.k8s.io/metrics-server
out=$STATE/metrics-server-$VERSION

if [ ! -x "$out/metrics-server" ]; then
    say "building metrics-server $VERSION (some minutes, once)"
    export GOTOOLCHAIN=local GOWORK=off GOFLAGS=-modcacherw GOPATH=$CARILLON_CACHE/go/path
    go mod download $MODULE@$VERSION
    cd "$GOPATH/pkg/mod/$MODULE@$VERSION"
    mkdir -p "$out/manifests"
    install --mode 644 manifests/base/*.yaml "$out/manifests"
    run_go build -ldflags "-s -w" -o "$out/metrics-server.new" ./cmd/metrics-server
    mv "$out/metrics-server.new" "$out/metrics-server"
    say "built metrics-server in $SECONDS s"
fi
echo "$out"
