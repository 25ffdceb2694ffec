# The tools of `make run`, for the dev container and for compose.yaml.
FROM rust:1.95-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
RUN apt-get update \
 && apt-get install --yes --no-install-recommends libclang-dev python3-venv unzip \
 && rm -rf /var/lib/apt/lists/* \
 && git config --system safe.directory '*'
# One volume at /cache keeps the downloads, the build output and the demo's messages.
ENV CARILLON_CACHE=/cache/build CARGO_HOME=/cache/cargo XDG_DATA_HOME=/cache/data
