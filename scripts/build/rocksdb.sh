#!/usr/bin/env bash
# Downloads the library of RocksDB from its published Java package, which saves 27 minutes of CPU time.
# Releases and benchmarks never use it: scripts/build/release.sh compiles RocksDB from source.
# Prints the directory for ROCKSDB_LIB_DIR. If the library is not available, prints only the reason on stderr.
#
# If Maven is installed, it downloads the package with the settings and mirrors of this machine. Otherwise
# curl or wget downloads it from Maven Central. MAVEN_REPOSITORY_URL names another repository for them.
#
# With --check it only checks that there is a checksum for the version in Cargo.lock.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh

MAVEN_DEPENDENCY_PLUGIN_VERSION=3.8.1
MAVEN_CENTRAL=https://repo.maven.apache.org/maven2
DOWNLOAD_SECONDS_MAX=300

# The RocksDB version of the crate: librocksdb-sys 0.19.0+11.8.1 has RocksDB 11.8.1.
version=$(awk '/^name = "librocksdb-sys"/ {getline; gsub(/.*\+|"/, ""); print}' Cargo.lock)
package=rocksdbjni-$version-linux64.jar
directory=$CARILLON_CACHE/rocksdb/$version

# fail REASON: uses a compiled RocksDB, also for later builds. Switching between the two would recompile
# many crates.
failed=$directory.failed
fail() {
    mkdir -p "$(dirname "$failed")"
    echo "$1" >"$failed"
    echo "compiling RocksDB $version from source: $1" >&2
    echo "  to use the published library again: rm $failed" >&2
    exit 0
}

has_checksum() { grep -q " $package\$" scripts/build/rocksdb.sha256; }
if [ "${1:-}" = --check ]; then
    has_checksum && exit
    echo "error: scripts/build/rocksdb.sha256 has no checksum of $package, so each build compiles RocksDB" >&2
    echo "  do:  add the line that sha256sum prints for that file of org.rocksdb:rocksdbjni" >&2
    exit 1
fi
if [ -e "$directory/librocksdb.so" ]; then
    echo "$directory"
    exit
fi
[ ! -e "$failed" ] || exit 0
case $(uname -s)-$(uname -m) in
    Linux-x86_64) library=librocksdbjni-linux64.so ;;
    Linux-aarch64) library=librocksdbjni-linux-aarch64.so ;;
    *) fail "there is no published library for $(uname -s) on $(uname -m)" ;;
esac
getconf GNU_LIBC_VERSION >/dev/null 2>&1 || fail "the published library needs glibc"
has_checksum || fail "scripts/build/rocksdb.sha256 has no checksum of $package"

mkdir -p "$CARILLON_CACHE/rocksdb"
work=$(mktemp -d "$CARILLON_CACHE/rocksdb/new.XXXXXX")
trap 'rm -rf "$work"' EXIT
url=${MAVEN_REPOSITORY_URL:-}
command -v mvn >/dev/null || url=${url:-$MAVEN_CENTRAL}
url=${url:+${url%/}/org/rocksdb/rocksdbjni/$version/$package}
if [ -n "$url" ] && command -v curl >/dev/null; then
    curl --fail --silent --show-error --location --max-time $DOWNLOAD_SECONDS_MAX \
        --output "$work/$package" "$url" >&2 || fail "cannot download $url"
elif [ -n "$url" ] && command -v wget >/dev/null; then
    timeout $DOWNLOAD_SECONDS_MAX wget --quiet --output-document "$work/$package" "$url" >&2 ||
        fail "cannot download $url"
elif command -v mvn >/dev/null; then
    # Use a temporary local repository, so that Maven's own files are deleted.
    timeout $DOWNLOAD_SECONDS_MAX mvn --quiet --batch-mode -Dmaven.repo.local="$work/repository" \
        "org.apache.maven.plugins:maven-dependency-plugin:$MAVEN_DEPENDENCY_PLUGIN_VERSION:copy" \
        -Dartifact="org.rocksdb:rocksdbjni:$version:jar:linux64" -DoutputDirectory="$work" >"$work/log" 2>&1 ||
        fail "Maven cannot download org.rocksdb:rocksdbjni: $(grep -m 1 ERROR "$work/log" || tail -n 1 "$work/log")"
else
    fail "none of curl, wget and Maven is installed"
fi
(cd "$work" && grep " $package\$" "$OLDPWD/scripts/build/rocksdb.sha256" | sha256sum --check --status) ||
    fail "the checksum of $package does not match scripts/build/rocksdb.sha256"
unzip -q "$work/$package" "$library" -d "$work/library" >&2 || fail "cannot unpack $package"
# The library has no soname. So programs that link with it store the path given here, and find the library
# without a search path.
echo "INPUT(\"$directory/$library\")" >"$work/library/librocksdb.so"
rm -rf "$directory"
mv "$work/library" "$directory"
echo "$directory"
