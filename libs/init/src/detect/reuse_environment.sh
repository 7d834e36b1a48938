#!/bin/sh
set -e
# The environment is reused for a day, unless Python, this script or a file that may list packages changes.
stamp=$({
  date +%F; pwd; python3 -VV; cat "$0"
  find . -maxdepth 3 \( -name '.?*' -o -name '*.egg-info' -o -name node_modules -o -name venv \) -prune -o -type f \
    \( -name '*.txt' -o -name '*.in' -o -name '*.toml' -o -name '*.lock' -o -name 'setup.*' -o -name Pipfile \) \
    -exec sha256sum {} + | sort
} | sha256sum)
if [ "$(cat /workspace/cache/python/stamp 2>/dev/null)" != "$stamp" ]; then
  rm -rf /workspace/cache/python/*
  python3 -m venv /workspace/cache/python/venv
  echo "$stamp" > /workspace/cache/python/stamp
fi
# Python compares only times and sizes, so the bytecode of the project itself is never reused.
rm -rf "/workspace/cache/python/bytecode$(pwd -P)"
