# shellcheck shell=sh
# find_artifact_files SYSTEM PATTERN...: lists the matching files. A pattern with ! excludes files.
find_artifact_files() (
  system=$1 included='^$' excluded='^$'
  shift
  # GitHub follows links, and excludes the content of an excluded directory. GitLab does neither.
  if [ "$system" = github ]; then end='(/|$)'; else end='$'; fi
  for pattern; do
    regex=$(printf '%s\n' "${pattern#!}" | sed -e 's|^\(\./\)*||; s|/*$||; s|^\.\{0,1\}$|**|' \
      -e 's/[.+^(){}$|]/\\&/g; s/\[!/[^/g; s|?|[^/]|g; s|\*|[^/]*|g' \
      -e 's|\(\[^/]\*\)\{2\}/|(.*/)?|g; s|\(\[^/]\*\)\{2\}$|.*|')
    case $pattern in
      '!'*) excluded="$excluded|^\./$regex$end" ;;
      *) included="$included|^\./$regex(/|\$)" ;;
    esac
  done
  for pattern; do
    case $pattern in
      '!'*) continue ;;
      *[*?[]*) root=./${pattern%%[*?[]*}; root=${root%/*} ;;
      *) root=./${pattern%/} ;;
    esac
    if [ "$system" = github ]; then find -L "$root" -type f; else find "$root" ! -type d -o -empty; fi || true
  done 2>/dev/null | sed 's|^\(\./\)*|./|' | sort -u | grep -aE "$included" | grep -aEv "$excluded" || true
)
