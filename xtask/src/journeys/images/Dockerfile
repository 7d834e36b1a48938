# The toolchain images of the journeys. Each stage resembles an official image in its layers, users, entrypoint and
# volumes. All of them trust only the public certificate authorities that Debian ships.

FROM scratch AS debian
ADD debian.tar /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
COPY install-packages.sh /usr/local/sbin/install-packages
CMD ["bash"]

FROM debian AS busybox-files
RUN install-packages busybox-static \
 && mkdir -p /image/bin /image/etc /image/root && mkdir -m 1777 /image/tmp \
 && cp /etc/passwd /etc/group /image/etc && cp /bin/busybox /image/bin \
 && chroot /image /bin/busybox --install -s /bin

FROM scratch AS busybox
COPY --from=busybox-files /image /
CMD ["sh"]

FROM debian AS python-slim
RUN install-packages python3-venv
RUN python3 -m venv /usr/local
CMD ["python3"]

FROM debian AS buildah
RUN install-packages buildah crun netavark uidmap
ENV BUILDAH_ISOLATION=chroot
VOLUME /var/lib/containers

FROM debian AS postgres
RUN useradd --system --uid 999 --user-group --home-dir /var/lib/postgresql postgres \
 && install-packages postgresql-common \
 && sed -i 's/^#* *create_main_cluster.*/create_main_cluster = false/' /etc/postgresql-common/createcluster.conf \
 && install-packages postgresql-15
ENV LANG=C.UTF-8 PGDATA=/var/lib/postgresql/data PATH=$PATH:/usr/lib/postgresql/15/bin
COPY postgres-entrypoint.sh /usr/local/bin/docker-entrypoint.sh
VOLUME /var/lib/postgresql/data
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]

FROM debian AS buildpack-deps
RUN install-packages curl git netbase openssh-client procps unzip wget xz-utils
RUN install-packages g++ libssl-dev make patch pkg-config zlib1g-dev

FROM buildpack-deps AS python
RUN install-packages python3-dev python3-venv
RUN python3 -m venv /usr/local
CMD ["python3"]

FROM buildpack-deps AS node
RUN useradd --create-home --uid 1000 node
# The archive has no files unless the machine has a self-contained build of Node.js.
ADD node.tar /usr/local/
RUN command -v node || install-packages nodejs npm
COPY node-entrypoint.sh /usr/local/bin/docker-entrypoint.sh
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["node"]

FROM buildpack-deps AS rust
ADD rust.tar /usr/local/rust/
ENV CARGO_HOME=/usr/local/cargo PATH=/usr/local/cargo/bin:/usr/local/rust/bin:$PATH
RUN mkdir -m 777 /usr/local/cargo

FROM buildpack-deps AS golang
RUN install-packages golang-go

# The official image lacks CMake and Meson. They are included here, so that not every run installs them.
FROM buildpack-deps AS gcc
RUN install-packages autoconf automake cmake meson
