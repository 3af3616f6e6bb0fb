# A static executable on an empty image. The targets are `server` (the default) and `router`.
# docs/operate/containers.md says how to run them.
ARG BUILD_IMAGE=rust:1-slim-bookworm

FROM ${BUILD_IMAGE} AS source
WORKDIR /src
COPY . .
# Keeps what the dependencies are determined by: the manifests, and an empty program for each target that cargo may look for.
# They stay cached while Ringfort's own files are changed, added and removed.
RUN find . -regextype posix-extended -type f \
      ! -name Cargo.toml ! -name Cargo.lock ! -path './.cargo/*' \
      ! -regex '\./((crates|testing)/[^/]+|xtask)/(build|src/(lib|main|bin/[^/]+(/main)?)|tests/(main/)?main|(benches|examples)/[^/]+(/main)?)\.rs' \
      -delete \
 && find . -type d -empty -delete \
 && find . -name '*.rs' -exec sh -c 'for file; do echo "fn main() { }" > "$file"; done' sh {} +

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
# With a target of its own, the flags do not reach programs that run during the build.
ENV CARGO_BUILD_RUSTFLAGS="-C target-feature=+crt-static" CARGO_PROFILE_DIST_STRIP=true
# These flags replace the ones above on arm64. testing/lab/src/dist.rs explains the relocation model.
ENV CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS="-C target-feature=+crt-static -C relocation-model=static"
# Empty, or `rocksdb`.
ARG FEATURES=
# Luau, which runs Redis scripts, is written in C++. Only RocksDB needs libclang.
RUN if ! dpkg --status g++ ${FEATURES:+libclang-dev} >/dev/null 2>&1; then \
      apt-get update && apt-get install --yes --no-install-recommends g++ ${FEATURES:+libclang-dev}; \
    fi
COPY --from=source /src .
RUN cargo build --profile dist --locked --target "$(rustc --print host-tuple)" --package ringfort --bin ringfort --features "$FEATURES"
COPY . .
ARG RINGFORT_REVISION=unknown
RUN find . -name '*.rs' -exec touch {} + \
 && target="$(rustc --print host-tuple)" \
 && cargo build --profile dist --locked --target "$target" --package ringfort --bin ringfort --features "$FEATURES" \
 && sh deploy/image/assemble.sh "target/$target/dist/ringfort" /image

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
