# shellcheck shell=sh
# load_dotenv JOB: exports the variables that an earlier job has passed on.
load_dotenv() {
  for _file in "${_jobs:?}/$1".*/dotenv; do
    [ -f "$_file" ] || continue
    while read -r _line; do
      case $_line in '' | '#'*) ;; *=*) export "${_line?}" ;; *) echo "invalid dotenv report of $1" >&2; return 1 ;; esac
    done < "$_file"
  done
}
