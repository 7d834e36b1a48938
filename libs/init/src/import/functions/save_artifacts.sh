# shellcheck shell=sh
# save_artifacts PATTERN...: passes the matching files on to later jobs.
save_artifacts() (
  list=$(mktemp)
  find_artifact_files gitlab "$@" > "$list"
  mkdir "${_own:?}/files"
  # shellcheck disable=SC2016
  [ ! -s "$list" ] || tr '\n' '\0' < "$list" | xargs -0 sh -c 'cp -RP --parents "$@" "$0"' "$_own/files"
)
