# Sourced by the scripts of the Kotlin package, in the root of the clone, after scripts/environment.sh.
KOTLIN_DEBUG=$CARILLON_CACHE/clients/kotlin-debug
ROBOLECTRIC=$CARILLON_CACHE/clients/robolectric
# These programs run for seconds, so the JVM's optimizing compiler costs more than it saves.
JVM_OPTIONS=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC --enable-native-access=ALL-UNNAMED)

# run_maven DIRECTORY ARGUMENT...: runs Maven with its output in this directory.
run_maven() {
    MAVEN_OPTS="${JVM_OPTIONS[*]} -Xms1g -Djansi.noreset=true ${MAVEN_OPTS:-}" \
        mvn --batch-mode --quiet --file clients/kotlin/pom.xml -Dcarillon.out="$1" "${@:2}"
}

# exec_runner JVM-OPTION...: replaces the shell by the conformance runner of `build.sh --debug`.
exec_runner() {
    # With the path of the library, JNA does not extract a copy, which a killed runner would leave behind.
    exec java "${JVM_OPTIONS[@]}" -XX:-UsePerfData -Xlog:disable -Xlog:all=error:stderr "$@" \
        -Djna.library.path="$(echo "$KOTLIN_DEBUG"/native/*)" \
        -cp "$KOTLIN_DEBUG/runner.jar:$(<"$KOTLIN_DEBUG/classpath")" dev.carillon.conformance.RunnerKt
}
