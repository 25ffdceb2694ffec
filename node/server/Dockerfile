# The image of a node. Build it in the root of the repository:
#   docker build --file node/server/Dockerfile --tag REGISTRY/carillon-node:0.4.0 .
# Without Docker, from existing binaries: scripts/release/build-image.sh node.
FROM rust:1.95-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1 AS build
RUN apt-get update \
 && apt-get install --yes --no-install-recommends clang libclang-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/target \
    CARGO_TARGET_DIR=/target scripts/build/release.sh \
 && install -D --target-directory /root-of-image/usr/local/bin \
    /target/release/carillon-node /target/release/carillon \
 && install -d --owner 65532 --group 65532 --mode 0700 /root-of-image/var/lib/carillon

# Has glibc, libstdc++ and CA certificates, but no shell.
FROM gcr.io/distroless/cc-debian12:nonroot@sha256:9dac0a79194e45a7da0158a9c6da57b217585af0786db3845d1f0ec1a0dd182f
LABEL org.opencontainers.image.title="carillon-node" \
      org.opencontainers.image.description="A storage node and gateway of a Carillon chat cluster" \
      org.opencontainers.image.version="0.4.0" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /root-of-image/ /
USER 65532:65532
# Ports for clients, other nodes, metrics and probes, and operators. The root file system may be
# read-only: the node writes only to its volume.
EXPOSE 7400 7500 7600 7700
ENTRYPOINT ["/usr/local/bin/carillon-node"]
