#!/usr/bin/env bash
# make recording: plays operator-session.sh in a terminal on the test bed, and writes docs/images/operator.svg.
# Uses the programs in CARILLON_BIN_DIR.
#   KEEP=1   keep the test bed running
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
. tests/kubernetes/setup.sh

PICTURE=docs/images/operator.svg
# The columns and rows that the largest scene needs.
SCREEN=106x26
# Output that comes faster shares a frame, which keeps the file small.
FRAME_MS_MIN=80
# Each longer wait is cut to this.
FRAME_MS_MAX=500
termtosvg=$CARILLON_CACHE/recording/venv/bin/termtosvg

start_bed
SKIP_BUILD=1 CONTEXT=test-bed CARILLON_DEMO_STATE=$work/demo scripts/run-kubernetes.sh install
. "$work/demo/env"
kubectl create namespace carillon-demo
key=$(head -c 32 /dev/urandom | basenc --base64url | tr -d =)
kubectl create secret generic chat-jwks --from-file jwks.json=/dev/stdin \
    <<<"{\"keys\": [{\"kty\": \"oct\", \"alg\": \"HS256\", \"k\": \"$key\"}]}"

# termtosvg stops at the end of its input, so it gets a pipe that never ends. It also ignores the exit code of
# its command, so a file reports the success.
mkfifo "$work/input"
TERM=xterm "$termtosvg" record "$work/cast" --screen-geometry $SCREEN <>"$work/input" \
    --command "sh -c 'scripts/docs/operator-session.sh && touch $work/succeeded'"
if [ ! -e "$work/succeeded" ]; then
    echo "error: the last command of the session has failed, so $PICTURE is unchanged" >&2
    echo "  do:  correct the error above, and run this again" >&2
    exit 1
fi
"$termtosvg" render "$work/cast" $PICTURE --template window_frame \
    --min-frame-duration $FRAME_MS_MIN --max-frame-duration $FRAME_MS_MAX
