#!/usr/bin/env bash
# Packs the unpacked archive of a release as a Debian package, with debhelper and packaging/debian.
#   scripts/release/pack-deb.sh PROGRAMS-DIRECTORY OUTPUT-DIRECTORY [DPKG-DEB-OPTION]...
set -euo pipefail
usage='usage: scripts/release/pack-deb.sh PROGRAMS-DIRECTORY OUTPUT-DIRECTORY [DPKG-DEB-OPTION]...'
programs=$(realpath "${1:?$usage}")
out=$(realpath "${2:?$usage}")
cd "$(dirname "$0")/../.."
version=$(scripts/release/version.py)
date=$(git log -1 --format=%cD)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r packaging/debian "$work"
cd "$work"
ln -s "$programs" programs
cp programs/LICENSE debian/copyright
printf 'carillon (%s-1) stable; urgency=medium\n\n  * See CHANGELOG.md in the source.\n\n -- %s  %s\n' \
    "$version" "$(sed -n 's/^Maintainer: //p' debian/control)" "$date" >debian/changelog

export DEB_RULES_REQUIRES_ROOT=no DH_QUIET=1
dh_install programs/{carillon,carillon-node,carillon-bench,carillon-import-export,kubectl-carillon} usr/bin
[ ! -e programs/librocksdb.so ] || dh_install programs/librocksdb.so usr/lib/carillon
dh_installdocs programs/{THIRD-PARTY-LICENSES.txt,CHANGELOG.md,docs}
dh_installsysusers
# The service needs a configuration first. An upgrade leaves it running, so that nodes restart one by one,
# and does not start a node that its admin has stopped.
dh_installsystemd --name carillon-node --no-enable --no-start --no-stop-on-upgrade
dh_fixperms
# This machine may prefer the libraries of another compiler, which no package provides.
dh_shlibdeps "-l/usr/lib/$(uname -m)-linux-gnu"
dh_installdeb
dh_gencontrol
dh_md5sums
dh_builddeb --destdir "$out" -- "${@:3}" >/dev/null
