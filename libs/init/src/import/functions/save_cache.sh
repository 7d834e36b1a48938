# save_cache KEY PATH...: saves files for later runs. A failure does not fail the task.
# It replaces the files of keys that differ only after their last #.
save_cache() (
  group=/cache/files/$(echo "${1%#*}" | md5sum | cut -c 1-32)
  file=$group-$(echo "$1" | md5sum | cut -c 1-32).tar
  shift
  for path; do shift; [ ! -e "$path" ] || set -- "$@" "$(realpath "$path")"; done
  mkdir -p /cache/files && new=$(mktemp "$file.XXXXXX") || exit 0
  tar -cf "$new" "$@" 2>/dev/null && chmod a+r "$new" && rm -f "$group"-*.tar && mv "$new" "$file" || rm -f "$new"
)
