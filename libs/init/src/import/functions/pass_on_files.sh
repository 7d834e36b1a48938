# shellcheck shell=sh
# pass_on_files KEY PATH...: stores files for later jobs. A failure does not fail the task.
pass_on_files() (
  file=${_own:?}/$(echo "$1" | md5sum | cut -c 1-32).tar
  shift
  for path; do
    shift
    case $path in /*) ;; *) path=$(realpath "$(dirname "$path")" 2>/dev/null)/${path##*/} || continue ;; esac
    if [ -d "$path" ]; then set -- "$@" "$path/."; elif [ -e "$path" ]; then set -- "$@" "$path"; fi
  done
  tar -cf "$file" "$@" 2>/dev/null || rm -f "$file"
)
