#!/usr/bin/env bash
# Fails if carillon.v1 differs from its promised copy in a way that breaks existing clients.
# docs/sdks/protocol/versions.md has the rules. --release adds new calls and fields to the promise.
# Usage: scripts/check/contract.sh [--self-test|--release]
set -euo pipefail
. scripts/environment.sh
contract=node/proto
released=$contract/released
package=carillon/v1

# breaks DIRECTORY COPY: prints the incompatible changes since the copy. Fails if there are some.
breaks() {
    "$CARILLON_CACHE/bin/buf" breaking "$1" --against "$2"
}

case ${1:-} in
    --self-test)
        work=$(mktemp -d)
        trap 'rm -rf "$work"' EXIT
        cp -r "$contract/buf.yaml" "$contract/proto" "$work"
        breaks "$work" "$contract"
        sed -i 's/string user_id = 1;/string user = 1;/' "$work/proto/$package/chat.proto"
        if breaks "$work" "$contract" >/dev/null; then
            echo "error: $0 does not notice a renamed field" >&2
            exit 1
        fi
        ;;
    --release)
        [ ! -d "$released" ] || breaks "$contract" "$released"
        rm -rf "$released"
        mkdir -p "$released/$package"
        cp "$contract/proto/$package"/*.proto "$released/$package"
        echo "stored the promised carillon.v1 in $released"
        ;;
    "")
        if [ ! -d "$released" ]; then
            echo "error: $released is missing; it has the promised copy of carillon.v1" >&2
            echo "  do:  restore it from git" >&2
            exit 1
        elif ! breaks "$contract" "$released"; then
            echo "error: carillon.v1 has changes that break existing clients" >&2
            echo "  do:  keep the old names, numbers and types, and add new ones" >&2
            exit 1
        fi
        ;;
    *)
        echo "usage: $0 [--self-test|--release]" >&2
        exit 2
        ;;
esac
