#!/usr/bin/env bash
# Generates the package carillonv1 from the contract. It is committed, because Go runs no generator
# when it builds a module.
# Usage: generate.sh [--check]
set -euo pipefail

PROTOC_GEN_GO_VERSION=v1.36.12
PROTOC_GEN_GO_GRPC_VERSION=v1.6.2
PACKAGE=carillon.dev/backend/carillonv1

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)
. "$root/scripts/environment.sh"
venv=$("$root/tests/compatibility/venv.sh")
"$root/scripts/build/go-install.sh" google.golang.org/protobuf/cmd/protoc-gen-go $PROTOC_GEN_GO_VERSION
"$root/scripts/build/go-install.sh" google.golang.org/grpc/cmd/protoc-gen-go-grpc $PROTOC_GEN_GO_GRPC_VERSION

output=$(mktemp -d)
trap 'rm -rf "$output"' EXIT
options=module=carillon.dev/backend,Mcarillon/v1/chat.proto=$PACKAGE,Mcarillon/v1/backend.proto=$PACKAGE
options+=,Mcarillon/v1/moderation.proto=$PACKAGE
PATH=$CARILLON_CACHE/bin:$PATH "$venv/bin/python" -m grpc_tools.protoc -I "$root/node/proto/proto" \
    --go_out="$options:$output" --go-grpc_out="$options:$output" carillon/v1/{chat,backend,moderation}.proto

if [ "${1:-}" != --check ]; then
    rm -rf "$here/carillonv1"
    mv "$output/carillonv1" "$here"
elif ! diff -rq "$output/carillonv1" "$here/carillonv1" >&2; then
    echo "error: clients/backend/go/carillonv1 differs from the contract" >&2
    echo "  do:  run clients/backend/go/generate.sh" >&2
    exit 1
fi
