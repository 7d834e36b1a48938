# download_artifact PATTERN DIRECTORY [separate]: copies the matching artifacts from $ARTIFACTS.
download_artifact() (
  IFS=
  for artifact in "$ARTIFACTS"/$1; do
    [ -e "$artifact" ] || echo "no artifact matches $1" >&2
    [ -d "$artifact" ] || continue
    target=$2${3:+/${artifact##*/}}
    mkdir -p "$target" && cp -R "$artifact/." "$target"
  done
)
