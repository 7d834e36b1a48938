# shellcheck shell=sh
# The function of the job shell that notices projects for which the pipeline has no task. lib.rs defines the regular
# expressions in the upper-case variables.

# reject_new_projects ROOT PATTERN...: fails if a subdirectory of ROOT contains a project that matches no pattern.
#
# A pattern names a build file or its directory. `*` matches a part of a name, and `**` any path. The last matching
# pattern decides, and one that starts with `!` excludes its matches.
reject_new_projects() (
  cd "$1" || exit
  shift
  found=$(_list_project_files . | cut -c 3- | grep -E "^([^/]+/){1,4}(${_BUILD_FILES:?})\$" | _remove_matches "$@" |
    while IFS= read -r path; do
      _is_auxiliary "$path" || _is_npm_member "$path" || ! _needs_task "$path" || printf '%s\n' "$path"
    done)
  [ -n "$found" ] || exit 0
  printf '%s\n' "$found" 'The pipeline was created before these projects, and has no task for them. [init/no-tests]' \
    'Run "tenon init --detect --force", which replaces .tekton/pipeline.yaml. To keep that file, add the' \
    'tasks that they need, and append these paths to its command reject_new_projects.'
  exit 1
)

_list_project_files() {
  (cd "./$1" && find . -maxdepth 8 \( -name '.?*' -o -name __pycache__ -o -name build -o -name dist -o -name node_modules \
    -o -name target -o -name vendor -o -name venv \) -prune -o -type f -print)
}

_is_auxiliary() {
  printf '/%s\n' "$1" | sed -E "s,^/(${_SERVICE_PARENTS:?})/[^/]*,," | grep -qE "/(${_AUXILIARY_DIRECTORIES:?})/"
}

# Prints the paths of the input that the patterns do not select.
_remove_matches() (
  all=$(cat)
  printf '%s\n' "$@" | sed -E 's,[].^$+?(){}|\\[],\\&,g; s,\*,[^/]*,g; s,\[\^/\]\*\[\^/\]\*/,(.*/)?,g; s,\[\^/\]\*\[\^/\]\*,.*,g' | {
    rest=$all
    while IFS= read -r regex; do
      case $regex in
        '') ;;
        '!'*) rest=$(printf '%s\n' "$rest" && printf '%s\n' "$all" | grep -xE -e "${regex#!}(/[^/]*)?") || : ;;
        *) rest=$(printf '%s\n' "$rest" | grep -vxE -e "$regex(/[^/]*)?") || : ;;
      esac
    done
    printf '%s\n' "$rest" | sort -u | sed '/^$/d'
  }
)

# A workspace can list each of its members, so it needs no pattern for a new one.
_is_npm_member() {
  [ "${1##*/}" = package.json ] && [ -e package.json ] || return 1
  tr -d '\n' < package.json | grep -oE '"workspaces"[^]]*' | grep -qF -e "\"${1%/*}\"" -e "\"./${1%/*}\""
}

# Projects without tests are usually helper scripts, unless they are services. Rust's tests are part of the sources.
_needs_task() {
  [ "${1##*/}" = Cargo.toml ] || printf '%s\n' "$1" | grep -qE "^(${_SERVICE_PARENTS:?})/[^/]+/[^/]+\$" ||
    _list_project_files "${1%/*}" | grep -qE "${_TEST_FILES:?}"
}
