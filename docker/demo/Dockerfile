# The demo's Rust service, which is the client's example metlog/examples/axum.rs.
FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package metlog --features tower --example axum

FROM docker.io/library/debian:bookworm-slim
COPY --from=build /src/target/release/examples/axum /app/users
USER 65534:65534
CMD ["/app/users", "0.0.0.0:8080"]
