#!/bin/sh
# Copies the files of Tenon's container image to a directory: deploy/image-root.sh BINARY DIRECTORY
# The image contains the program, its shared libraries and the CA certificates of this machine.
set -eu
binary=$1 root=$2
umask 022
mkdir -p "$root/etc/ssl/certs" "$root/data" "$root/tmp"
chmod 1777 "$root/tmp"
install -m 755 "$binary" "$root/tenon"
# ldd lists no paths for a static program.
ldd "$root/tenon" 2>/dev/null | grep -o '/[^ ]*' | while read -r library; do
    install -D -m 755 "$library" "$root$library"
done
for certificates in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt; do
    if [ -f "$certificates" ]; then
        cp "$certificates" "$root/etc/ssl/certs/ca-certificates.crt"
        break
    fi
done
