#!/bin/sh
# Sets up the mount and network namespaces of the system tests. See test_sandbox.rs.
set -eu
if [ "$(readlink /proc/self/ns/net)" = "$(readlink /proc/1/ns/net)" ]; then
  echo 'only cargo xtask test --system may run this script' >&2
  exit 1
fi
mount --make-rprivate /

# The new /run keeps the entries of other services, such as systemd.
run=$(mktemp -d)
mount -t tmpfs -o mode=755 run "$run"
for entry in /run/*; do
  name=${entry#/run/}
  case $name in
    docker* | containerd | podman | containers | libpod | netns | '*') continue ;;
  esac
  if [ -L "$entry" ]; then
    cp -P "$entry" "$run/$name"
  elif [ -d "$entry" ]; then
    mkdir "$run/$name"
    mount --rbind "$entry" "$run/$name"
  fi
done
mount --no-mtab --move "$run" /run
rmdir "$run"

# The user's settings could select another Docker daemon.
if [ -d "${HOME:-/root}/.docker" ]; then
  mount -t tmpfs docker "${HOME:-/root}/.docker"
fi

# Tasks need a machine with an address and a default route. This bridge has no uplink.
ip link set lo up
ip link add test0 type bridge
ip address add 198.51.100.2/24 dev test0
ip link set test0 up
ip route add default via 198.51.100.1

# Lookups of public names fail at once, because nothing listens at this address.
if [ -e /etc/resolv.conf ]; then
  echo 'nameserver 127.0.0.1' >/run/resolv.conf
  mount --bind /run/resolv.conf /etc/resolv.conf
fi
