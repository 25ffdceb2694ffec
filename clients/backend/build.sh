#!/usr/bin/env bash
# Builds and lints packages, and installs each in an app, as a user would. The app has
# the examples and the tests' runner. Skips a package whose inputs are unchanged.
# Usage: build.sh DIRECTORY LANGUAGE...
set -euo pipefail

JAVA_FORMAT_VERSION=2.0.0
MAVEN_DEPENDENCY_PLUGIN=org.apache.maven.plugins:maven-dependency-plugin:3.11.0

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/scripts/environment.sh"
output=${1:?usage: build.sh DIRECTORY LANGUAGE...}

# Each function runs in the app's directory. $package and $runners are copies of the sources.

build_python() {
    local pins=(--constraint "$root/tests/compatibility/requirements.txt")
    python3 -m venv venv
    venv/bin/python -m pip install --quiet --disable-pip-version-check --no-compile "${pins[@]}" \
        --requirement "$runners/../requirements.txt" "$package"
    cp "$package"/examples/*.py "$runners/runner.py" .
    venv/bin/mypy --strict --untyped-calls-exclude=jwt ./*.py
    # mypy reports no errors of installed packages, unless it is asked for them.
    venv/bin/mypy --strict --config-file "$package/pyproject.toml" --package carillon_backend
}

build_go() {
    "$here/go/generate.sh" --check
    export GOFLAGS=-modcacherw GOPATH=$CARILLON_CACHE/go/path
    (cd "$package" && go mod tidy -diff)
    cp -r "$package"/examples/* .
    mkdir runner && cp "$runners/runner.go" runner
    go mod init example.com/app
    go mod edit -require carillon.dev/backend@v0.0.0 -replace "carillon.dev/backend=$package"
    go mod tidy
    run_go build -o bin/ ./...
    run_go vet ./... carillon.dev/backend
    ! "$(go env GOROOT)/bin/gofmt" -l "$package" runner | grep . || fail "gofmt would change these files"
}

build_java() {
    local maven=(mvn --batch-mode --quiet -Dstyle.color=never "-Dmaven.repo.local=$CARILLON_CACHE/maven")
    export MAVEN_OPTS=-XX:TieredStopAtLevel=1
    "${maven[@]}" --file "$package" install
    cp "$package"/examples/*.java "$runners"/{Runner.java,pom.xml} .
    "${maven[@]}" "$MAVEN_DEPENDENCY_PLUGIN:copy-dependencies" -DoutputDirectory=lib \
        "$MAVEN_DEPENDENCY_PLUGIN:copy" \
        "-Dartifact=com.google.googlejavaformat:google-java-format:$JAVA_FORMAT_VERSION:jar:all-deps"
    mv lib/google-java-format-*.jar format.jar
    javac -Xlint:all,-path -Werror -encoding UTF-8 -cp 'lib/*' ./*.java
    java -jar format.jar --dry-run --set-exit-if-changed ./*.java "$package/Generate.java" \
        "$package"/src/main/java/dev/carillon/backend/*.java || fail "google-java-format would change these files"
}

build_node() {
    local npm=(npm --loglevel=error --no-audit --no-fund --no-update-notifier --prefer-offline)
    (cd "$package" && "${npm[@]}" ci && "${npm[@]}" pack &&
        node_modules/.bin/prettier --config package.json --check src/*.ts examples "$runners/runner.ts")
    cp "$package"/examples/*.ts "$runners/runner.ts" .
    echo '{"type": "module"}' >package.json
    "${npm[@]}" install "$package"/carillon-backend-*.tgz
    "$package/node_modules/.bin/tsc" --noEmit --strict --module nodenext --target es2023 \
        --typeRoots "$package/node_modules/@types" --types node ./*.ts
    rm -rf "$package/node_modules"
}

fail() {
    echo "error: $1" >&2
    exit 1
}

# inputs LANGUAGE: lists the files that decide a build, from the root of the clone.
inputs() {
    local runner
    case $1 in python) runner='*.py' ;; go) runner='*.go' ;; java) runner='*.java' ;; node) runner='*.ts' ;; esac
    git -C "$root" ls-files --cached --others --exclude-standard -- "clients/backend/$1" \
        clients/backend/{build.sh,tests/requirements.txt,tests/runners/pom.xml} \
        "clients/backend/tests/runners/$runner" node/proto/buf.yaml node/proto/proto \
        tests/compatibility/requirements.txt
}

for language in "${@:2}"; do
    work=$output/$language
    key=$(cd "$root" && inputs "$language" | sort | xargs sha256sum | sha256sum)
    [ "$(cat "$work/built-from" 2>/dev/null)" != "$key" ] || continue
    "$root/scripts/build/require.sh" "$language"
    echo "building the backend package for $language"
    # The tools write next to their sources, so they get a copy.
    rm -rf "$work"
    mkdir -p "$work/app" "$work/clone"
    (cd "$root" && inputs "$language" | xargs cp --parents --target-directory "$work/clone")
    package=$work/clone/clients/backend/$language
    runners=$work/clone/clients/backend/tests/runners
    (cd "$work/app"; "build_$language")
    echo "$key" >"$work/built-from"
done
