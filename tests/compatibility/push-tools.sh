#!/usr/bin/env bash
# Installs what others wrote for test_push.py, if it is missing, and prints its directory.
#   push-tools.sh VENV
set -euo pipefail
NODE_APN_VERSION=8.2.0
NTFY_VERSION=2.21.0
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
scripts=$here/../../scripts/build
venv=${1:?usage: push-tools.sh VENV}
tools=$venv/push-$(cat "$here/push-tools.sh" "$here/requirements-push.txt" | sha256sum | cut -c 1-16)

if [ ! -d "$tools" ]; then
    echo "installs: http-ece, the schema of FCM, node-apn" >&2
    rm -rf "$venv"/push-*
    work=$venv/push-new
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-deps --no-compile \
        --no-build-isolation --target "$work/python" --requirement "$here/requirements-push.txt" >&2
    mv "$work/python/http_ece" "$work/python/googleapiclient/discovery_cache/documents/fcm.v1.json" "$work"
    rm -rf "$work/python"
    npm install --loglevel error --ignore-scripts --no-audit --no-fund \
        --prefix "$work" "@parse/node-apn@$NODE_APN_VERSION" >&2
    mv "$work" "$tools"
fi
# Without it, its test is skipped.
"$scripts/conda-install.sh" "$tools" ntfy=$NTFY_VERSION ntfy >&2 || true
echo "$tools"
