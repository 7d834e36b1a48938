# shellcheck shell=sh
# The function of the job shell that notices projects for which the pipeline has no task. lib.rs defines the lists
# _BUILD_FILES and _AUXILIARY_DIRECTORIES.

# reject_new_projects [--with-tests] ROOT PATTERN...: fails if a subdirectory of ROOT has a build file whose path matches
# no pattern. With --with-tests, only projects that seem to have tests count.
reject_new_projects() (
  with_tests=false
  [ "$1" != --with-tests ] || { with_tests=true; shift; }
  cd "$1" || exit
  shift
  found=$(_list_project_files . | grep -E "^./([^/]+/){1,4}(${_BUILD_FILES:?})\$" | while IFS= read -r path; do
    _is_known_project "${path#./}" "$@" || { $with_tests && ! _has_tests "$path"; } || printf '%s\n' "${path#./}"
  done)
  [ -n "$found" ] || exit 0
  printf '%s\n' "$found" 'No task tests these projects. Run "tenon init --detect --force", which replaces the pipeline,' \
    'or write their tasks and add their paths to reject_new_projects in this step. [init/no-tests]'
  exit 1
)

_list_project_files() {
  (cd "$1" && find . -maxdepth 8 \( -name '.?*' -o -name build -o -name dist -o -name node_modules -o -name target -o -name vendor -o -name venv \) -prune -o -type f -print)
}

_is_known_project() {
  _path=$1
  shift
  for _pattern; do
    # shellcheck disable=SC2254
    case $_path in $_pattern | $_pattern/*) return 0 ;; esac
  done
  # `apps/docs` is a service, although `docs` and `apps/web/docs` are not.
  printf '/%s\n' "$_path" | sed -E 's,^/(apps|packages|services)/[^/]*,,' | grep -qE "/(${_AUXILIARY_DIRECTORIES:?})/"
}

# Rust's tests are usually part of the sources.
_has_tests() {
  [ "${1##*/}" = Cargo.toml ] || _list_project_files "${1%/*}" | grep -qiE '[^a-z](tests?|specs?)[^a-z]'
}
