#!/usr/bin/env bash
# Extracts Swift 6 and its dependencies from the packages of Debian 13 into the cache. Does nothing if it is
# there, if swift is on PATH, or if this machine could not run it. Needs no root.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
. clients/swift/environment.sh
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
# The compiler's tools need env and sh.
PACKAGES=(swiftlang swiftlang-dev libc6-dev libstdc++-14-dev coreutils dash)

if [ -d "$SWIFT_ROOT" ] || command -v swift >/dev/null || [ -n "$(swift_obstacle)" ]; then
    exit
fi
[ -f "$KEYRING" ] || {
    printf 'error: %s is missing\n  do:  apt-get install debian-archive-keyring, or put swift on PATH\n' \
        "$KEYRING" >&2
    exit 1
}
echo "installs: swift (downloads 550 MB, once)"
mkdir -p "$CARILLON_CACHE"
work=$(mktemp -d "$SWIFT_ROOT.XXXXXX")
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$work"/{lists,archives}/partial "$root"/{dev,proc,tmp,usr/{bin,lib,lib64}}

# This apt has its own state, so it knows nothing of the machine's packages.
echo "deb [signed-by=$KEYRING] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} trixie main" >"$work/sources.list"
: >"$work/status"
apt=(apt-get -qq -o Dir::State="$work" -o Dir::State::status="$work/status" -o Dir::Cache="$work"
    -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
    -o APT::Sandbox::User="$(id -un)" -o Acquire::Languages=none -o Acquire::Retries=3)
"${apt[@]}" update --error-on=any
"${apt[@]}" install --download-only --no-install-recommends "${PACKAGES[@]}"

ln -s usr/bin usr/lib usr/lib64 "$root"
for package in "$work"/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar --extract --directory "$root" --keep-directory-symlink \
        --no-same-owner --exclude '*lldb*' --exclude '*sourcekit*' --exclude clangd --exclude ./usr/share/doc
done
mv --no-target-directory "$root" "$SWIFT_ROOT"
