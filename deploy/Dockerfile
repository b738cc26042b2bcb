# Builds the image from the sources:
#   docker build -t codeq:latest -f deploy/Dockerfile .
FROM rust:1.100-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev ca-certificates && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# Shown by the metric codeq_build_info: --build-arg CODEQ_COMMIT=$(git rev-parse --short=12 HEAD)
ARG CODEQ_COMMIT=
ENV CARGO_PROFILE_RELEASE_OPT_LEVEL=3
RUN cargo build --release --locked -p codeq && mkdir -p /home-of-codeq/pebble /home-of-codeq/artifacts

FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /src/target/release/codeq /usr/local/bin/codeq
COPY deploy/image/codeq.toml /etc/codeq/codeq.toml
COPY --from=build --chown=65532:65532 /home-of-codeq/ /var/lib/codeq/
ENV PATH=/usr/local/bin CODEQ_CONFIG=/etc/codeq/codeq.toml
USER 65532:65532
WORKDIR /var/lib/codeq
EXPOSE 8080 7000
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=2s --start-period=30s --retries=3 CMD ["codeq", "health", "--ready"]
ENTRYPOINT ["codeq"]
CMD ["serve"]
