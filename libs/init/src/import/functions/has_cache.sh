# shellcheck shell=sh
# has_cache KEY: succeeds if an earlier run has saved files with this key.
has_cache() {
  [ -f "/cache/files/$(echo "${1%#*}" | md5sum | cut -c 1-32)-$(echo "$1" | md5sum | cut -c 1-32).tar" ]
}
