# shellcheck shell=sh
# read_output JOB NAME: prints an output of an earlier job.
read_output() (
  last=/dev/null
  for file in "${_jobs:?}/$1".*/"output-$2"; do [ ! -s "$file" ] || last=$file; done
  cat "$last"
)
