#!/usr/bin/env bash
# Builds dev.carillon:carillon with the library for this machine's platform, and prints the jar's path.
#   clients/kotlin/build.sh           with the release library; installs it in the local Maven repository
#   clients/kotlin/build.sh --debug   with the library of `make build`; also compiles the tests and the runner
set -euo pipefail
cd "$(dirname "$0")/../.."
. clients/ffi/environment.sh
. clients/kotlin/environment.sh
select_library "$@"
out=$CARILLON_CACHE/clients/kotlin${1:+-debug}
jar=$out/target/carillon-$SDK_VERSION.jar

# JNA finds the library in this directory of the jar.
platform=$(uname -sm | tr 'A-Z _' 'a-z--' | sed s/arm64/aarch64/)
rm -rf "$out"/{generated,native}
generate_bindings kotlin "$out/generated"
copy_library "$out/native/$platform"
copy_licences "$out/documents"
cp clients/kotlin/README.md "$out/documents/"

if [ $# = 0 ]; then
    rm -rf "$out/target"
    run_maven "$out" -Dmaven.test.skip install >&2
    echo "$jar"
    exit
fi

mkdir -p "$out/page"
# Kotlin wants all imports before the code.
code=$(print_code kotlin docs/sdks/kotlin.md)
{ echo 'package page' && grep '^import ' <<<"$code" | sort -u && grep -v '^import ' <<<"$code"; } \
    >"$out/page/Page.kt"

# The compiler takes long, so it runs only if its inputs have changed.
inputs=$(fingerprint clients/kotlin/{src,examples,pom.xml,build.sh} "$out"/{documents,generated,page} &&
    java -version 2>&1)
if [ "$(cat "$out/inputs" 2>/dev/null)" != "$inputs" ]; then
    rm -rf "$out"/{inputs,target,runner.jar,runner.jsa}
    run_maven "$out" spotless:check test-compile jar:jar dependency:build-classpath >&2
    # An archive of the runner's classes shortens each of its starts. The JVM archives only classes in jars.
    jar --create --no-compress --file "$out/runner.jar" -C "$out/target/test-classes" . \
        -C "$out/target/classes" dev
    store=$(mktemp -d)
    printf '%s\n' \
        '{"op": "start", "endpoints": ["http://127.0.0.1:1"], "user": "a", "directory": "'"$store"'"}' \
        '{"op": "open", "conversation": "@b"}' '{"op": "send", "conversation": "@b", "text": "c"}' |
        (exec_runner -XX:ArchiveClassesAtExit="$out/runner.jsa") >/dev/null
    rm -r "$store"
    echo "$inputs" >"$out/inputs"
else
    cp -R "$out/native/." "$out/target/classes/"
    jar --update --no-compress --file "$jar" -C "$out/native" .
fi
echo "$jar"
