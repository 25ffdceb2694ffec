#!/usr/bin/env bash
# Installs the missing tools for a task. Does nothing if they exist.
# Usage: install-tools.sh build|rocksdb-source|lint|docs|recording|test|clients|e2e|helm|crane|charts|bench|dist|release|containers
set -euo pipefail

BUF_VERSION=1.75.0
CARGO_CYCLONEDX_VERSION=0.5.10
# conda-forge has prebuilt programs of these three versions.
CARGO_DENY_VERSION=0.19.0
CARGO_NEXTEST_VERSION=0.9.132
HELM_VERSION=3.19.0
VALE_VERSION=v3.26.0
NATS_VERSION=v2.15.1
# These come from conda-forge, too, or else from their Go modules.
ACTIONLINT_VERSION=1.7.12
COSIGN_VERSION=3.0.4
CRANE_VERSION=0.21.6
KUSTOMIZE_VERSION=5.8.1
YQ_VERSION=4.53.2
# lychee comes from conda-forge, or else from PyPI.
LYCHEE_CONDA_VERSION=0.23.0
LYCHEE_PYPI_VERSION=0.24.2
here=$(dirname "$0")
cache=${CARILLON_CACHE:-$HOME/.cache/carillon}
what=${1:?usage: install-tools.sh build|rocksdb-source|lint|docs|recording|test|clients|e2e|helm|crane|charts|bench|dist|release|containers}

case $what in
    clients) "$here/require.sh" python go java maven node ;;
    dist) "$here/require.sh" python java maven node ;;
    lint | docs | recording | e2e | bench | release) "$here/require.sh" python ;;
esac

# A minimal Rust toolchain lacks these.
if [ "$what" = lint ]; then
    for tool in rustfmt clippy; do
        case $tool in rustfmt) command=fmt ;; clippy) command=clippy ;; esac
        if ! cargo $command --version >/dev/null 2>&1; then
            echo "installs: $tool"
            rustup component add $tool
        fi
    done
fi

packages=()
# bindgen, for RocksDB, loads libclang and needs clang's own headers.
if [ "$what" != docs ] &&
    { ! ls /usr/lib/llvm-*/lib/libclang*.so* /usr/lib/*/libclang*.so* >/dev/null 2>&1 || ! ls -d /usr/lib/clang/*/include /usr/lib/llvm-*/lib/clang/*/include >/dev/null 2>&1; }; then
    packages+=(libclang-dev)
fi
# scripts/build/rocksdb.sh needs these to download RocksDB's library, once.
if [ "$what" = build ] && ! compgen -G "$cache/rocksdb/*/librocksdb.so" >/dev/null &&
    { [ "$(id -u)" = 0 ] || command -v sudo >/dev/null; }; then
    command -v unzip >/dev/null || packages+=(unzip)
    command -v curl >/dev/null || command -v wget >/dev/null || command -v mvn >/dev/null ||
        packages+=(curl ca-certificates)
fi
if [ "$what" = rocksdb-source ] && ! command -v clang++ >/dev/null; then
    packages+=(clang)
fi
if [ "$what" = bench ] && ! command -v openssl >/dev/null; then
    packages+=(openssl)
fi
if [ "$what" = dist ]; then
    for item in dh_builddeb:debhelper patchelf:patchelf; do
        command -v "${item%%:*}" >/dev/null || packages+=("${item#*:}")
    done
fi
# Tests of network partitions create network namespaces with `ip`. Only root may do this.
if [ "$what" = test ] && [ "$(id -u)" = 0 ] && ! command -v ip >/dev/null; then
    packages+=(iproute2)
fi
# Tests of power cuts put ext4 on loop devices.
if [ "$what" = test ] && [ "$(id -u)" = 0 ] && ! command -v mkfs.ext4 >/dev/null; then
    packages+=(e2fsprogs)
fi
# The tests of web pages need a browser, and are skipped without one. Ubuntu has Chromium only as a snap.
if [ "$what" = test ] && [ "$(id -u)" = 0 ] && grep -qsx ID=debian /etc/os-release &&
    ! command -v chromium >/dev/null; then
    packages+=(chromium)
fi
# With certutil, a test lets Chromium trust the CA of an example.
if [ "$what" = test ] && [ "$(id -u)" = 0 ] && grep -qsx ID=debian /etc/os-release &&
    ! command -v certutil >/dev/null; then
    packages+=(libnss3-tools)
fi
# The tests of the SDKs skip nothing: they write the table of platforms.
if [ "$what" = clients ]; then
    command -v openssl >/dev/null || packages+=(openssl)
    if ! command -v chromium >/dev/null; then
        grep -qsx ID=debian /etc/os-release || {
            echo "error: the tests of the SDKs need Chromium, which only Debian has as a package" >&2
            echo "  do:  install it, and put it on PATH as chromium" >&2
            exit 1
        }
        packages+=(chromium)
    fi
    command -v firefox-esr >/dev/null || packages+=(firefox-esr)
    # This package brings WebKit's MiniBrowser, which needs a display.
    compgen -G '/usr/lib/*/webkit2gtk-*/MiniBrowser' >/dev/null || packages+=(webkit2gtk-driver)
    command -v Xvfb >/dev/null || packages+=(xvfb)
fi
# The tests of an installation run containers on a Debian of their own.
if [ "$what" = containers ]; then
    for item in runc:runc podman:podman slirp4netns:slirp4netns debootstrap:debootstrap ip:iproute2 socat:socat; do
        command -v "${item%%:*}" >/dev/null || packages+=("${item#*:}")
    done
fi
# A local Kubernetes cluster with several nodes needs these, and root. Without root, or with KUBECONFIG,
# they are not needed.
if [ "$what" = e2e ] && [ -z "${KUBECONFIG:-}" ]; then
    needed=(openssl:openssl)
    if [ "$(id -u)" = 0 ]; then
        needed+=(jq:jq containerd:containerd runc:runc ip:iproute2 nft:nftables conntrack:conntrack
            busybox:busybox-static mkfs.xfs:xfsprogs losetup:mount)
        [ -x /usr/lib/cni/bridge ] || packages+=(containernetworking-plugins)
    fi
    for item in "${needed[@]}"; do
        command -v "${item%%:*}" >/dev/null || packages+=("${item#*:}")
    done
fi
if [ ${#packages[@]} -gt 0 ]; then
    echo "installs: ${packages[*]}"
    run=()
    if [ "$(id -u)" != 0 ]; then
        command -v sudo >/dev/null || {
            echo "error: ${packages[*]} must be installed, and neither root nor sudo is available" >&2
            echo "  do:  as root: apt-get install ${packages[*]}" >&2
            exit 1
        }
        run=(sudo)
    fi
    command -v apt-get >/dev/null || {
        echo "error: apt-get is not available; install the equivalents of ${packages[*]} manually" >&2
        exit 1
    }
    "${run[@]}" apt-get update -qq
    "${run[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
fi

# The tests of proxies are skipped without these. Only extract them: an installed package starts its server.
if [ "$what" = test ] && [ ! -d "$cache/proxies" ] && grep -qsx ID=debian /etc/os-release &&
    { [ "$(id -u)" = 0 ] || apt-cache show haproxy >/dev/null 2>&1; }; then
    echo "installs: nginx haproxy"
    [ "$(id -u)" != 0 ] || apt-get update -qq
    names=$(apt-get install --simulate --no-install-recommends nginx haproxy | awk '/^Inst/ {print $2}')
    mkdir -p "$cache"
    work=$(mktemp -d "$cache/proxies.XXXXXX")
    for name in $names; do
        (cd "$work" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" "$name" &&
            dpkg-deb -x "$name"_*.deb . && rm "$name"_*.deb)
    done
    mv "$work" "$cache/proxies"
fi

# cargo_program NAME VERSION: installs a cargo subcommand, compiled without optimization to save minutes.
cargo_program() {
    local name=$1 version=$2 have
    have=$("$cache/bin/$name" "${name#cargo-}" --version 2>/dev/null | awk 'NR == 1 {print $2}' || true)
    if [ "$have" != "$version" ]; then
        echo "installs: $name $version (compiles for some minutes, once)"
        CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
            CARGO_PROFILE_RELEASE_DEBUG=false CARGO_TARGET_DIR="$cache/$name" \
            cargo install "$name" --version "$version" --locked --quiet --force --root "$cache"
        rm -rf "${cache:?}/$name"
    fi
}

if [[ $what = lint || $what = dist ]]; then
    "$here/conda-install.sh" "$cache/bin" cargo-deny=$CARGO_DENY_VERSION cargo-deny ||
        cargo_program cargo-deny $CARGO_DENY_VERSION
fi
if [ "$what" = test ]; then
    "$here/conda-install.sh" "$cache/bin" cargo-nextest=$CARGO_NEXTEST_VERSION cargo-nextest ||
        cargo_program cargo-nextest $CARGO_NEXTEST_VERSION
fi
if [ "$what" = dist ]; then
    cargo_program cargo-cyclonedx "$CARGO_CYCLONEDX_VERSION"
fi

# pypi_program NAME VERSION: installs a binary from its makers' package on PyPI, NAME-bin.
pypi_program() {
    local name=$1 version=$2 work
    if [ "$("$cache/bin/$name" --version 2>/dev/null | awk '{print $NF}')" = "$version" ]; then
        return
    fi
    echo "installs: $name $version"
    mkdir -p "$cache/bin"
    work=$(mktemp -d "$cache/$name.XXXXXX")
    if ! { python3 -m venv "$work" &&
        "$work/bin/python" -m pip install --quiet --disable-pip-version-check --no-deps \
            --only-binary :all: "$name-bin==$version"; } >"$work/log" 2>&1; then
        cat "$work/log" >&2
        rm -rf "$work"
        echo "error: cannot install $name $version" >&2
        exit 1
    fi
    mv "$work/bin/$name" "$cache/bin/$name"
    rm -rf "$work"
}

if [ "$what" = lint ]; then
    pypi_program buf "$BUF_VERSION"
    "$here/conda-install.sh" "$cache/bin" lychee=$LYCHEE_CONDA_VERSION lychee ||
        pypi_program lychee $LYCHEE_PYPI_VERSION
    # Vale's parsers of source code are in C, and fast enough without optimization.
    CGO_ENABLED=1 CGO_CFLAGS=-O0 "$here/go-install.sh" github.com/vale-cli/vale/v3/cmd/vale "$VALE_VERSION"
fi

# Unlike the other tools, NATS is measured. So the flag restores all optimizations of the compiler.
if [ "$what" = bench ]; then
    "$here/go-install.sh" github.com/nats-io/nats-server/v2 "$NATS_VERSION" -gcflags all=
fi

# python_tool MODULE REQUIREMENTS: installs a tool with its dependencies into a venv for this task.
python_tool() {
    local module=$1 requirements=$2 venv=$cache/$what/venv
    if cmp -s "$requirements" "$venv/requirements.txt" && "$venv/bin/python" -c "import $module" 2>/dev/null; then
        return
    fi
    echo "installs: $module"
    python3 -m venv --clear "$venv"
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --only-binary :all: --no-compile \
        --requirement "$requirements"
    cp "$requirements" "$venv/requirements.txt"
}

if [ "$what" = docs ]; then
    python_tool zensical "$here/../docs/requirements.txt"
fi
if [ "$what" = recording ]; then
    python_tool termtosvg "$here/../docs/requirements-recording.txt"
fi

# go_program PROGRAM VERSION CONDA-PACKAGE GO-PACKAGE: installs a prebuilt program, or else compiles it.
go_program() {
    "$here/conda-install.sh" "$cache/bin" "$3=$2" "$1" || "$here/go-install.sh" "$4" "v$2"
}

if [[ $what = helm || $what = charts || $what = dist || $what = release ]]; then
    go_program helm $HELM_VERSION kubernetes-helm helm.sh/helm/v3/cmd/helm
fi
if [[ $what = crane || $what = release ]]; then
    go_program crane $CRANE_VERSION crane github.com/google/go-containerregistry/cmd/crane
fi
if [ "$what" = release ]; then
    go_program actionlint $ACTIONLINT_VERSION actionlint github.com/rhysd/actionlint/cmd/actionlint
    go_program cosign $COSIGN_VERSION cosign github.com/sigstore/cosign/v3/cmd/cosign
    go_program kustomize $KUSTOMIZE_VERSION kustomize sigs.k8s.io/kustomize/kustomize/v5
fi
if [ "$what" = release ] || [ "$what" = charts ]; then
    go_program yq $YQ_VERSION go-yq github.com/mikefarah/yq/v4
fi
# Without Prometheus the tests skip their check of the alerts.
if { [ "$what" = charts ] && ! command -v promtool >/dev/null && [ ! -x "$cache/bin/promtool" ]; } ||
    { [ "$what" = test ] && [ ! -x "$cache/bin/prometheus" ] && apt-cache show prometheus >/dev/null 2>&1; }; then
    # Only extract the programs from Debian's package. Installing the package would start a server.
    echo "installs: prometheus promtool"
    mkdir -p "$cache/bin"
    work=$(mktemp -d "$cache/promtool.XXXXXX")
    if ! (cd "$work" && apt-get download -qq prometheus 2>log && dpkg-deb -x prometheus_*.deb .); then
        cat "$work/log" >&2
        rm -rf "$work"
        echo "error: cannot download Prometheus" >&2
        echo "  do:  install Prometheus, and copy prometheus and promtool to $cache/bin" >&2
        exit 1
    fi
    mv "$work"/usr/bin/{prometheus,promtool} "$cache/bin"
    rm -rf "$work"
fi
