# shellcheck shell=sh
# Functions of the job shell for jobs from GitLab CI.

# start_gitlab_job SOURCE JOB STAGE: sets GitLab's variables for an assumed event on the branch `local`.
start_gitlab_job() {
  _start_job
  _set_defaults GITLAB_CI=true CI_SERVER=yes CI_PIPELINE_SOURCE="$1" CI_JOB_NAME="$2" CI_JOB_STAGE="$3" \
    CI_PROJECT_DIR=/workspace/project CI_BUILDS_DIR=/workspace CI_PIPELINE_ID=1 CI_JOB_ID=1 CI_JOB_STATUS=running \
    CI_NODE_TOTAL=1 CI_COMMIT_SHA="$(_find_commit)" CI_COMMIT_REF_NAME=local CI_COMMIT_REF_SLUG=local
  _set_defaults CI_COMMIT_SHORT_SHA="$(printf %.8s "$CI_COMMIT_SHA")"
  if [ "$1" = merge_request_event ]; then
    _set_defaults CI_MERGE_REQUEST_ID=1 CI_MERGE_REQUEST_IID=1 CI_MERGE_REQUEST_EVENT_TYPE=detached \
      CI_MERGE_REQUEST_SOURCE_BRANCH_NAME=local
  else
    _set_defaults CI_COMMIT_BRANCH=local
  fi
  # shellcheck disable=SC3040
  if (set -o pipefail) 2>/dev/null; then _save_code 'set -o pipefail'; fi
}

# read_gitlab_event KIND: sets GitLab's variables for the event that has started the run.
# If KIND is `branch`, a merge request counts as a push to its source branch.
read_gitlab_event() {
  [ -n "${TRIGGER_EVENT-}" ] || return 0
  unset CI_COMMIT_BRANCH CI_MERGE_REQUEST_ID CI_MERGE_REQUEST_IID CI_MERGE_REQUEST_EVENT_TYPE
  unset CI_MERGE_REQUEST_SOURCE_BRANCH_NAME
  CI_PIPELINE_SOURCE=push CI_COMMIT_REF_NAME=${TRIGGER_TARGET_BRANCH#refs/*/}
  case $TRIGGER_EVENT in schedule) CI_PIPELINE_SOURCE=schedule ;; manual) CI_PIPELINE_SOURCE=web ;; esac
  case $1:$TRIGGER_EVENT:$TRIGGER_TARGET_BRANCH in
    branch:pull_request:*) export CI_COMMIT_REF_NAME="$TRIGGER_SOURCE_BRANCH" CI_COMMIT_BRANCH="$TRIGGER_SOURCE_BRANCH" ;;
    *:pull_request:*)
      CI_PIPELINE_SOURCE=merge_request_event CI_COMMIT_REF_NAME=$TRIGGER_SOURCE_BRANCH
      export CI_MERGE_REQUEST_ID="$TRIGGER_PULL_REQUEST" CI_MERGE_REQUEST_IID="$TRIGGER_PULL_REQUEST"
      export CI_MERGE_REQUEST_EVENT_TYPE=detached CI_MERGE_REQUEST_SOURCE_BRANCH_NAME="$TRIGGER_SOURCE_BRANCH"
      export CI_MERGE_REQUEST_TARGET_BRANCH_NAME="$TRIGGER_TARGET_BRANCH" ;;
    *:refs/tags/*) export CI_COMMIT_TAG="$CI_COMMIT_REF_NAME" ;;
    *) export CI_COMMIT_BRANCH="$CI_COMMIT_REF_NAME" ;;
  esac
  CI_COMMIT_REF_SLUG=$(printf %.63s "$CI_COMMIT_REF_NAME" | tr '[:upper:]' '[:lower:]' | tr -c 'a-z0-9' - | sed 's/^-*//; s/-*$//')
  CI_COMMIT_SHORT_SHA=$(printf %.8s "$CI_COMMIT_SHA")
  CI_PIPELINE_ID=$(echo "${TENON_RUN_ID-}" | cksum | cut -d ' ' -f 1)
  export CI_PIPELINE_SOURCE CI_COMMIT_REF_NAME CI_COMMIT_REF_SLUG CI_COMMIT_SHORT_SHA CI_PIPELINE_ID
  export GITLAB_USER_LOGIN="$TRIGGER_SENDER"
}

# set_job_status: sets the variable from which `after_script` learns the result of the script.
set_job_status() {
  if job_failed; then export CI_JOB_STATUS=failed; else export CI_JOB_STATUS=success; fi
}

# allow_exit_codes CODE...: lets the step succeed with these exit codes. `job_failed` is then true.
allow_exit_codes() { echo "$*" > "${_job_state:?}/allowed"; }
