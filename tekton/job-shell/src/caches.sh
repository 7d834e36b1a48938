# shellcheck shell=sh
# Functions of the job shell that connect package managers and compilers to cached directories.
#
# A run may only reuse downloads and compiled dependencies. Many tools store the project's own output in the same
# directories. It is deleted before the tools start, so the result does not depend on how an earlier run has ended.

# use_cache TOOL...: makes each tool use its directory below /workspace/cache, unless the task selects another one.
use_cache() {
  for _cache_tool; do
    "_use_$_cache_tool"
    case $_cache_tool in cargo | crates) export PATH="/workspace/cache/$_cache_tool/bin:$PATH" ;; esac
  done
}

_use_bundler() {
  _set_defaults BUNDLE_USER_CACHE=/workspace/cache/bundler BUNDLE_GLOBAL_GEM_CACHE=true
}

# The official images set CARGO_HOME, so a default would have no effect.
_use_cargo() {
  export CARGO_HOME=/workspace/cache/cargo
}

_use_composer() {
  _set_defaults COMPOSER_CACHE_DIR=/workspace/cache/composer COMPOSER_ALLOW_SUPERUSER=1
}

_use_crates() { :; }

_use_cypress() {
  _set_defaults CYPRESS_CACHE_FOLDER=/workspace/cache/cypress
}

# Go would overlook changes of C headers in other directories, and of programs and servers that a test uses.
# A compiled package contains the paths of its sources.
_use_go() {
  _set_defaults GOMODCACHE=/workspace/cache/go/modules GOCACHE=/workspace/cache/go/build
  # Forget the test results and the project's own packages from earlier runs.
  (cd / && GOCACHE=/workspace/cache/go/build go clean -testcache) || rm -rf /workspace/cache/go/build/*
  [ "${TENON_INCREMENTAL-}" = true ] || grep -rlsE '/workspace/(source|project)/' /workspace/cache/go/build | xargs rm -f
}

_use_gradle() {
  _set_defaults GRADLE_USER_HOME=/workspace/cache/gradle
  rm -rf /workspace/cache/gradle/caches/build-cache-*
}

_use_maven() {
  _set_defaults MAVEN_OPTS=-Dmaven.repo.local=/workspace/cache/maven
  # Forget the modules that earlier runs have installed.
  find /workspace/cache/maven -name maven-metadata-local.xml 2>/dev/null | sed 's,/[^/]*$,,' | tr '\n' '\0' | xargs -0 rm -rf
}

# npm finds a cached archive by the checksum in the lock file, even if the project has deleted or replaced the archive.
_use_npm() {
  _set_defaults npm_config_cache=/workspace/cache/npm
  rm -rf /workspace/cache/npm/_npx
  ! grep -rqs pacote:tarball:file: /workspace/cache/npm/_cacache/index-* || rm -rf /workspace/cache/npm/_cacache
}

# pip identifies a wheel that it has built from a local archive by the path alone. A Git server can lose a commit.
_use_pip() {
  _set_defaults PIP_CACHE_DIR=/workspace/cache/pip
  # Forget the packages that earlier runs have built from these sources.
  grep -rlsE '"url": "file:|"vcs_info"' /workspace/cache/pip/wheels | sed 's,/[^/]*$,,' | xargs rm -rf
}

# Version 11 has renamed the variable.
_use_pnpm() {
  _set_defaults npm_config_store_dir=/workspace/cache/pnpm pnpm_config_store_dir=/workspace/cache/pnpm
}

_use_poetry() {
  _set_defaults POETRY_CACHE_DIR=/workspace/cache/poetry
}

# This deletes the builds of local packages, Git dependencies, the environments of tools, and the lists of releases.
_use_uv() {
  _set_defaults UV_CACHE_DIR=/workspace/cache/uv UV_LINK_MODE=copy
  (! cd /workspace/cache/uv 2>/dev/null || rm -rf sdists-*/path sdists-*/editable sdists-*/git git-* environments-* simple-* flat-index-*)
}

# YARN_CACHE_FOLDER would also replace a cache that the project has committed.
_use_yarn() {
  _set_defaults XDG_CACHE_HOME=/workspace/cache YARN_GLOBAL_FOLDER=/workspace/cache/yarn/berry
  # Forget the local packages of earlier runs.
  rm -rf /workspace/cache/yarn/v*/.tmp /workspace/cache/yarn/berry/cache/*-file-??????????-*.zip
  find /workspace/cache/yarn -maxdepth 6 -name .yarn-metadata.json -exec grep -lE '"reference": "(file:|[./])' {} + 2>/dev/null |
    sed 's,/node_modules/.*,,' | xargs rm -rf
}

# link_cache PATH DIRECTORY: makes a missing path of the project a link to a directory below /workspace/cache.
# Unlike a mount point, a link can be deleted or renamed by the job.
link_cache() {
  [ -d "/workspace/cache/$2" ] && [ ! -e "$1" ] && [ ! -L "$1" ] || return 0
  mkdir -p "$(dirname "$1")"
  ln -s "/workspace/cache/$2" "$1"
  # A rule such as `target/` does not match a link.
  (
    cd "$(dirname "$1")" || exit
    _git=$(git -c 'safe.directory=*' rev-parse --git-dir 2>/dev/null) || exit 0
    mkdir -p "$_git/info"
    printf '\n/%s%s\n' "$(git -c 'safe.directory=*' rev-parse --show-prefix)" "${1##*/}" >> "$_git/info/exclude"
  )
}

# use_compiled_crates PATH: provides the compiled dependencies of earlier runs in Cargo's target directory PATH.
use_compiled_crates() {
  _set_defaults CARGO_BUILD_INCREMENTAL="${TENON_INCREMENTAL:-false}"
  (cd "$(dirname "$1")" && _check_cargo_settings)
  remove_own_crates
  link_cache "$1" target
}

# These files can set variables that the build script of a dependency reads without telling Cargo.
_check_cargo_settings() {
  stamp=/workspace/cache/target/.settings-$(cat .cargo/config* ../.cargo/config* ../../.cargo/config* 2>/dev/null | cksum)
  [ -e "$stamp" ] || [ ! -d "${stamp%/*}" ] || { find "${stamp%/*}" -mindepth 1 -delete; touch "$stamp"; }
}

# remove_own_crates: deletes all files in Cargo's cached output, except those of crates from registries and Git servers.
# `cargo clean` would miss renamed and deleted targets, path dependencies, and files that tests have written.
#
# The paths of a build unit contain its hash, and its `.d` file names the root of its crate first. The run of a build
# script has no such file, so the loop deletes it by the name of its package.
remove_own_crates() (
  [ "${TENON_INCREMENTAL-}" != true ] && cd /workspace/cache/target 2>/dev/null || exit 0
  downloaded='\.d: /[^ ]*/(registry/src|git/checkouts)/[^/ ]*-[0-9a-f]{16}/'
  find . -name 'build_script_*.d' -exec grep -LE "$downloaded" {} + | sed -E 's,[-/][0-9a-f]{16}/.*,,; s,.*/,,' | sort -u |
    while read -r name; do find . \( -path "*/build/$name" -o -name "$name-????????????????" \) -prune -exec rm -rf {} +; done
  find . -name root-output -print -o -name '*.d' -exec grep -lsE "$downloaded" {} + | grep -oE '[0-9a-f]{16}' > .kept || :
  printf '%s\n' ./.rustc_info.json ./.settings- ./CACHEDIR.TAG >> .kept
  find . ! -type d | grep -vFf .kept | tr '\n' '\0' | xargs -0 rm -f
  find . -mindepth 1 -type d -empty ! -path '*/build/*/out*' -delete
)

# install_crate NAME[@VERSION]...: builds programs from crates.io, unless `use_cache crates` provides these versions.
install_crate() (
  # The project's settings do not apply to its tools, which may also need a newer compiler.
  cd / || exit
  unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_BUILD_TARGET CARGO_TARGET_DIR RUSTUP_TOOLCHAIN
  set -- install --locked --root /workspace/cache/crates "$@"
  cargo "$@" || { rustup toolchain install stable --profile minimal --no-self-update && cargo +stable "$@"; }
)
