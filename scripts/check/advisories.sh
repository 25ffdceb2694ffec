#!/usr/bin/env bash
# Checks the dependencies against the RustSec advisory database. Fails if that database is missing, or older
# than deny.toml allows. On a machine that cannot reach GitHub, set CARILLON_ADVISORIES=optional.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
FETCH_SECONDS_MAX=60
deny=$CARILLON_CACHE/bin/cargo-deny

case ${CARILLON_ADVISORIES:=required} in
required | optional) ;;
*)
    echo "error: CARILLON_ADVISORIES is $CARILLON_ADVISORIES; set it to required or optional" >&2
    exit 1
    ;;
esac
is_fetched=true
timeout $FETCH_SECONDS_MAX "$deny" fetch db >/dev/null 2>&1 || is_fetched=false
if ! $is_fetched && [ "$CARILLON_ADVISORIES" = optional ]; then
    echo "skipped: advisories, because the advisory database is unreachable"
    exit
fi
if ! "$deny" --log-level error --locked check --disable-fetch advisories; then
    if ! $is_fetched; then
        echo "error: cannot fetch the advisory database, and the check with the local copy failed" >&2
        echo "  do:  connect to github.com, or skip this check with CARILLON_ADVISORIES=optional" >&2
    fi
    exit 1
fi
