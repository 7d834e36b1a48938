# restore_cache KEY: unpacks the files that an earlier run has saved with this key.
restore_cache() (
  file=/cache/files/$(echo "${1%#*}" | md5sum | cut -c 1-32)-$(echo "$1" | md5sum | cut -c 1-32).tar
  [ ! -f "$file" ] || tar -xof "$file" -C / || true
)
