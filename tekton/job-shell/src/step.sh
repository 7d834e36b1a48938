# shellcheck shell=sh disable=SC2119,SC2120,SC2317,SC2329,SC3028,SC3040 source=/dev/null
# The main part of the job shell. It runs the script of one step, whose path is the first argument.
# Names that start with an underscore are internal. The other functions are called by pipelines.

# job_failed: succeeds if an earlier step has failed.
job_failed() { [ -n "${TENON_JOB_FAILED-}" ]; }

# skip_step [MESSAGE]: ends the step, which is then shown as skipped.
skip_step() {
  [ $# = 0 ] || printf '%s\n' "$1"
  : > "$_job_state/skipped"
  exit 0
}

_start_job() {
  keep_variables
  _read_trigger_variables
  _set_defaults CI=true
  [ "${TENON_CLEAN_COPY-}" != source ] || _exclude_own_files
  echo true > "$_job_state/is-first"
}

# Until they are committed, Tenon's own files would look like changes made by the job.
_exclude_own_files() {
  [ -d .git ] && [ -w .git ] || return 0
  mkdir -p .git/info && printf '\n/.tekton\n/tenon.toml\n' >> .git/info/exclude
}

_find_commit() { echo "${TRIGGER_COMMIT:-$(git rev-parse -q --verify HEAD 2>/dev/null || echo unknown)}"; }

_check_missing_programs() { [ ! -e "$_job_state/not-found" ] || { cat "$_job_state/not-found" >&2; exit 127; }; }

# CI systems use Bash if the image has it.
if [ -n "${BASH-}" ]; then set +o posix; elif command -v bash >/dev/null; then exec bash "$0" "$@"; fi
_job_state=${TENON_JOB_STATE:-/tekton/job} _job_script=$1
shift
[ ! -e "$_job_state/ended" ] || skip_step
job_failed || _check_missing_programs
for _job_file in allowed env id is-first output path script summary; do : > "$_job_state/$_job_file" || exit; done
# A step writes the script for another interpreter to this file.
export _script="$_job_state/script"
# With a trap, the shell waits until the script has handled the signal.
trap 'exit 143' TERM
# The subshell is not followed by `||`, because that would disable `set -e` inside it.
(
  set -e
  [ ! -e "$_job_state/functions" ] || . "$_job_state/functions"
  [ ! -e "$_job_state/variables" ] || . "$_job_state/variables"
  . "$_job_script"
)
_job_code=$?
_end_github_step "$_job_code" || _job_code=1
job_failed || _check_missing_programs
[ "$_job_code" != 0 ] || exit 0
# Without its variables, the job cannot evaluate the conditions of its steps.
[ ! -s "$_job_state/is-first" ] || : > "$_job_state/ended"
read -r _job_allowed < "$_job_state/allowed"
case " $_job_allowed " in
  *" $_job_code "*) echo "The exit code $_job_code is allowed."; _save_variable TENON_JOB_FAILED true ;;
  *) exit "$_job_code" ;;
esac
