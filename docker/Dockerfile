# The images, built from source. From the root of the repository:
#
#     docker build -f docker/Dockerfile -t metlog:0.2.0 --build-arg METLOG_COMMIT="$(git log -1 --format='%H %cs')" .
FROM docker.io/library/rust:1.100-bookworm AS source
ENV CARGO_TARGET_DIR=/build CARGO_BUILD_BUILD_DIR=/build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    mkdir /data && python3 docker/notices.py > LICENSE-THIRD-PARTY

# Each binary has its own stage, so that an image compiles only what it contains.
FROM source AS build-server
ARG FEATURES=kafka-tls
# For `metlog --version`: the build does not see .git.
ARG METLOG_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/build \
    cargo build --release --locked --package metlog-cli --features "$FEATURES" \
    && docker/image/rootfs.sh /rootfs /build/release/metlog

FROM source AS build-agent
ARG METLOG_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/build \
    cargo build --profile agent --locked --package metlog-agent \
    && docker/image/rootfs.sh /rootfs /build/agent/metlog-agent

# What all images share.
FROM scratch AS base
LABEL org.opencontainers.image.title="metlog" org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY --from=source --chown=65532:65532 /data /var/lib/metlog
USER 65532:65532
WORKDIR /var/lib/metlog
# Defaults for the keys that a mounted configuration file leaves out.
ENV METLOG_DATA=/var/lib/metlog METLOG_BIND=0.0.0.0 METLOG_LISTENER_NAME=metlog METLOG_UNIX_MODE=0666
VOLUME /var/lib/metlog
EXPOSE 5580 5565/udp 8125/udp 4317 4318 6831/udp 6832/udp 14250 14268 9411 5778

# The image of `--target server`, which has only metlog.
FROM base AS server
COPY --from=build-server /rootfs /
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/metlog", "health"]
ENTRYPOINT ["/usr/bin/metlog"]
CMD ["up", "--config", "/etc/metlog/metlog.toml"]

# The image of `--target agent`, which has only metlog-agent.
FROM base AS agent
COPY --from=build-agent /rootfs /
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/metlog-agent", "health"]
ENTRYPOINT ["/usr/bin/metlog-agent"]
CMD ["--config", "/etc/metlog/metlog.toml"]

# The default image has both binaries.
FROM server
COPY --from=build-agent /rootfs /
