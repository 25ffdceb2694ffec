#!/usr/bin/env bash
# Runs an example app with a new cluster of one node: run.sh live-room. `make example` builds the node first.
# It installs the packed SDKs outside the clone, as an app of your own would have them.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)
. "$root/scripts/environment.sh"
name=${1:-}
if [ ! -f "$here/../$name/server.ts" ]; then
    echo "error: no example app has the name '$name'; use assistant, marketplace, live-room, social or team" >&2
    exit 2
fi
"$root/scripts/build/require.sh" node
work=${CARILLON_EXAMPLES_DIR:-$CARILLON_CACHE/examples}
npm=(npm --loglevel=error --no-audit --no-fund --no-update-notifier --prefer-offline)

# archive NAME PATH...: prints the name of a package's archive, which changes with these sources.
archive() {
    local sum
    sum=$(cd "$root" && git ls-files --cached --others --exclude-standard -- "${@:2}" | xargs cat | cksum)
    echo "$1-${sum%% *}.tgz"
}

# pack DIRECTORY ARCHIVE COMMAND...: builds a package with the command, unless its archive exists.
pack() {
    [ ! -f "$2" ] || return 0
    echo "Building $1"
    rm -f "${2%-*}"-*.tgz
    (cd "$root/$1" && "${@:3}" && "${npm[@]}" pack --pack-destination "$work" >/dev/null)
    mv carillon-*.tgz "$2"
}

mkdir -p "$work"
cd "$work"
client=$(archive client clients/typescript/{src,scripts,package.json} docs/reference/openapi.json)
backend=$(archive backend clients/backend/node node/proto/proto)
pack clients/typescript "$client" ./build.sh
pack clients/backend/node "$backend" "${npm[@]}" ci
wanted="$client $backend $(cksum <"$here/package.json")"
if [ "$(cat installed 2>/dev/null)" != "$wanted" ]; then
    cp "$here/package.json" .
    "${npm[@]}" install --ignore-scripts --no-package-lock "./$client" "./$backend"
    echo "$wanted" >installed
fi

rm -rf "$name"
cp -r "$here/../$name" "$here/start.mjs" .
cd "$name"
cp "$here/tsconfig.json" .
../node_modules/.bin/tsc

# The page has the first port. `carillon dev` uses some of the next 401.
export PAGE_PORT=${PAGE_PORT:-8400}
export PORT=$((PAGE_PORT + 50)) CARILLON_ENDPOINTS=127.0.0.1:$((PAGE_PORT + 1))
export VITE_CARILLON_URL=http://127.0.0.1:$((PAGE_PORT + 401))
# shellcheck source=/dev/null
[ ! -f environment.sh ] || . ./environment.sh
exec node ../start.mjs
