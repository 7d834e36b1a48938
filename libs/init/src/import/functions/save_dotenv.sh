# shellcheck shell=sh
# save_dotenv PATTERN...: passes the variables in the matching files on to later jobs.
save_dotenv() {
  find_artifact_files gitlab "$@" | while IFS= read -r _file; do cat "$_file"; echo; done > "${_own:?}/dotenv"
}
