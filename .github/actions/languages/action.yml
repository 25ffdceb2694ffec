name: languages
description: Installs Python, Go, Java, Maven and Node.js in the versions that the project needs.
runs:
  using: composite
  steps:
    # The builds of actions/setup-python need a newer glibc than the jobs' container has.
    - uses: astral-sh/setup-uv@v7
      with:
        enable-cache: false
    - shell: bash
      run: |
        uv python install
        dirname "$(uv python find)" >>"$GITHUB_PATH"
    - uses: actions/setup-go@v5
      with:
        go-version-file: clients/backend/go/go.mod
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - shell: bash
      env:
        VERSION: 3.10.3
      run: |
        curl --fail --silent --show-error \
            "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$VERSION/apache-maven-$VERSION-bin.tar.gz" |
            tar -xz -C "$RUNNER_TEMP"
        echo "$RUNNER_TEMP/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
    - uses: actions/setup-node@v6
      with:
        node-version: 26
