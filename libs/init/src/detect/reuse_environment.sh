#!/bin/sh
set -e
# The environment is reused for a day, unless Python, this script or a file that may list packages changes.
cache=/workspace/cache/python
inputs=$({
  date +%F; pwd; python3 -VV; cat "$0"
  find . -maxdepth 3 \( -name '.?*' -o -name '*.egg-info' -o -name node_modules -o -name venv \) -prune -o ! -type d \
    \( -name '*.txt' -o -name '*.in' -o -name '*.toml' -o -name '*.lock' -o -name 'setup.*' -o -name Pipfile \) -print |
    sort | python3 -c 'import os, re, sys
files = sys.stdin.read().splitlines()
for file in filter(os.path.isfile, files):
    text = open(file, encoding="latin-1").read()
    print(ascii([file, text]))
    for name in re.findall(r"(?m)^\s*(?:-[rc]|--requirement|--constraint)[ =]*(\S+)", text):
        path = os.path.realpath(os.path.join(os.path.dirname(file), name))
        files += [] if path in files else [path]' || date
} | sha256sum)
# The checksums reveal changes by later steps.
stamp() { echo "$inputs"; find $cache/venv -name __pycache__ -prune -o -type f -exec cksum {} + | sort | sha256sum; }
requirements() { find $cache/venv -name METADATA -exec grep -h ^Requires-Dist {} + | sort; }
if [ -e $cache/stamp ] && [ "$(cat $cache/stamp)" = "$(stamp)" ]; then
  reused=true before=$(requirements)
else
  reused=false; rm -rf "${cache:?}"/*; python3 -m venv $cache/venv
fi
# Python compares only times and sizes, so the bytecode of the project itself is never reused.
rm -rf $cache/stamp "$cache/bytecode$(pwd -P)" $cache/bytecode/tmp
# INSTALL
# A build script may have dropped a requirement, whose package is still installed.
if $reused && [ "$before" != "$(requirements)" ]; then deactivate; exec sh "$0"; fi
# Copies of packages from directories or URLs can be outdated in the next run.
find $cache/venv -name direct_url.json -exec grep -L '"editable": *true' {} + | grep -q . || stamp > $cache/stamp
