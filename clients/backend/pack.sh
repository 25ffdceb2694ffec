#!/usr/bin/env bash
# Builds the archives of the backend packages in a directory. Go needs none: its module is its source.
#   clients/backend/pack.sh DIRECTORY [python] [java] [node]     by default all three
set -euo pipefail
out=$(realpath "${1:?usage: clients/backend/pack.sh DIRECTORY [python] [java] [node]}")
shift
[ $# != 0 ] || set -- python java node
cd "$(dirname "$0")/../.."
. scripts/environment.sh
root=$PWD
version=$(scripts/release/version.py)
# The tools write next to their sources, so they get a copy.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git ls-files -z clients/backend node/proto/{buf.yaml,proto} | xargs -0 cp --parents --target-directory "$work"

for language; do
    cd "$work/clients/backend/$language"
    cp "$root/LICENSE" .
    case $language in
        python)
            python3 -m venv "$work/venv"
            "$work/venv/bin/python" -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$out" .
            ;;
        java)
            MAVEN_OPTS=-XX:TieredStopAtLevel=1 mvn --batch-mode --quiet "-Dmaven.repo.local=$CARILLON_CACHE/maven" package
            cp "target/carillon-backend-$version.jar" "$out"
            cp pom.xml "$out/carillon-backend-$version.pom"
            ;;
        node)
            "$root/scripts/build/require.sh" node
            npm ci --loglevel=error --no-audit --no-fund
            npm pack --loglevel=error --pack-destination "$out"
            ;;
        *)
            printf 'error: the package for %s has no archive\n  do:  pass python, java or node\n' "$language" >&2
            exit 2
            ;;
    esac
done
