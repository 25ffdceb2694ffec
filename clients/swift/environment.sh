# Sourced by the scripts of the Swift package, in the root of the clone, after scripts/environment.sh.
SWIFT_DEBUG=$CARILLON_CACHE/clients/swift-debug
# The files of Debian 13 with its Swift 6, for machines without Swift. install.sh creates the directory.
SWIFT_ROOT=$CARILLON_CACHE/swift-trixie

# Sets $UNSHARE to a command that may mount and change its root. Fails if this machine permits none.
find_unshare() {
    UNSHARE=(unshare --mount --pid --fork --kill-child)
    [ "$(id -u)" = 0 ] || UNSHARE+=(--map-root-user)
    "${UNSHARE[@]}" --root=/ --mount-proc true 2>/dev/null
}

# Prints why this machine cannot run Swift, or nothing.
swift_obstacle() {
    if [ "$(uname -s)" != Linux ]; then
        echo "its runner builds only on Linux"
    elif command -v swift >/dev/null; then
        return
    elif ! command -v apt-get >/dev/null; then
        echo "swift is not on PATH, and apt-get is not available to download it"
    elif ! find_unshare; then
        echo "swift is not on PATH, and Debian's needs unshare and chroot, which this machine does not permit"
    fi
}

# run_swift ARGUMENT...: runs the swift on PATH, or else that of $SWIFT_ROOT, which sees only $SWIFT_DEBUG.
run_swift() {
    if command -v swift >/dev/null; then
        swift "$@"
        return
    fi
    find_unshare
    mkdir -p "$SWIFT_ROOT$SWIFT_DEBUG"
    "${UNSHARE[@]}" bash -c 'mount --rbind /dev "$1/dev" && mount --bind "$2" "$1$2" &&
        exec unshare --root="$1" --mount-proc env -i PATH=/usr/libexec/swift/bin:/usr/bin HOME=/tmp swift "${@:3}"' \
        - "$SWIFT_ROOT" "$SWIFT_DEBUG" "$@"
}

# Replaces the shell by the conformance runner of `build.sh --debug`.
exec_runner() {
    local runner=$SWIFT_DEBUG/build/debug/ConformanceRunner libraries
    if command -v swift >/dev/null; then
        exec "$runner"
    fi
    # The runner stays outside of $SWIFT_ROOT, because it needs the driver's files.
    libraries=("$SWIFT_ROOT"/usr/lib/*-linux-gnu "$SWIFT_ROOT"/usr/libexec/swift/lib/swift/linux)
    IFS=:
    exec "${libraries[0]}"/ld-linux-*.so.? --library-path "${libraries[*]}" "$runner"
}
