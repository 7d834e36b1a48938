# shellcheck shell=sh
# receive_artifacts JOB: copies the files that an earlier job has passed on.
receive_artifacts() (
  for files in "${_jobs:?}/$1".*/files; do [ ! -d "$files" ] || cp -RP "$files/." . || exit; done
)
