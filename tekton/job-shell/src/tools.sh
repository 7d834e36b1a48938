# shellcheck shell=sh
# Functions of the job shell that replace the tools of hosted runners.

# provide_sudo: defines `sudo` for steps that already run as root.
# shellcheck disable=SC2317,SC2329,SC2032
provide_sudo() {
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
}

# prepare_apt: fetches the package lists, and lets APT install without asking.
prepare_apt() {
  echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/90assume-yes
  apt-get update -qq
}

# use_virtual_environment: creates and activates a Python environment outside of the project.
use_virtual_environment() {
  python3 -m venv /workspace/venv
  # shellcheck source=/dev/null
  . /workspace/venv/bin/activate
}

# fail_if_not_found MESSAGE PROGRAM...: fails the job if it calls one of these programs without having installed it.
# A command such as `test -z "$(gofmt -l .)"` would otherwise succeed. This needs Bash.
# shellcheck disable=SC2317,SC2329
fail_if_not_found() {
  _lacking_message=$1
  shift
  _lacking_programs=" $* "
  command_not_found_handle() {
    echo "$1: command not found" >&2
    case $_lacking_programs in *" $1 "*) echo "$_lacking_message" > "${_job_state:?}/not-found" ;; esac
    return 127
  }
}
