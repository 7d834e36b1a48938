# end_step [ID]: applies what a step has written to $GITHUB_PATH, $GITHUB_ENV and $GITHUB_OUTPUT.
end_step() {
  while IFS= read -r _line || [ -n "$_line" ]; do PATH=${_line:+$_line:}$PATH; done < "$GITHUB_PATH"
  _invalid=
  load_variables "$GITHUB_ENV" ''
  load_variables "$GITHUB_OUTPUT" "_output_${1-}__"
  : > "$GITHUB_PATH"; : > "$GITHUB_ENV"; : > "$GITHUB_OUTPUT"
  [ -z "$_invalid" ] || { echo 'invalid format in GITHUB_ENV or GITHUB_OUTPUT' >&2; return 1; }
}
load_variables() {
  while IFS= read -r _line || [ -n "$_line" ]; do
    case ${_line%%=*} in
      *'<<'*)
        _name=${_line%%'<<'*} _end=${_line#*'<<'}
        _value=$(while IFS= read -r _line || [ -n "$_line" ]; do
          [ "$_line" != "$_end" ] || exit 0; printf '%s\n' "$_line"; done; exit 1) || _invalid=1 ;;
      '' | "$_line") _invalid=$_invalid${_line:+1}; continue ;;
      *) _name=${_line%%=*} _value=${_line#*=} ;;
    esac
    _name=$(printf %s "$_name" | tr -c 'A-Za-z0-9_' _)
    if [ -n "$2" ]; then eval "$2$(echo "$_name" | tr 'A-Z' 'a-z')=\$_value"
    else export "$_name=$_value"; eval "_env_$_name=\$_value"; fi
  done < "$1"
}
