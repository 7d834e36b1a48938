# shellcheck shell=sh
# copy_project DIRECTORY [CP-OPTION]: copies the project without build output and files that Git ignores.
copy_project() {
  for path in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    name=${path##*/}
    case $name in
      .tenon-artifacts) continue ;;
      node_modules | target | .venv)
        # Git's index contains the paths of all tracked files.
        if [ -e "$path/CACHEDIR.TAG" ] || [ -e "$path/pyvenv.cfg" ] || grep -qsF "$name" "$1/.gitignore"; then
          tr -c '[:print:]' '\n' 2>/dev/null < "$1/.git/index" | grep -q "^.\{0,1\}$name/" || continue
        fi ;;
    esac
    if [ -e "$path" ] || [ -L "$path" ]; then cp -RP ${2:+"$2"} "$path" . || return; fi
  done
  # Until they are committed, Tenon's own files would look like changes made by the job.
  if [ -d .git ] && command -v git >/dev/null; then git clean -fdqX -e /.tekton -e /tenon.toml; fi
}
