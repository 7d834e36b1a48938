#!/bin/sh
# Installs Debian packages in an image, and removes the downloaded files from the layer.
set -eu
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq -o Acquire::Languages=none
apt-get install -qq -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
    -o 'Dpkg::Options::=--path-exclude=/usr/share/doc/*' "$@"
apt-get clean
rm -rf /var/lib/apt/lists/*
