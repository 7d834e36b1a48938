# shellcheck shell=sh disable=SC2015
# unpack_packages ci|install OPTION...: creates node_modules from a cached archive, or fails.
# The archive is made from the four files below alone, and lacks all packages with install scripts.
unpack_packages() (
  [ ! -e node_modules ] && [ ! -L node_modules ] && [ "$(command npm prefix)" = "$(pwd -P)" ] || exit
  [ -f package.json ] && ! grep -qE '"(workspaces|patchedDependencies)"' package.json || exit
  files=$(for file in package.json package-lock.json npm-shrinkwrap.json .npmrc; do [ ! -e $file ] || echo $file; done)
  key=$({
    # Unless the lock file fixes all versions, they are selected again each day.
    [ "$1" = ci ] || date +%F
    echo "$* ${NODE_ENV-}"; uname -sm; node -v; command npm config list; cat /etc/os-release
    echo "$files" | xargs sha256sum
  } 2>/dev/null | sha256sum) || exit
  archive=/workspace/cache/npm/_installed$PWD/${key%% *}.tar
  [ -e "$archive" ] || (
    copy=$(mktemp -d) && trap 'rm -rf "$copy"' EXIT || exit
    for file in $files; do cp "$file" "$copy" || exit; done
    mkdir -p "${archive%/*}" && rm -f "${archive%/*}"/*.tar && cd "$copy" || exit
    command npm "$@" --ignore-scripts --no-audit --no-fund || exit
    # An empty archive means that some packages do not come from a registry.
    node -e 'const list = "./node_modules/.package-lock.json";
      for (const [path, it] of Object.entries(require(list).packages)) {
        if (it.link || !/^https?:/.test(it.resolved || "https:")) process.exit(1);
        if (it.hasInstallScript || fs.existsSync(path + "/binding.gyp"))
          for (const file of [path, list]) fs.rmSync(file, {recursive: true, force: true});
      }' 2>/dev/null || { : > "$archive"; exit; }
    tar -cf "$archive.new.tar" node_modules && mv "$archive.new.tar" "$archive"
  )
  [ -s "$archive" ] || exit
  tar -xf "$archive" || { rm -rf node_modules "$archive"; exit 1; }
)
# After unpack_packages, npm only adds the missing packages and runs the scripts.
npm() {
  if ! echo "$*" | grep -qxE '(ci|i|install)( --(no-(audit|fund|package-lock|progress)|ignore-scripts|legacy-peer-deps|prefer-offline|quiet|silent))*' ||
    ! unpack_packages "$@" || [ "$1" != ci ]; then
    command npm "$@"
  else
    shift; command npm install "$@" --no-save --package-lock
  fi
}
