#!/usr/bin/env bash
# Lints and tests the driver itself. run.sh plays the scenarios.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
venv=$(../../tests/compatibility/venv.sh)
"$venv/bin/ruff" format --no-cache --check --quiet .
"$venv/bin/ruff" check --no-cache --quiet .
./run.sh --quiet test_checker.py test_platforms.py
