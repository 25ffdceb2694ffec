#!/usr/bin/env bash
# Builds the wheel, installs it into an empty environment, and checks and tests it there.
set -euo pipefail
cd "$(dirname "$0")/../.."
. clients/ffi/environment.sh
out=$(dirname "$(clients/python/build.sh --debug)")
python=$out/venv/bin/python
ruff=$(tests/compatibility/venv.sh)/bin/ruff
export PYTHONDONTWRITEBYTECODE=1 RUFF_NO_CACHE=true

"$ruff" format --check --quiet clients/python
"$ruff" check --quiet clients/python

install_ffi_tools
mypy=("$FFI_TOOLS/bin/mypy" --config-file clients/python/pyproject.toml --no-error-summary
    --cache-dir "$CARILLON_CACHE/clients/mypy")
"${mypy[@]}" "$out/source/src/carillon_client"
# These see the installed package, as an app does.
mkdir -p "$out/page"
awk -v to="$out/page" '/^```/ {file = ""} file {print >file} /^```python$/ {file = to "/line_" NR ".py"}' \
    docs/sdks/{python,feeds}.md
"${mypy[@]}" --python-executable "$python" clients/python/{examples,tests} "$out/page"
rm -r "$out/page"

clients/with-cluster.py "$python" -m unittest discover --start-directory clients/python/tests
