# A static executable on an empty image. The targets are `server` (the default) and `router`.
# docs/operate/containers.md says how to run them.
ARG BUILD_IMAGE=rust:1-slim-bookworm

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
# Empty, or `rocksdb`.
ARG FEATURES=
# Luau, which runs Redis scripts, is written in C++. Only RocksDB needs libclang.
RUN if ! dpkg --status g++ ${FEATURES:+libclang-dev} >/dev/null 2>&1; then \
      apt-get update && apt-get install --yes --no-install-recommends g++ ${FEATURES:+libclang-dev}; \
    fi
# Any value leaves out profile-guided optimization, which takes more than half of the build's time.
ARG NO_PROFILE=
RUN [ -n "$NO_PROFILE" ] || rustup component add llvm-tools
COPY . .
ARG RINGFORT_REVISION=unknown
RUN cargo xtask dist --features "$FEATURES" ${NO_PROFILE:+--no-profile} \
 && sh deploy/image/assemble.sh target/dist/ringfort /image \
 && rm -r target

# `cargo xtask release` uses the stages from here on, with a stage `build` of its own.
FROM scratch AS base
ARG RINGFORT_REVISION=unknown
LABEL org.opencontainers.image.title="Ringfort" \
      org.opencontainers.image.description="Distributed key-value store" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.revision="${RINGFORT_REVISION}"
COPY --from=build /image/ /
# Any other user works, too: /data is writable for all until a node has its files there.
USER 10001:10001
ENV RINGFORT_CONTAINER=1
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["/ringfort", "health", "--local"]

FROM base AS router
EXPOSE 7500
ENTRYPOINT ["/ringfort-router"]

FROM base AS server
ENV RINGFORT_NODE__DATA_DIR=/data
# A restore keeps a copy of its backup in TMPDIR, and the rest of the file system may be read-only.
ENV TMPDIR=/data
VOLUME /data
EXPOSE 7400 7401 7500
ENTRYPOINT ["/ringfort"]
CMD ["server"]
