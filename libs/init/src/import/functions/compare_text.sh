# shellcheck shell=sh
# compare_text TEXT OPERATOR PART: compares two texts regardless of case.
compare_text() (
  text=$(printf %s. "$1" | tr '[:upper:]' '[:lower:]') part=$(printf %s. "$3" | tr '[:upper:]' '[:lower:]')
  text=${text%.} part=${part%.}
  case $2 in
    contains) case $text in *"$part"*) exit 0 ;; esac ;;
    startswith) case $text in "$part"*) exit 0 ;; esac ;;
    endswith) case $text in *"$part") exit 0 ;; esac ;;
  esac
  [ "$text" = "$part" ]
)
