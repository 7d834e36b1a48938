# upload_artifact NAME OPTIONS DIRECTORY PATTERN...: passes the matching files on to later jobs.
upload_artifact() (
  name=$1 options=$2 directory=$3 list=$(mktemp)
  shift 3
  case $name in '' | *[\"\<\>:\|*?/\\]*) echo "invalid artifact name: $name" >&2; exit 1 ;; esac
  if cd "$directory" 2>/dev/null; then find_artifact_files github "$@" > "$list"; fi
  if [ ! -s "$list" ]; then
    echo "no files were found for the artifact $name" >&2
    case $options in *required*) exit 1 ;; *) exit 0 ;; esac
  fi
  target=$_own/artifact-$name
  case $options in *overwrite*) rm -rf "$_jobs"/*/"artifact-$name" ;; esac
  duplicate=
  mkdir "$target" 2>/dev/null || duplicate=1
  for other in "$_jobs"/*/"artifact-$name"; do
    [ "$other" = "$target" ] || [ "$(cat "$other/../run" 2>/dev/null)" != "$(cat "$_own/run")" ] || duplicate=1
  done
  case $duplicate$options in *merge*) ;; 1*) echo "the artifact $name already exists" >&2; exit 1 ;; esac
  tr '\n' '\0' < "$list" | xargs -0 sh -c 'cp -L --parents "$@" "$0"' "$target" || exit
  find "$target" -type f -exec chmod 644 {} +
)
