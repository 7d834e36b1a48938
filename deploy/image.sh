#!/bin/sh
# Creates a Docker image from an existing tenon program: deploy/image.sh BINARY NAME
set -eu
if [ $# -ne 2 ]; then
    echo "usage: deploy/image.sh BINARY NAME" >&2
    exit 2
fi
deploy=$(dirname "$0")
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
"$deploy/image-root.sh" "$1" "$root"
docker build -q -f "$deploy/Dockerfile.binary" -t "$2" "$root"
