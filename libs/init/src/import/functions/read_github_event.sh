# shellcheck shell=sh
# read_github_event: sets GitHub's variables for the event that has started the run.
read_github_event() {
  GITHUB_REF_TYPE=branch GITHUB_HEAD_REF='' GITHUB_BASE_REF=''
  case $TRIGGER_EVENT:$TRIGGER_TARGET_BRANCH in
    pull_request:*)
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
