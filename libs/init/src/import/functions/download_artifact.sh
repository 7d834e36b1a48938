# download_artifact MODE PATTERN DIRECTORY JOB...: copies the matching artifacts of these jobs.
download_artifact() (
  mode=$1 pattern=$2 directory=$3 IFS=
  shift 3
  for job; do
    shift
    for artifact in "$_jobs/$job".*/artifact-$pattern; do [ ! -d "$artifact" ] || set -- "$@" "$artifact"; done
  done
  [ $# != 0 ] || { echo "no artifact matches $pattern" >&2; [ "$mode" != named ]; exit; }
  for artifact; do
    case $mode:$# in
      named:* | merged:* | separate-if-several:1) target=$directory ;;
      *) target=$directory/${artifact##*/artifact-} ;;
    esac
    mkdir -p "$target" && cp -R "$artifact/." "$target" || exit
  done
)
