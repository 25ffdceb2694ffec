#!/usr/bin/env bash
# Fails if carillon.v1 or carillon.admin.v1 differs from its promised copy in a way that breaks existing clients.
# docs/sdks/protocol/versions.md has the rules. --release adds new calls and fields to the promise, and
# --complete fails if the promise lacks some: nothing is published then.
# Usage: scripts/check/contract.sh [--self-test|--release|--complete]
set -euo pipefail
. scripts/environment.sh
contract=node/proto
released=$contract/released

# breaks DIRECTORY COPY: prints the incompatible changes since the copy. Fails if there are some.
breaks() {
    "$CARILLON_CACHE/bin/buf" breaking "$1" --against "$2"
}

# is_complete DIRECTORY COPY: fails if a file differs from the copy, or is not in it.
is_complete() {
    diff --recursive --brief --exclude internal "$1/proto" "$2"
}

# store DIRECTORY COPY: replaces the copy. Each package is a promise, except that between nodes.
store() {
    rm -rf "$2"
    cp -r "$1/proto" "$2"
    rm -r "$2/carillon/internal"
}

case ${1:-} in
    --self-test)
        work=$(mktemp -d)
        trap 'rm -rf "$work"' EXIT
        cp "$contract/buf.yaml" "$work"
        cp -r "$released" "$work/proto"
        breaks "$work" "$released"
        is_complete "$work" "$released"
        echo 'message New {}' >>"$work/proto/carillon/v1/chat.proto"
        if is_complete "$work" "$released" >/dev/null; then
            echo "error: $0 does not notice a new message" >&2
            exit 1
        fi
        sed -i -E -e 's/string user_id = 1;/string user = 1;/' -e '/^service Moderation /,/^}/d' \
            -e 's/rpc (SetPushTarget|Follow|GetCluster)\(/rpc Other\1(/' "$work"/proto/carillon/{,admin/}v1/*.proto
        found=$(breaks "$work" "$released") || true
        for name in user_id Moderation SetPushTarget Follow GetCluster; do
            if ! grep -q "\"$name\"" <<<"$found"; then
                echo "error: $0 does not notice the loss of $name" >&2
                exit 1
            fi
        done
        ;;
    --release)
        [ ! -d "$released" ] || breaks "$contract" "$released"
        store "$contract" "$released"
        echo "stored the promised contract in $released"
        ;;
    --complete)
        if ! is_complete "$contract" "$released" >&2; then
            echo "error: $released is not the contract of this release, so no check would protect its new calls" >&2
            echo "  do:  run scripts/check/contract.sh --release, and commit" >&2
            exit 1
        fi
        ;;
    "")
        if [ ! -d "$released" ]; then
            echo "error: $released is missing; it has the promised copy of the contract" >&2
            echo "  do:  restore it from git" >&2
            exit 1
        elif ! breaks "$contract" "$released"; then
            echo "error: the contract has changes that break existing clients" >&2
            echo "  do:  keep the old names, numbers and types, and add new ones" >&2
            exit 1
        fi
        ;;
    *)
        echo "usage: $0 [--self-test|--release|--complete]" >&2
        exit 2
        ;;
esac
