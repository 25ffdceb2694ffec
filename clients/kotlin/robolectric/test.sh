#!/usr/bin/env bash
# Installs Robolectric, and builds the runner `android`. Needs `clients/kotlin/build.sh --debug`.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. scripts/environment.sh
. clients/kotlin/environment.sh
here=clients/kotlin/robolectric

if ! cmp -s $here/pom.xml "$ROBOLECTRIC/pom.xml"; then
    echo "installs: robolectric"
    rm -rf "$ROBOLECTRIC"
    mkdir -p "$ROBOLECTRIC"/{android,libraries}
    MAVEN_OPTS="-Djansi.noreset=true ${MAVEN_OPTS:-}" mvn --batch-mode --quiet --file $here/pom.xml \
        dependency:build-classpath -Dmdep.outputFile="$ROBOLECTRIC/resolved"
    IFS=: read -ra files <<<"$(<"$ROBOLECTRIC/resolved")"
    for file in "${files[@]}"; do
        case $file in
        */android-all-instrumented-*) ln -s "$file" "$ROBOLECTRIC/android/" ;;
        *.aar) (cd "$ROBOLECTRIC/libraries" && jar --extract --file "$file" classes.jar &&
            mv classes.jar "${file##*/}.jar") ;;
        *) ln -s "$file" "$ROBOLECTRIC/libraries/" ;;
        esac
    done
    cp $here/pom.xml "$ROBOLECTRIC/"
fi

rm -rf "$ROBOLECTRIC/classes"
javac "${JVM_OPTIONS[@]/#/-J}" -proc:none -nowarn -d "$ROBOLECTRIC/classes" \
    -cp "$ROBOLECTRIC/libraries/*:$KOTLIN_DEBUG/runner.jar:$(<"$KOTLIN_DEBUG/classpath")" $here/AndroidRunner.java
