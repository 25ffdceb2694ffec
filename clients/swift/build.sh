#!/usr/bin/env bash
# Never run: the project has no Mac. Builds CarillonFFI.xcframework and the bindings of this package.
# Needs macOS with Xcode, rustup and Python 3.
set -euo pipefail
cd "$(dirname "$0")/../.."
. clients/ffi/environment.sh
package=clients/swift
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
