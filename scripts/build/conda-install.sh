#!/usr/bin/env bash
# Installs prebuilt programs from conda-forge, and links them into a directory. This saves minutes of
# compiling. Fails if micromamba or the package is not available: the caller then compiles the programs.
#   scripts/build/conda-install.sh DIRECTORY PACKAGE=VERSION PROGRAM...
set -euo pipefail
. "$(dirname "$0")/../environment.sh"
usage='usage: scripts/build/conda-install.sh DIRECTORY PACKAGE=VERSION PROGRAM...'
directory=${1:?$usage}
package=${2:?$usage}
prefix=$CARILLON_CACHE/conda/${package/=/-}

if [ ! -e "$prefix/installed" ]; then
    command -v micromamba >/dev/null || exit 1
    echo "installs: ${package/=/ } from conda-forge"
    rm -rf "$prefix"
    if ! log=$(micromamba create --quiet --yes --root-prefix "$CARILLON_CACHE/conda/root" --prefix "$prefix" \
        --override-channels --channel conda-forge "${package/=/==}" 2>&1); then
        echo "cannot install $package from conda-forge: $(tail -n 3 <<<"$log")" >&2
        exit 1
    fi
    : >"$prefix/installed"
fi
mkdir -p "$directory"
for program in "${@:3}"; do
    ln -sfn "$prefix/bin/$program" "$directory/$program"
done
