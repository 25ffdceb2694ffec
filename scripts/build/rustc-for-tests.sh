#!/usr/bin/env bash
# Runs rustc, without optimization for most test programs. Optimizing them takes much longer than running them,
# and a profile of cargo can only select whole packages. scripts/build/dev.sh makes it cargo's wrapper.
shopt -s extglob
case "$*" in
    *" opt-level=3 "*) ;; # Measurements with the release profile.
    *" --crate-name "@(core_tests|control_tests|plan)" "*) ;; # Their models need the optimizer.
    *" --test "*) exec "$@" -C opt-level=0 ;;
esac
exec "$@"
