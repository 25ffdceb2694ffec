#!/usr/bin/env bash
# Fails unless the machine has each language in the version that the project needs, or a later one.
#   scripts/build/require.sh python|go|java|maven|node...
set -euo pipefail

# check NAME VERSION ADDRESS COMMAND...: the first version that the command prints is that of the machine.
check() {
    local have
    have=$("${@:4}" 2>/dev/null | grep -oE '[0-9]+(\.[0-9]+)*' | sed -n 1p) || true
    if ! printf '%s\n' "$2" "${have:-0}" | sort --version-sort --check=quiet; then
        echo "error: this needs $1 $2 or later, and this machine has ${have:-none}" >&2
        echo "  do:  install it from $3" >&2
        exit 1
    fi
}

for language in "$@"; do
    case $language in
        python) check Python "$(<"$(dirname "$0")/../../.python-version")" https://www.python.org python3 --version ;;
        go) check Go 1.27 https://go.dev env GOTOOLCHAIN=local go version ;;
        java) check Java 25 https://adoptium.net javac --version ;;
        maven) check Maven 3.10 https://maven.apache.org mvn --batch-mode --version ;;
        node) check Node.js 26 https://nodejs.org node --version ;;
        *)
            echo "usage: scripts/build/require.sh python|go|java|maven|node..." >&2
            exit 2
            ;;
    esac
done
