# shellcheck shell=sh
# receive_files KEY JOB...: unpacks the files of the first job that has passed on this key. Fails if there is none.
receive_files() (
  name=$(echo "$1" | md5sum | cut -c 1-32).tar
  shift
  for job; do
    for file in "${_jobs:?}/$job".*/"$name"; do [ ! -f "$file" ] || { tar -xof "$file" -C /; exit; }; done
  done
  exit 1
)
