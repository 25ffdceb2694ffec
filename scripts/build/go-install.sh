#!/usr/bin/env bash
# Builds a tool from the Go module proxy into $CARILLON_CACHE/bin, unless that version is there.
#   scripts/build/go-install.sh PACKAGE VERSION [FLAG-OF-GO]...
set -euo pipefail
. "$(dirname "$0")/../environment.sh"
package=${1:?usage: scripts/build/go-install.sh PACKAGE VERSION}
version=${2:?usage: scripts/build/go-install.sh PACKAGE VERSION}
# The program's name is the last part of the path, without a major version such as /v5.
name=$(basename "${package%/v[0-9]}")
bin=$CARILLON_CACHE/bin

if [ "$(cat "$bin/$name.version" 2>/dev/null)" = "$version" ] && [ -x "$bin/$name" ]; then
    exit
fi
"$(dirname "$0")/require.sh" go
echo "installs: $name $version (compiles for a minute or two, once)"
if ! log=$(GOBIN=$bin run_go install -ldflags '-s -w' "${@:3}" "$package@$version" 2>&1); then
    echo "$log" >&2
    echo "error: cannot build $name $version" >&2
    exit 1
fi
echo "$version" >"$bin/$name.version"
