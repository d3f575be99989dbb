# The images `balsa` and `balsa-client`, built from source or with an existing binary.
#
#   docker build -f docker/Dockerfile --target server -t balsa:0.7.0 .
#   docker build -f docker/Dockerfile --target client -t balsa-client:0.7.0 .
#
# The context of the targets server-from-binary and client-from-binary is a directory with `balsa`,
# its tools, `check-then-stay`, directories `modules` and `doc`, and an empty `data`;
# docker/build.sh --binary creates it. These stages come first, because the classic builder runs all
# stages before the target, and pulls their images.

# The client's base: any image with /bin/sh and sleep, and for compose.yaml cp and mv.
ARG BASE=docker.io/library/alpine:3.22
# Any Debian with rustup, a C compiler, make and Python. This is the oldest Rust for Cargo.toml.
ARG RUST=docker.io/library/rust:1.95-bookworm

# --- With an existing binary ----------------------------------------------------------------------

FROM scratch AS server-base
ARG VERSION=0.7.0
ARG REVISION=unknown
LABEL org.opencontainers.image.title="balsa" \
      org.opencontainers.image.description="Replicated gRPC service with logic in WebAssembly" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
ENV PATH=/usr/local/bin
# For the node, and for commands in its container, which find its socket in this file.
ENV BALSA_CONFIG=/etc/balsa/balsa.toml
# A number, because Kubernetes' runAsNonRoot cannot check names.
USER 65532:65532
EXPOSE 6000 6001 6080
HEALTHCHECK --interval=3s --timeout=10s --retries=2 --start-period=60s \
    CMD ["/usr/local/bin/balsa", "health"]
ENTRYPOINT ["/usr/local/bin/balsa"]
CMD ["serve"]

FROM server-base AS server-from-binary
# A new volume gets the owner of the directory where it is mounted.
COPY --chown=65532:65532 data/ /var/lib/balsa/
COPY balsa /usr/local/bin/balsa
COPY modules/ /usr/local/share/balsa/modules/
COPY doc/ /usr/local/share/doc/balsa/

FROM ${BASE} AS client-base
ARG VERSION=0.7.0
ARG REVISION=unknown
LABEL org.opencontainers.image.title="balsa-client" \
      org.opencontainers.image.description="Checks a Balsa cluster, and has its command line" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
USER 65532:65532
# The only writable directory if the root file system is read-only.
WORKDIR /tmp
HEALTHCHECK --interval=3s --timeout=10s --retries=5 --start-period=300s \
    CMD ["test", "-e", "/tmp/checked"]
CMD ["/usr/local/bin/check-then-stay"]

FROM client-base AS client-from-binary
# For the volumes of the service `certs` in compose.yaml.
COPY --chown=65532:65532 data/ /var/lib/balsa/
COPY --chown=65532:65532 data/ /etc/balsa-tls/
COPY balsa* check-then-stay /usr/local/bin/
COPY modules/ /usr/local/share/balsa/modules/
COPY doc/ /usr/local/share/doc/balsa/

# --- From source ----------------------------------------------------------------------------------

FROM ${RUST} AS build
WORKDIR /balsa
COPY . .
# For `balsa --version`: the context has no repository.
ARG BALSA_COMMIT=
# The cache mounts keep downloads and compiled crates for later builds, of all checkouts. Cargo
# compares modification times: `touch` makes these sources newer than any compiled crate.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/balsa/target,sharing=locked \
    find . -path ./target -prune -o -type f -exec touch {} + \
    && make release LOCKED=--locked PGO= \
    && built="target/$(uname -m)-unknown-linux-gnu/release" \
    && install -D "$built/balsa" /image/balsa \
    && install -D "$built/balsa-etcd-import" /image/balsa-etcd-import \
    && install -d /image/modules \
    && cp "$built"/*.wasm /image/modules/ \
    && install -D -m 644 -t /image/doc LICENSE "$built/NOTICES" "$built/balsa.cdx.json" \
    && install -d /image/data

FROM server-base AS server
COPY --from=build --chown=65532:65532 /image/data/ /var/lib/balsa/
COPY --from=build /image/balsa /usr/local/bin/balsa
COPY --from=build /image/modules/ /usr/local/share/balsa/modules/
COPY --from=build /image/doc/ /usr/local/share/doc/balsa/

FROM client-base AS client
COPY --from=build --chown=65532:65532 /image/data/ /var/lib/balsa/
COPY --from=build --chown=65532:65532 /image/data/ /etc/balsa-tls/
COPY --from=build /image/balsa /image/balsa-etcd-import /usr/local/bin/
COPY --from=build /image/modules/ /usr/local/share/balsa/modules/
COPY --from=build /image/doc/ /usr/local/share/doc/balsa/
COPY docker/check-then-stay /usr/local/bin/check-then-stay
