# shellcheck shell=sh
# Functions of the job shell for jobs from GitHub Actions.

# start_github_job EVENT JOB WORKFLOW: sets GitHub's variables for an assumed event on the branch `local`.
start_github_job() {
  _start_job
  _set_defaults GITHUB_ACTIONS=true GITHUB_EVENT_NAME="$1" GITHUB_JOB="$2" GITHUB_WORKFLOW="$3" \
    GITHUB_SHA="$(_find_commit)" GITHUB_WORKSPACE=/workspace/project GITHUB_REF_TYPE=branch \
    GITHUB_RUN_ID=1 GITHUB_RUN_ATTEMPT=1 RUNNER_OS=Linux RUNNER_ARCH=X64 RUNNER_TEMP=/tmp \
    GITHUB_ENV="${_job_state:?}/env" GITHUB_PATH="$_job_state/path" GITHUB_OUTPUT="$_job_state/output" \
    GITHUB_STEP_SUMMARY="$_job_state/summary"
  if [ "$1" = pull_request ]; then
    _set_defaults GITHUB_REF=refs/pull/1/merge GITHUB_REF_NAME=1/merge GITHUB_HEAD_REF=local
  else
    _set_defaults GITHUB_REF=refs/heads/local GITHUB_REF_NAME=local GITHUB_HEAD_REF= GITHUB_BASE_REF=
  fi
}

# read_github_event: sets GitHub's variables for the event that has started the run.
read_github_event() {
  [ -n "${TRIGGER_EVENT-}" ] || return 0
  GITHUB_REF_TYPE=branch GITHUB_HEAD_REF='' GITHUB_BASE_REF=''
  case $TRIGGER_EVENT:$TRIGGER_TARGET_BRANCH in
    pull_request:*)
      # The checkout can be a merge, while the event names the head of the pull request.
      _merge=$(grep -hsx '[0-9a-f]\{40,64\}' .git/HEAD /workspace/source/.git/HEAD | head -n 1)
      GITHUB_SHA=${_merge:-$GITHUB_SHA}
      GITHUB_REF=refs/pull/$TRIGGER_PULL_REQUEST/merge
      GITHUB_HEAD_REF=$TRIGGER_SOURCE_BRANCH GITHUB_BASE_REF=$TRIGGER_TARGET_BRANCH ;;
    *:refs/tags/*) GITHUB_REF=$TRIGGER_TARGET_BRANCH GITHUB_REF_TYPE=tag ;;
    *) GITHUB_REF=refs/heads/${TRIGGER_TARGET_BRANCH#refs/heads/} ;;
  esac
  GITHUB_RUN_ID=$(echo "${TENON_RUN_ID-}" | cksum | cut -d ' ' -f 1)
  export GITHUB_REF GITHUB_REF_TYPE GITHUB_HEAD_REF GITHUB_BASE_REF GITHUB_RUN_ID
  export GITHUB_EVENT_NAME="$TRIGGER_EVENT" GITHUB_REF_NAME="${GITHUB_REF#refs/*/}" GITHUB_ACTOR="$TRIGGER_SENDER"
  if [ "$TRIGGER_EVENT" = manual ]; then GITHUB_EVENT_NAME=workflow_dispatch; fi
}

# replaced_by_task: stands for an action whose work is done by the image, the workspace or the caches of the task.
replaced_by_task() { :; }

# step_id ID [may-fail]: lets later steps read the outputs and the outcome of this step.
step_id() { echo "$*" > "$_job_state/id"; }

# _end_github_step EXIT-CODE: saves the outcome of a step, and what it has written to GitHub's files.
_end_github_step() {
  read -r _job_id _job_may_fail < "$_job_state/id"
  _job_invalid=
  while IFS= read -r _job_line || [ -n "$_job_line" ]; do
    # shellcheck disable=SC2016
    [ -z "$_job_line" ] || { _save_variable _job_path "$_job_line"; _save_code 'export PATH="$_job_path:$PATH"'; }
  done < "$_job_state/path"
  _load_variables '' < "$_job_state/env"
  _load_variables "_output_${_job_id}__" < "$_job_state/output"
  if [ -n "$_job_id" ]; then
    if [ "$1$_job_invalid" = 0 ]; then _job_outcome=success; else _job_outcome=failure; fi
    _save_variable "_outcome_$_job_id" "$_job_outcome"
    [ -z "$_job_may_fail" ] || _job_outcome=success
    _save_variable "_conclusion_$_job_id" "$_job_outcome"
  fi
  [ -z "$_job_invalid" ] || { echo 'invalid format in GITHUB_ENV or GITHUB_OUTPUT' >&2; return 1; }
}

# _load_variables PREFIX: saves the entries of $GITHUB_OUTPUT, or without a prefix those of $GITHUB_ENV.
_load_variables() {
  while IFS= read -r _job_line || [ -n "$_job_line" ]; do
    case ${_job_line%%=*} in
      *'<<'*)
        _job_name=${_job_line%%'<<'*} _job_end=${_job_line#*'<<'}
        _job_value=$(while IFS= read -r line || [ -n "$line" ]; do
          [ "$line" != "$_job_end" ] || exit 0; printf '%s\n' "$line"; done; exit 1) || _job_invalid=1 ;;
      '' | "$_job_line") _job_invalid=$_job_invalid${_job_line:+1}; continue ;;
      *) _job_name=${_job_line%%=*} _job_value=${_job_line#*=} ;;
    esac
    _job_name=$(printf %s "$_job_name" | tr -c 'A-Za-z0-9_' _)
    case $1$_job_name in '' | [0-9]*) _job_invalid=1; continue ;; esac
    if [ -n "$1" ]; then
      _save_variable "$1$(echo "$_job_name" | tr '[:upper:]' '[:lower:]')" "$_job_value"
    else
      _save_variable "_env_$_job_name" "$_job_value"
      _save_code "export $_job_name=\"\$_env_$_job_name\""
    fi
  done
}

# check_out SOURCE DIRECTORY: replaces the content of a directory with a copy of the project.
check_out() (
  mkdir -p "$2" && cd "./$2" || exit
  [ "$(pwd -P)" != "$(cd "$1" && pwd -P)" ] || exit 0
  find . -mindepth 1 -delete && cp -RP "$1/." . || exit
  _exclude_own_files
)

# compare_text TEXT OPERATOR PART: compares two texts regardless of case.
compare_text() (
  text=$(printf %s. "$1" | tr '[:upper:]' '[:lower:]') part=$(printf %s. "$3" | tr '[:upper:]' '[:lower:]')
  text=${text%.} part=${part%.}
  case $2 in
    contains) case $text in *"$part"*) exit 0 ;; esac ;;
    startswith) case $text in "$part"*) exit 0 ;; esac ;;
    endswith) case $text in *"$part") exit 0 ;; esac ;;
  esac
  [ "$text" = "$part" ]
)

# compare_numbers LEFT OPERATOR RIGHT: an empty text counts as 0. Any other text never matches.
compare_numbers() {
  awk 'BEGIN { number = "^ *([-+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][-+]?[0-9]+)?)? *$"
    exit !(ARGV[1] ~ number && ARGV[2] ~ number && ARGV[1] + 0 '"$2"' ARGV[2] + 0) }' " $1" " $3"
}

# require_plain_names: fails if the name of a branch or tag could become code in the next script.
require_plain_names() {
  case " $TRIGGER_SOURCE_BRANCH $TRIGGER_TARGET_BRANCH" in
    *' '[#-]* | *[\"\'\`\$\&\|\;\<\>\(\)\{\}\\!]*)
      echo 'This step inserts computed values into its script, and the name of the branch or tag has special characters.' >&2
      echo 'Rename it, or pass the values to the script as environment variables.' >&2
      exit 1 ;;
  esac
}
