#!/usr/bin/env bash
# Tests a node with Keycloak, which it installs from Maven Central. Arguments go to pytest.
# Keycloak's start takes most of a minute, so only the full suite of `make test-clients` runs this.
set -euo pipefail
KEYCLOAK_VERSION=26.7.3
MAVEN_DEPENDENCY_PLUGIN=org.apache.maven.plugins:maven-dependency-plugin:3.11.0
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../../scripts/environment.sh"
export CARILLON_KEYCLOAK=$CARILLON_CACHE/keycloak/$KEYCLOAK_VERSION

if ! command -v mvn >/dev/null; then
    echo "error: this test needs Java and Maven" >&2
    echo "  do:  run scripts/build/install-tools.sh clients" >&2
    exit 1
fi
mkdir -p "$CARILLON_CACHE"
# Keycloak writes into its own directory at each start.
exec 8>"$CARILLON_CACHE/keycloak.lock"
flock 8
if [ ! -d "$CARILLON_KEYCLOAK" ]; then
    echo "installs: keycloak $KEYCLOAK_VERSION"
    rm -rf "$CARILLON_CACHE/keycloak"
    work=$CARILLON_CACHE/keycloak/new
    mkdir -p "$work/unpacked"
    (cd "$work" && mvn --batch-mode --quiet "-Dmaven.repo.local=$CARILLON_CACHE/maven" \
        "$MAVEN_DEPENDENCY_PLUGIN:copy" "-DoutputDirectory=$work" \
        "-Dartifact=org.keycloak:keycloak-quarkus-dist:$KEYCLOAK_VERSION:tar.gz")
    tar --extract --file "$work"/*.tar.gz --strip-components 1 --directory "$work/unpacked"
    mv "$work/unpacked" "$CARILLON_KEYCLOAK"
    rm -rf "$work"
fi
"$here/run.sh" --quiet -o faulthandler_timeout=600 with_keycloak.py "$@"
