# upload_artifact NAME DIRECTORY PATTERN...: copies the matching files of a directory to $ARTIFACTS.
upload_artifact() (
  case $1 in '' | . | .. | */*) echo "invalid artifact name: $1" >&2; exit 1 ;; esac
  target=$ARTIFACTS/$1
  rm -rf "$target" && mkdir -p "$target" && echo '*' > "$ARTIFACTS/.gitignore"
  # This standard file marks the directory as build output, which backups skip.
  echo 'Signature: 8a477f597d28d172789f06886806bc55' > "$ARTIFACTS/CACHEDIR.TAG"
  cd "$2" 2>/dev/null || exit 0
  shift 2
  eval 'shopt -s globstar' 2>/dev/null || true
  IFS=
  for pattern; do
    for path in $pattern; do [ ! -e "$path" ] || cp -R --parents "./$path" "$target"; done
  done
)
