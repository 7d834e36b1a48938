# Builds an image that only contains a static tenon, the public CA certificates, and /tmp:
#   docker build -f deploy/Dockerfile -t tenon .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# With an explicit target, the flags only apply to tenon, and not to build scripts.
RUN target=$(rustc -vV | sed -n 's/^host: //p') \
    && RUSTFLAGS="-C target-feature=+crt-static" \
       cargo build --release --locked --package tenon --target "$target" \
    && mkdir -p /image/etc/ssl/certs /image/data \
    && mkdir -m 1777 /image/tmp \
    && cp "target/$target/release/tenon" /image/tenon \
    && cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/

FROM scratch
COPY --from=build /image/ /
ENV PATH=/ HOME=/data TENON_STATE_DIR=/data
VOLUME /data
ENTRYPOINT ["/tenon"]
CMD ["--help"]
