#!/bin/sh
# Clones a commit into the current directory on a Kubernetes cluster, where native steps cannot run.
# The variables come from checkout.rs.
# shellcheck disable=SC2154
set -eu
umask 002
export GIT_TERMINAL_PROMPT=0
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0='*'
if [ -s "$CREDENTIALS" ]; then
  # Git writes to its store, and only sends each entry to the server that it names.
  store=$(mktemp)
  cat "$CREDENTIALS" >"$store"
  export GIT_CONFIG_COUNT=2 GIT_CONFIG_KEY_1=credential.helper GIT_CONFIG_VALUE_1="store --file=$store"
fi
git init --quiet .
git config remote.origin.url "$URL"
git config remote.origin.fetch '+refs/heads/*:refs/remotes/origin/*'
# A merge needs the common history of both commits.
if [ "$DEPTH" = 0 ] || [ -n "$MERGE_COMMIT" ]; then
  git fetch --quiet --tags origin '+refs/heads/*:refs/remotes/origin/*' "$COMMIT"
else
  git fetch --quiet --depth "$DEPTH" origin "$COMMIT"
fi
export GIT_LFS_SKIP_SMUDGE=1
if [ -n "$MERGE_COMMIT" ]; then
  git fetch --quiet -- "$MERGE_URL" "$MERGE_COMMIT"
  git checkout --quiet --force --detach "$MERGE_COMMIT"
  git -c user.name=Tenon -c user.email=tenon@localhost merge --no-ff --no-edit "$COMMIT"
else
  git checkout --quiet --force --detach "$COMMIT"
  case $EVENT_REF in
    refs/heads/*) git checkout --quiet -B "${EVENT_REF#refs/heads/}" ;;
    refs/tags/*) git show-ref --quiet --verify "$EVENT_REF" || git update-ref "$EVENT_REF" "$COMMIT" ;;
    *) ;;
  esac
fi
if [ "$SUBMODULES" != false ]; then
  git submodule --quiet update --init --recursive
fi
if [ "$LFS" != false ]; then
  # shellcheck disable=SC2016
  fetch_lfs='if git grep --quiet filter=lfs -- "*.gitattributes"; then git lfs install --local && git lfs pull; fi'
  sh -c "$fetch_lfs"
  git submodule --quiet foreach --recursive "$fetch_lfs"
fi
git log -1 --format='checked out %H %s'
