# Builds, signs and publishes a release when a tag v* is pushed. `make dist` builds the files.
# NOT TESTED: this needs a repository on GitHub. docs/releasing.md lists what was tested.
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
    container: rust:1.95-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
    timeout-minutes: 120
    env:
      CARGO_TARGET_DIR: /tmp/target
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag matches the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: scripts/install-tools.sh lint && scripts/check-advisories.sh
      - run: make dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.architecture }}
          path: /tmp/target/dist
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: sigstore/cosign-installer@v3
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      - name: Publish and sign the images
        working-directory: dist
        run: |
          version=${GITHUB_REF_NAME#v}
          for image in node operator; do
            name=$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}/carillon-$image
            for architecture in x86_64 aarch64; do
              skopeo copy "oci-archive:carillon-$image-$version-$architecture.tar" \
                "docker://$name:$version-$architecture"
            done
            docker buildx imagetools create --tag "$name:$version" \
              "$name:$version-x86_64" "$name:$version-aarch64"
            digest=$(skopeo inspect --format '{{.Digest}}' "docker://$name:$version")
            cosign sign --yes "$name@$digest"
            for architecture in x86_64 aarch64; do
              cosign attest --yes --type cyclonedx \
                --predicate "carillon-$image-$version-$architecture.cdx.json" "$name@$digest"
            done
          done
      - name: Sign the checksums
        working-directory: dist
        run: |
          cat SHA256SUMS-* | sort -u >SHA256SUMS
          rm SHA256SUMS-*
          cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes dist/*
