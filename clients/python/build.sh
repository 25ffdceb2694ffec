#!/usr/bin/env bash
# Builds the wheel for this machine's platform, and prints its path.
#   clients/python/build.sh           with the release library, which it compiles
#   clients/python/build.sh --debug   with the library of `make build`; also installs the wheel for the tests
set -euo pipefail
cd "$(dirname "$0")/../.."
. clients/ffi/environment.sh
select_library "$@"
out=$CARILLON_CACHE/clients/python${1:+-debug}

inputs=$(fingerprint "$LIBRARY" clients/python/{src,pyproject.toml,README.md,build.sh} clients/ffi && python3 -VV)
if [ "$(cat "$out/inputs" 2>/dev/null)" != "$inputs" ]; then
    rm -rf "$out"
    mkdir -p "$out/source"
    cp -R clients/python/{src,pyproject.toml,README.md} "$out/source/"
    copy_licences "$out/source"
    echo "$SDK_VERSION" >"$out/source/VERSION"
    generate_bindings python "$out/source/src/carillon_client"
    copy_library "$out/source/src/carillon_client"
    # The bindings use ctypes, so one wheel serves all versions of Python on a platform.
    platform=$(python3 -c 'import sysconfig; print(sysconfig.get_platform())')
    # PyPI takes only a tag that names the oldest glibc. The library needs nothing else of the system.
    if glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null); then
        platform=manylinux_${glibc#glibc }_$(uname -m)
    fi
    pip=("$FFI_TOOLS/bin/python" -m pip --quiet --disable-pip-version-check)
    "${pip[@]}" wheel --no-build-isolation --no-index --wheel-dir "$out" \
        --config-settings=--build-option=--plat-name="$platform" "$out/source" >&2
    if [ "${1:-}" = --debug ]; then
        python3 -m venv --without-pip "$out/venv"
        "${pip[@]}" --python "$out/venv/bin/python" install --no-index "$out"/*.whl >&2
    fi
    echo "$inputs" >"$out/inputs"
fi
ls "$out"/*.whl
