# The image of the operator. Build it in the root of the repository:
#   docker build --file operator/Dockerfile --tag REGISTRY/carillon-operator:0.4.0 .
# Without Docker, from existing binaries: scripts/release/build-image.sh operator.
FROM rust:1.95-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1 AS build
RUN apt-get update \
 && apt-get install --yes --no-install-recommends clang libclang-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/target \
    CARGO_TARGET_DIR=/target scripts/build/release.sh \
 && install -D --target-directory /root-of-image/usr/local/bin /target/release/carillon-operator

# Has glibc and CA certificates, but no shell.
FROM gcr.io/distroless/cc-debian12:nonroot@sha256:9dac0a79194e45a7da0158a9c6da57b217585af0786db3845d1f0ec1a0dd182f
LABEL org.opencontainers.image.title="carillon-operator" \
      org.opencontainers.image.description="The Kubernetes operator of Carillon chat clusters" \
      org.opencontainers.image.version="0.4.0" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /root-of-image/ /
USER 65532:65532
# Port for health checks and metrics. The root file system may be read-only.
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/carillon-operator"]
