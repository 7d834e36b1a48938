# load_variables FILE PREFIX: exports the variables that a step has written to the file.
load_variables() {
  while IFS= read -r _line; do
    case ${_line%%=*} in
      '') continue ;;
      *'<<'*)
        _name=${_line%%'<<'*} _end=${_line#*'<<'}
        _value=$(while IFS= read -r _line && [ "$_line" != "$_end" ]; do printf '%s\n' "$_line"; done) ;;
      *) _name=${_line%%=*} _value=${_line#*=} ;;
    esac
    export "$2$(printf %s "$_name" | tr -c 'A-Za-z0-9_' _)=$_value"
  done < "$1"
  : > "$1"
}
