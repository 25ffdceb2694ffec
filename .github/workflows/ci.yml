# Runs .ci/run and .ci/run simulations for each change.
# NOT TESTED on GitHub. docs/internals/releasing.md lists what was tested.
name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    name: ${{ matrix.suite || 'ci' }}
    strategy:
      fail-fast: false
      matrix:
        suite: ["", simulations]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # No test may be skipped, so the job needs Debian's browsers, and root for namespaces and loop devices.
    container:
      image: rust:1.100-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
      options: --privileged --init
      # The test bed's containerd cannot put an overlay file system on the container's own.
      volumes: [/cache]
    env:
      CARILLON_CACHE: /cache
      CARILLON_ADVISORIES: required
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - run: .ci/run ${{ matrix.suite }}
