# shellcheck shell=sh
# Functions of the job shell that pass files and values on to later jobs.

# use_artifacts FILE [JOB.INSTANCE RUN]: selects the jobs of a CI file, and empties the directory of this job.
use_artifacts() {
  _jobs=/workspace/artifacts/$1
  [ $# != 1 ] || return 0
  _own=$_jobs/$2
  rm -rf "$_own"
  mkdir -p "$_own"
  # Git and backup programs skip directories with these files.
  [ -s "$_jobs/../.gitignore" ] || echo '*' > "$_jobs/../.gitignore"
  [ -s "$_jobs/../CACHEDIR.TAG" ] || echo 'Signature: 8a477f597d28d172789f06886806bc55' > "$_jobs/../CACHEDIR.TAG"
  echo "$3" > "$_own/run"
}

# forget_job JOB: deletes what a job has passed on in an earlier run, because it may be skipped now.
forget_job() { rm -rf "${_jobs:?}/$1".*; }

# find_artifact_files SYSTEM PATTERN...: lists the matching files. A pattern with ! excludes files.
find_artifact_files() (
  system=$1 included='^$' excluded='^$'
  shift
  # GitHub follows links, and excludes the content of an excluded directory. GitLab does neither.
  if [ "$system" = github ]; then end='(/|$)'; else end='$'; fi
  for pattern; do
    regex=$(printf '%s\n' "${pattern#!}" | sed -e 's|^\(\./\)*||; s|/*$||; s|^\.\{0,1\}$|**|' \
      -e 's/[.+^(){}$|]/\\&/g; s/\[!/[^/g; s|?|[^/]|g; s|\*|[^/]*|g' \
      -e 's|\(\[^/]\*\)\{2\}/|(.*/)?|g; s|\(\[^/]\*\)\{2\}$|.*|')
    case $pattern in
      '!'*) excluded="$excluded|^\./$regex$end" ;;
      *) included="$included|^\./$regex(/|\$)" ;;
    esac
  done
  for pattern; do
    case $pattern in
      '!'*) continue ;;
      *[*?[]*) root=./${pattern%%[*?[]*}; root=${root%/*} ;;
      *) root=./${pattern%/} ;;
    esac
    if [ "$system" = github ]; then find -L "$root" -type f; else find "$root" ! -type d -o -empty; fi || true
  done 2>/dev/null | sed 's|^\(\./\)*|./|' | sort -u | grep -aE "$included" | grep -aEv "$excluded" || true
)

# upload_artifact NAME OPTIONS DIRECTORY PATTERN...: passes the matching files on to later jobs.
upload_artifact() (
  name=$1 options=$2 directory=$3 list=$(mktemp)
  shift 3
  case $name in '' | *[\"\<\>:\|*?/\\]*) echo "invalid artifact name: $name" >&2; exit 1 ;; esac
  if cd "$directory" 2>/dev/null; then find_artifact_files github "$@" > "$list"; fi
  if [ ! -s "$list" ]; then
    echo "no files were found for the artifact $name" >&2
    case $options in *required*) exit 1 ;; *) exit 0 ;; esac
  fi
  target=$_own/artifact-$name
  case $options in *overwrite*) rm -rf "$_jobs"/*/"artifact-$name" ;; esac
  duplicate=
  mkdir "$target" 2>/dev/null || duplicate=1
  for other in "$_jobs"/*/"artifact-$name"; do
    [ "$other" = "$target" ] || [ "$(cat "$other/../run" 2>/dev/null)" != "$(cat "$_own/run")" ] || duplicate=1
  done
  case $duplicate$options in *merge*) ;; 1*) echo "the artifact $name already exists" >&2; exit 1 ;; esac
  # shellcheck disable=SC2016
  tr '\n' '\0' < "$list" | xargs -0 sh -c 'cp -L --parents "$@" "$0"' "$target" || exit
  find "$target" -type f -exec chmod 644 {} +
)

# download_artifact MODE PATTERN DIRECTORY JOB...: copies the matching artifacts of these jobs.
download_artifact() (
  mode=$1 pattern=$2 directory=$3 IFS=
  shift 3
  for job; do
    shift
    # shellcheck disable=SC2231
    for artifact in "$_jobs/$job".*/artifact-$pattern; do [ ! -d "$artifact" ] || set -- "$@" "$artifact"; done
  done
  [ $# != 0 ] || { echo "no artifact matches $pattern" >&2; [ "$mode" != named ]; exit; }
  for artifact; do
    case $mode:$# in
      named:* | merged:* | separate-if-several:1) target=$directory ;;
      *) target=$directory/${artifact##*/artifact-} ;;
    esac
    mkdir -p "$target" && cp -R "$artifact/." "$target" || exit
  done
)

# save_output NAME VALUE: passes an output of this job on to later jobs.
save_output() { printf %s "$2" > "${_own:?}/output-$1"; }

# read_output JOB NAME: prints an output of an earlier job.
read_output() (
  last=/dev/null
  for file in "${_jobs:?}/$1".*/"output-$2"; do [ ! -s "$file" ] || last=$file; done
  cat "$last"
)

# save_artifacts PATTERN...: passes the matching files on to later jobs.
save_artifacts() (
  list=$(mktemp)
  find_artifact_files gitlab "$@" > "$list"
  mkdir "${_own:?}/files"
  # shellcheck disable=SC2016
  [ ! -s "$list" ] || tr '\n' '\0' < "$list" | xargs -0 sh -c 'cp -RP --parents "$@" "$0"' "$_own/files"
)

# receive_artifacts JOB: copies the files that an earlier job has passed on.
receive_artifacts() (
  for files in "${_jobs:?}/$1".*/files; do [ ! -d "$files" ] || cp -RP "$files/." . || exit; done
)

# save_dotenv PATTERN...: passes the variables in the matching files on to later jobs.
save_dotenv() {
  find_artifact_files gitlab "$@" | while IFS= read -r _file; do cat "$_file"; echo; done > "${_own:?}/dotenv"
}

# load_dotenv JOB: exports the variables that an earlier job has passed on.
load_dotenv() {
  for _file in "${_jobs:?}/$1".*/dotenv; do
    [ -f "$_file" ] || continue
    while read -r _line; do
      case $_line in '' | '#'*) ;; *=*) export "${_line?}" ;; *) echo "invalid dotenv report of $1" >&2; return 1 ;; esac
    done < "$_file"
  done
}

# checksum_files PATTERN...: prints a checksum of the matching files, as they were at the first call.
checksum_files() (
  known=/tmp/checksum-$(echo "$*" | md5sum | cut -c 1-32)
  [ -s "$known" ] || for pattern; do
    find . -name .git -prune -o -type f \( -path "./$pattern" -o -path "./$pattern/*" \) -exec md5sum {} +
  done | sort | md5sum | cut -c 1-32 > "$known"
  cat "$known"
)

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

# receive_files KEY JOB...: unpacks the files of the first job that has passed on this key. Fails if there is none.
receive_files() (
  name=$(echo "$1" | md5sum | cut -c 1-32).tar
  shift
  for job; do
    for file in "${_jobs:?}/$job".*/"$name"; do [ ! -f "$file" ] || { tar -xof "$file" -C /; exit; }; done
  done
  exit 1
)
