# shellcheck shell=sh
# save_output NAME VALUE: passes an output of this job on to later jobs.
save_output() { printf %s "$2" > "${_own:?}/output-$1"; }
