# shellcheck shell=sh
# require_plain_names: fails if the name of a branch or tag could become code in the next script.
require_plain_names() {
  case " $TRIGGER_SOURCE_BRANCH $TRIGGER_TARGET_BRANCH" in
    *' '[#-]* | *[\"\'\`\$\&\|\;\<\>\(\)\{\}\\!]*)
      echo 'This step inserts computed values into its script, and the name of the branch or tag has special characters.' >&2
      echo 'Rename it, or pass the values to the script as environment variables.' >&2
      exit 1 ;;
  esac
}
