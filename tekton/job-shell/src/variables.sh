# shellcheck shell=sh
# Functions of the job shell that pass variables on to later steps. Each step first runs the saved code.

_save_code() { printf '%s\n' "$1" >> "${_job_state:?}/variables" || exit; }

# _save_variable NAME VALUE
_save_variable() {
  case $2 in
    *\'*) _job_quoted=$(printf '%s.\n' "$2" | sed "s/'/'\\\\''/g") || exit; _save_code "$1='${_job_quoted%.}'" ;;
    *) _save_code "$1='$2'" ;;
  esac
}

# _set_defaults NAME=VALUE...: exports the variables that are not set yet.
_set_defaults() {
  for _job_entry; do
    eval "[ -n \"\${${_job_entry%%=*}+set}\" ]" || export "${_job_entry?}"
  done
}

# Prints the names of the exported variables. A value with several lines can add further names.
_list_variables() {
  export -p | while read -r _job_line; do
    case $_job_line in 'export '*=* | 'declare -x '*=*) _job_line=${_job_line%%=*} ;; *) continue ;; esac
    case ${_job_line##* } in
      '' | [0-9]* | *[!A-Za-z0-9_]* | _ | _job_* | OLDPWD | PS1 | PWD) ;;
      *) echo "${_job_line##* }" ;;
    esac
  done
}

# keep_variables: passes the variables that the step sets from here on to later steps. Bash also passes functions on.
keep_variables() {
  _job_names=$(_list_variables)
  for _job_name in $_job_names; do eval "_job_before_$_job_name=\${$_job_name+=}\${$_job_name-}"; done
  trap _save_changes EXIT
  set -a
}

_save_changes() {
  set +aux
  unset IFS
  for _job_name in $_job_names $(_list_variables); do
    eval "_job_value=\${$_job_name+=}\$$_job_name _job_old=\$_job_before_$_job_name"
    case ${_job_value?} in
      "${_job_old?}") ;;
      '') _save_code "unset $_job_name" ;;
      *) _save_variable "export $_job_name" "${_job_value#=}" ;;
    esac
  done
  # shellcheck disable=SC3044,SC3028
  [ -z "$BASH" ] || declare -f > "$_job_state/functions"
}

# Exports the lines TRIGGER_NAME=VALUE of $TRIGGER_VARIABLES. Outsiders choose some values, so they are never evaluated.
_read_trigger_variables() {
  printf '%s\n' "${TRIGGER_VARIABLES-}" > "$_job_state/trigger"
  while IFS= read -r _job_line; do
    case ${_job_line%%=*} in *[!A-Z_]*) ;; TRIGGER_*) _set_defaults "$_job_line" ;; esac
  done < "$_job_state/trigger"
}
