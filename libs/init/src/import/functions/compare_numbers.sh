# shellcheck shell=sh
# compare_numbers LEFT OPERATOR RIGHT: an empty text counts as 0. Any other text never matches.
compare_numbers() {
  awk 'BEGIN { number = "^ *([-+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][-+]?[0-9]+)?)? *$"
    exit !(ARGV[1] ~ number && ARGV[2] ~ number && ARGV[1] + 0 '"$2"' ARGV[2] + 0) }' " $1" " $3"
}
