# shellcheck shell=sh
# sudo [OPTION...] COMMAND...: the step already runs as root.
sudo() (
  _user=root
  while :; do
    case $1 in
      -u | -[EHins]u | --user) _user=$2; shift ;;
      --user=*) _user=${1#*=} ;;
      -u*) _user=${1#-u} ;;
      -[EHins] | -[EHins][EHins] | --preserve-env* | --non-interactive | --login | --) ;;
      -*) echo "sudo: the option $1 is not supported" >&2; exit 1 ;;
      *) break ;;
    esac
    shift
  done
  case $_user in root | runner) env "$@" ;; *) runuser -u "$_user" -- env "$@" ;; esac
)
