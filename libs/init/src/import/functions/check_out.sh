# shellcheck shell=sh
# check_out SOURCE DIRECTORY: replaces the content of a directory with a copy of the project.
check_out() (
  mkdir -p "$2" && cd "./$2" && find . -mindepth 1 -delete && copy_project "$1"
)
