#!/usr/bin/env bash
# Builds the library and the bindings of this package.
#   clients/swift/build.sh           CarillonFFI.xcframework. Needs macOS with Xcode, rustup and Python 3.
#                                    Never run: the project has no Mac.
#   clients/swift/build.sh --debug   on Linux, with the library of `make build`: the package and its runner
set -euo pipefail
cd "$(dirname "$0")/../.."
. clients/ffi/environment.sh
. clients/swift/environment.sh
package=clients/swift

if [ $# != 0 ]; then
    select_library "$@"
    out=$SWIFT_DEBUG
    rm -rf "$out"/{generated,package}
    generate_bindings swift "$out/generated"
    copy_library "$out/native"
    mkdir -p "$out/package/Sources/CarillonFFI"
    cp -R "$package"/{Package.swift,Sources} "$out/package/"
    rm -rf "$out/package/Sources/Carillon/Generated"
    mv "$out/generated/Carillon.swift" "$out/package/Sources/Carillon/"
    mv "$out/generated/CarillonFFI.h" "$out/package/Sources/CarillonFFI/"
    mv "$out/generated/CarillonFFI.modulemap" "$out/package/Sources/CarillonFFI/module.modulemap"

    # The compiler takes long, so it runs only if its inputs have changed.
    inputs=$(fingerprint "$out/package" "$package"/*.sh && { command -v swift || true; })
    if [ "$(cat "$out/inputs" 2>/dev/null)" != "$inputs" ]; then
        rm -f "$out/inputs"
        # The Observation library of Swift 6.0 names a symbol that no library has.
        run_swift build --package-path "$out/package" --scratch-path "$out/build" \
            --disable-index-store -debug-info-format none -Xlinker --allow-shlib-undefined \
            -Xlinker -L"$out/native" -Xlinker -rpath="$out/native" >&2
        echo "$inputs" >"$out/inputs"
    fi
    exit
fi

out=$CARILLON_CACHE/clients/swift
# iPhones, the simulator, and Macs; the last two with Apple's processors.
TARGETS=(aarch64-apple-ios aarch64-apple-ios-sim aarch64-apple-darwin)
# As in Package.swift.
export IPHONEOS_DEPLOYMENT_TARGET=17.0 MACOSX_DEPLOYMENT_TARGET=14.0

command -v xcodebuild >/dev/null || {
    printf 'error: xcodebuild is missing\n  do:  run this script on a Mac with Xcode\n' >&2
    exit 1
}
rustup target add "${TARGETS[@]}"
slices=()
for target in "${TARGETS[@]}"; do
    env "$(no_jitter_variable)=0" \
        cargo rustc --profile sdk --locked --package carillon-ffi --target "$target" --crate-type staticlib
    LIBRARY=$CARGO_TARGET_DIR/$target/sdk/libcarillon_ffi.a
    slices+=(-library "$LIBRARY" -headers "$out/headers")
done

rm -rf "$out" "$package/CarillonFFI.xcframework"
generate_bindings swift "$out"
mkdir -p "$out/headers" "$package/Sources/Carillon/Generated"
mv "$out/CarillonFFI.h" "$out/headers/"
mv "$out/CarillonFFI.modulemap" "$out/headers/module.modulemap"
mv "$out/Carillon.swift" "$package/Sources/Carillon/Generated/"
xcodebuild -create-xcframework "${slices[@]}" -output "$package/CarillonFFI.xcframework"
