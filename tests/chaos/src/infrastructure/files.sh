#!/bin/sh
# The functions with which the steps of the chaos test write and verify their files.
# shellcheck disable=SC3040 # The shell of BusyBox has pipefail.
set -eu -o pipefail

# Prints one checksum for the names, types, modes and contents of all files in a directory. It
# writes nothing, so that it also works on a full disk.
checksum() (
  cd "$1"
  {
    find . -mindepth 1 -exec stat -c '%A %n' {} + | sort
    find . -type f -exec sha256sum {} + | sort
  } | sha256sum | cut -c 1-64
)

# Fills a directory with random files, and saves its checksum in a file. Replaces earlier files.
generate() {
  rm -rf "$1"
  mkdir -p "$1/nested"
  head -c 300000 /dev/urandom >"$1/large"
  head -c 3000 /dev/urandom >"$1/nested/private"
  chmod 600 "$1/nested/private"
  checksum "$1" >"$2"
  truncate -s 64 "$2"
}

report_wrong_files() {
  echo "WRONG FILES: $1"
  ls -lAR .
  exit 1
}

# Creates a directory in a workspace. Fails if an interrupted attempt has left it there.
begin_writing() {
  [ ! -e "$1" ] || report_wrong_files "$1 is left from an interrupted attempt"
  mkdir "$1"
}

# Fails unless a directory has this checksum.
verify() {
  [ -d "$1" ] || report_wrong_files "$1 is missing"
  actual=$(checksum "$1")
  [ "$actual" = "$2" ] || report_wrong_files "$1 has the checksum $actual instead of $2"
}

# Verifies the entries of a cached directory, whose names are their checksums, and adds one.
use_cache() {
  for entry in "$1"/entries/*; do
    [ ! -e "$entry" ] || verify "$entry" "${entry##*/}"
  done
  mkdir -p "$1/entries"
  find "$1/entries" -mindepth 1 -maxdepth 1 | tail -n +3 | while read -r entry; do
    rm -rf "$1/old"
    mv "$entry" "$1/old"
  done
  generate "$1/new" "$1/checksum"
  mv "$1/new" "$1/entries/$(cat "$1/checksum")"
}
