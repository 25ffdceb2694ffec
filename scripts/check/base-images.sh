#!/usr/bin/env bash
# Fails if a Dockerfile or a workflow names a base image without its digest. A tag can move.
set -euo pipefail
cd "$(dirname "$0")/../.."
if git grep -E '^(FROM| *container:| *image:) ' -- '*Dockerfile' .github | grep -vE '@sha256:[0-9a-f]{64}( |$)' >&2; then
    echo "error: these images have no digest; docs/internals/releasing.md says how to add one" >&2
    exit 1
fi
echo "base images: ok"
