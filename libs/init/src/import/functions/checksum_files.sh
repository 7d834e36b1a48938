# shellcheck shell=sh
# checksum_files PATTERN...: prints a checksum of the matching files, as they were at the first call.
checksum_files() (
  known=/tmp/checksum-$(echo "$*" | md5sum | cut -c 1-32)
  [ -s "$known" ] || for pattern; do
    find . -name .git -prune -o -type f \( -path "./$pattern" -o -path "./$pattern/*" \) -exec md5sum {} +
  done | sort | md5sum | cut -c 1-32 > "$known"
  cat "$known"
)
