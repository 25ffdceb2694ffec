#!/usr/bin/env bash
# Creates the Python environment of the tests in the cache, if it is missing, and prints its path.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${CARILLON_CACHE:-$HOME/.cache/carillon}
venv=$cache/venv

"$here/../../scripts/build/require.sh" python

mkdir -p "$cache"
# Parallel runs share the cache, so only one may write to it at a time.
exec 9>"$cache/venv.lock"
flock 9
# Recreate the environment when its requirements or its Python have changed.
requirements=$(sha256sum "$here/requirements.txt" | cut -c 1-16 | tr '\n' ' ')
key="$requirements$(python3 -VV | tr '\n' ' ')"
if [ "$(cat "$venv/.made-for" 2>/dev/null)" != "$key" ] || ! "$venv/bin/python" -c '' 2>/dev/null; then
    echo "creating the Python environment $venv" >&2
    rm -rf "$venv"
    python3 -m venv "$venv"
    # The tests import few of the modules, so do not compile them all.
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --only-binary :all: --no-compile \
        --requirement "$here/requirements.txt" >&2
    echo "$key" >"$venv/.made-for"
fi
echo "$venv"
