#!/usr/bin/env bash
# make generate: writes all generated files that are committed, each after those that it is made from.
# It leaves out the binary forms of stored values, because a change of these needs a decision.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
# The selection of packages in scripts/build/dev.sh, so that cargo compiles nothing twice.
read -ra select <<<"$CARILLON_TESTED"

scripts/build/unify-features.py
scripts/check/layers.py
CARILLON_WRITE_DOCS=1 run_cargo test "${select[@]}" --locked --quiet --test docs
"$(tests/compatibility/venv.sh)/bin/python" -B node/proto/openapi/generate.py
run_cargo build --profile test "${select[@]}" --locked --quiet --example write_yaml
"$CARGO_TARGET_DIR/debug/examples/write_yaml"
scripts/build/render-charts.sh
clients/backend/go/generate.sh
clients/web-chat/build.sh
clients/console/build.sh
git status --short
