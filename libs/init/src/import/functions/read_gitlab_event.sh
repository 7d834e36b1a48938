# shellcheck shell=sh
# read_gitlab_event KIND: sets GitLab's variables for the event that has started the run.
# If KIND is `branch`, a merge request counts as a push to its source branch.
read_gitlab_event() {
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
