# Builds, signs and publishes a release when a tag v* is pushed. `make dist` builds the files, and
# scripts/release/publish.sh pushes and signs the images, their SBOMs, the chart and the OLM bundle.
# NOT TESTED on GitHub. docs/internals/releasing.md lists what was tested.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REGISTRY: ghcr.io

jobs:
  build:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: x86_64 }
          - { runner: ubuntu-24.04-arm, architecture: aarch64 }
    runs-on: ${{ matrix.runner }}
    # The programs need the glibc version of this image, or a newer one.
    container: rust:1.100-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
    timeout-minutes: 120
    env:
      CARGO_TARGET_DIR: /tmp/target
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - name: Check that the tag matches the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Check that the promised contract has all calls of this release
        run: scripts/check/contract.sh --complete
      - run: scripts/build/install-tools.sh dist && scripts/check/advisories.sh
      - run: make dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.architecture }}
          path: /tmp/target/dist
          if-no-files-found: error

  # Nothing is signed unless each image starts, and the node's image runs the demo.
  start:
    needs: build
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: x86_64 }
          - { runner: ubuntu-24.04-arm, architecture: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist-${{ matrix.architecture }}
          path: dist
      - run: DIST=dist ENGINE=docker tests/release/test_install.py Images

  # Only this job tests the allocator, the RocksDB and the optimization of a release.
  test:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # ci.yml explains these settings.
    container:
      image: rust:1.100-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
      options: --privileged --init
      volumes: [/cache]
    env:
      CARILLON_CACHE: /cache
      CI: "true"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - uses: actions/download-artifact@v4
        with:
          name: dist-x86_64
          path: /cache/dist
      - run: make test-dist DIST=/cache/dist

  publish:
    needs: [start, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
      id-token: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/languages
      - name: Test the publishing with a local registry
        run: make test-release VALIDATE_OLM=1
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      - name: Publish and sign the images, the SBOMs, the chart and the OLM bundle
        run: scripts/release/publish.sh dist "$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}"
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes dist/*
