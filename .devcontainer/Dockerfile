# The tools of `make run`, for the dev container and for compose.yaml.
FROM rust:1.100-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
RUN apt-get update \
 && apt-get install --yes --no-install-recommends libclang-dev unzip \
 && rm -rf /var/lib/apt/lists/* \
 && git config --system safe.directory '*'
# One volume at /cache keeps the downloads, the build output and the demo's messages.
ENV CARILLON_CACHE=/cache/build CARGO_HOME=/cache/cargo XDG_DATA_HOME=/cache/data
