#!/usr/bin/env bash
# Runs rustc, without optimization for unit tests and for the tests of the protocol. Optimizing them takes much
# longer than running them, and a profile of cargo can only select whole packages.
# scripts/build/configure.sh makes it cargo's wrapper.
case "$*" in
    *" opt-level=3 "*) ;; # Measurements with the release profile.
    */src/lib.rs*" --test "* | */src/main.rs*" --test "* | *" tests/protocol/main.rs "* | *" tests/sessions.rs "*)
        exec "$@" -C opt-level=0
        ;;
esac
exec "$@"
