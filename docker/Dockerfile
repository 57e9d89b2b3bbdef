# The images, built from source. From the root of the repository:
#
#     docker build -f docker/Dockerfile -t metlog:0.1.0 --build-arg METLOG_COMMIT="$(git log -1 --format='%H %cs')" .
FROM docker.io/library/rust:1.95-bookworm AS build
ARG FEATURES=kafka-tls
# For `metlog --version`: the build does not see .git.
ARG METLOG_COMMIT
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/build \
    cargo build --release --locked --package metlog-cli --features "$FEATURES" --target-dir /build \
    && cargo build --profile agent --locked --package metlog-agent --target-dir /build \
    && python3 docker/notices.py > LICENSE-THIRD-PARTY \
    && docker/image/rootfs.sh /rootfs /build/release/metlog \
    && docker/image/rootfs.sh /rootfs-agent /build/agent/metlog-agent

# The image of `--target agent`.
FROM scratch AS agent
LABEL org.opencontainers.image.title="metlog" org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY --from=build /rootfs-agent /
COPY --from=build --chown=65532:65532 /data /var/lib/metlog
USER 65532:65532
WORKDIR /var/lib/metlog
VOLUME /var/lib/metlog
EXPOSE 5580 5565/udp 8125/udp 4317 4318 6831/udp 6832/udp 14250 14268 9411 5778
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/metlog-agent", "health"]
ENTRYPOINT ["/usr/bin/metlog-agent"]
CMD ["--config", "/etc/metlog/metlog.toml"]

# The default image has both binaries.
FROM agent
COPY --from=build /rootfs /
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/metlog", "health"]
ENTRYPOINT ["/usr/bin/metlog"]
CMD ["up", "--config", "/etc/metlog/metlog.toml"]
