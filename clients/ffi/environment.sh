# Sourced by the scripts of the Kotlin, Python and Swift packages, in the root of the clone.
. scripts/environment.sh
# The directory with the debug library of `make build`.
export CARILLON_SDK_BIN_DIR=${CARILLON_SDK_BIN_DIR:-$CARILLON_BIN_DIR}
# The Python environment with the tools of requirements.txt.
FFI_TOOLS=$CARILLON_CACHE/clients/ffi-tools
case $(uname -s) in
Darwin) LIBRARY_NAME=libcarillon_ffi.dylib ;;
*) LIBRARY_NAME=libcarillon_ffi.so ;;
esac
SDK_VERSION=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)

# Creates $FFI_TOOLS if it is missing or outdated.
install_ffi_tools() (
    mkdir -p "$(dirname "$FFI_TOOLS")"
    # Parallel runs share the cache, so only one may write to it at a time. macOS has no flock.
    exec 9>"$FFI_TOOLS.lock"
    if command -v flock >/dev/null; then flock 9; fi
    key=$(cksum <clients/ffi/requirements.txt && python3 -VV)
    if [ "$(cat "$FFI_TOOLS/.made-for" 2>/dev/null)" != "$key" ]; then
        echo "creating the Python environment $FFI_TOOLS" >&2
        rm -rf "$FFI_TOOLS"
        python3 -m venv "$FFI_TOOLS"
        "$FFI_TOOLS/bin/python" -m pip install --quiet --disable-pip-version-check --only-binary :all: \
            --no-compile --requirement clients/ffi/requirements.txt >&2
        echo "$key" >"$FFI_TOOLS/.made-for"
    fi
)

# select_library [--debug]: sets $LIBRARY to the release library, which it compiles, or to the debug library.
select_library() {
    case ${1:-} in
    "")
        env "$(no_jitter_variable)=0" cargo build --profile sdk --locked --package carillon-ffi >&2
        LIBRARY=$CARGO_TARGET_DIR/sdk/$LIBRARY_NAME
        ;;
    --debug)
        LIBRARY=$CARILLON_SDK_BIN_DIR/$LIBRARY_NAME
        [ -f "$LIBRARY" ] || {
            printf 'error: %s is missing\n  do:  run make build\n' "$LIBRARY" >&2
            exit 1
        }
        ;;
    *)
        printf 'error: unknown argument %s\n  do:  pass --debug, or no argument\n' "$1" >&2
        exit 2
        ;;
    esac
}

# generate_bindings LANGUAGE DIRECTORY: writes the bindings of $LIBRARY.
generate_bindings() {
    install_ffi_tools
    "$FFI_TOOLS/bin/uniffi-bindgen" generate --no-format --metadata-no-deps --language "$1" --out-dir "$2" \
        "$LIBRARY" >/dev/null
}

# copy_library DIRECTORY: copies $LIBRARY without the symbols that only the generator and debuggers read.
copy_library() {
    mkdir -p "$1"
    cp "$LIBRARY" "$1/"
    case $LIBRARY_NAME in
    *.dylib) strip -x "$1/$LIBRARY_NAME" ;;
    *) strip "$1/$LIBRARY_NAME" ;;
    esac
}

# copy_licences DIRECTORY: writes the licences of $LIBRARY, and of the code of others in it.
copy_licences() {
    mkdir -p "$1"
    cp LICENSE "$1/"
    scripts/release/licences.py library >"$1/THIRD-PARTY-LICENSES.txt"
}

# fingerprint PATH...: prints a checksum of the names and contents of all files below the paths.
fingerprint() {
    find "$@" -type f ! -name '*.pyc' -exec cksum {} + | sort | cksum
}

# print_code LANGUAGE PAGE: prints the code blocks of a page that are in this language.
print_code() {
    awk -v fence="\`\`\`$1" '/^```$/ {if (inside) print ""; inside = 0} inside; $0 == fence {inside = 1}' "$2"
}
