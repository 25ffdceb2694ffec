#!/usr/bin/env bash
# Tests the package on the JVM. robolectric/test.sh builds the runner of its Android part.
set -euo pipefail
cd "$(dirname "$0")/../.."
. clients/ffi/environment.sh
. clients/kotlin/environment.sh
clients/kotlin/build.sh --debug >/dev/null
clients/with-cluster.py bash -c \
    '. clients/kotlin/environment.sh && run_maven "$KOTLIN_DEBUG" surefire:test'
grep -h '^Tests run' "$KOTLIN_DEBUG"/target/surefire-reports/*.txt
