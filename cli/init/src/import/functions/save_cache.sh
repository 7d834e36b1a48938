# save_cache KEY PATH...: saves files for later runs. A failure does not fail the task.
save_cache() (
  file=/cache/files/$(echo "$1" | md5sum | cut -c 1-32).tar
  shift
  mkdir -p /cache/files && new=$(mktemp "$file.XXXXXX") || exit 0
  for path; do [ ! -e "$path" ] || realpath "$path"; done |
    tar -cf "$new" -T - 2>/dev/null && chmod a+r "$new" && mv "$new" "$file" || rm -f "$new"
)
