#!/usr/bin/env bash
# Tests a cluster with independent clients: Python's grpcio, with stubs generated from Carillon's
# .proto files, and grpcurl, which uses only reflection. Creates everything that it needs in the
# cache. Arguments go to pytest (for example: -k stream).
set -euo pipefail

GRPCURL_VERSION=1.9.3
CONNECT_ES_VERSION=2.4.2
MINIO_VERSION=2025.01.20.14.49.07

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/scripts/environment.sh"
cache=$CARILLON_CACHE
proto=$root/node/proto/proto
export CARILLON_NODE_BIN=${CARILLON_NODE_BIN:-$CARILLON_BIN_DIR/carillon-node}

fail() {
    echo "error: $1" >&2
    echo "  do:  $2" >&2
    exit 1
}

sum() {
    sha256sum "$@" | sha256sum | cut -c 1-16
}

# Creates the Python stubs, in a directory for each version of the .proto files.
make_stubs() {
    local files=(carillon/v1/{chat,backend,moderation}.proto carillon/admin/v1/admin.proto)
    stubs=$venv/stubs/$(cd "$proto" && sum "${files[@]}")
    if [ -d "$stubs" ]; then
        return
    fi
    rm -rf "$venv/stubs"
    mkdir -p "$venv/stubs/new"
    "$venv/bin/python" -m grpc_tools.protoc --proto_path="$proto" \
        --python_out="$venv/stubs/new" --grpc_python_out="$venv/stubs/new" "${files[@]}"
    mv "$venv/stubs/new" "$stubs"
}

[ -x "$CARILLON_NODE_BIN" ] || fail "$CARILLON_NODE_BIN does not exist" \
    "build it with 'make test', or set CARILLON_NODE_BIN"
"$root/scripts/build/require.sh" node
venv=$("$here/venv.sh")
mkdir -p "$cache"
# Parallel runs share the cache, so only one may write to it at a time.
exec 9>"$cache/compatibility.lock"
flock 9
make_stubs
"$root/scripts/build/conda-install.sh" "$cache/bin" grpcurl=$GRPCURL_VERSION grpcurl ||
    "$root/scripts/build/go-install.sh" github.com/fullstorydev/grpcurl/cmd/grpcurl v$GRPCURL_VERSION
"$root/scripts/build/conda-install.sh" "$cache/bin" minio-server=$MINIO_VERSION minio ||
    echo "MinIO is not installed: test_minio.py is skipped unless it is on PATH" >&2
push_tools=$("$here/push-tools.sh" "$venv")
connect_es=$cache/connect-es-$CONNECT_ES_VERSION
if [ ! -f "$connect_es/package-lock.json" ]; then
    npm install --loglevel error --ignore-scripts --no-audit --no-fund \
        --prefix "$connect_es" @connectrpc/connect{,-node}@$CONNECT_ES_VERSION >&2
fi
flock --unlock 9
exec 9>&-

export CARILLON_GRPCURL=$cache/bin/grpcurl CARILLON_PROXIES=$cache/proxies CARILLON_PUSH_TOOLS=$push_tools
export CARILLON_MINIO=$cache/bin/minio CARILLON_CONNECT_ES=$connect_es
export PYTHONPATH=$stubs:$push_tools PYTHONDONTWRITEBYTECODE=1
cd "$here"
exec "$venv/bin/python" -m pytest "$@"
