#!/bin/sh
# Downloads a release of Tenon, verifies its checksum and installs it. See docs/start/install.md.
#
# The shell reads the whole block in braces before it runs the first command. An incomplete download
# of this script therefore does nothing.
{
set -eu

RELEASES_URL=https://github.com/tenon-ci/tenon/releases
BUILD_HINT="build Tenon from source: cargo install --locked --git ${RELEASES_URL%/releases} tenon"

print_usage() {
    cat <<EOF
Download a release of Tenon, verify its checksum and install it.

Usage: sh install.sh [OPTIONS]

Options:
  --version VERSION  Install this version, such as 0.1.0 [default: latest]
  --prefix DIR       Install the program in DIR/bin, and the manual pages, shell
                     completions and examples in DIR/share
                     [default: ~/.local, or /usr/local for root]
  --url URL          Download from this mirror of the releases
                     [default: $RELEASES_URL]
  -h, --help         Print this help
EOF
}

# Prints an error and exits. Arguments: error code, message, hint.
fail() {
    printf 'error[install/%s]: %s\n  hint: %s\n' "$1" "$2" "$3" >&2
    if [ "$1" = usage ]; then exit 2; else exit 1; fi
}

# Prints a warning. Arguments: message, hint.
warn() {
    printf 'warning: %s\n  hint: %s\n' "$1" "$2" >&2
}

is_installed() {
    command -v "$1" >/dev/null 2>&1
}

# Sets `version`, `prefix` and `url` from the command line.
parse_options() {
    version=latest prefix='' url=$RELEASES_URL
    while [ $# -gt 0 ]; do
        option=${1%%=*}
        case $1 in
            -h | --help) print_usage; exit 0 ;;
            --version=* | --prefix=* | --url=*) value=${1#*=} ;;
            --version | --prefix | --url) value=${2:-}; [ $# -eq 1 ] || shift ;;
            *) fail usage "unknown option $1" "the options are --version, --prefix, --url and --help" ;;
        esac
        shift
        case $option:$value in
            *: | "$option":--*) fail usage "the option $option needs a value" "--help describes the options" ;;
            --version:*) version=${value#v} ;;
            --prefix:*) prefix=$value ;;
            --url:*) url=${value%/} ;;
        esac
    done
    if ! printf '%s\n' "$version" | grep -Eqx 'latest|[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?'; then
        fail usage "\"$version\" is not a version" "use three numbers, such as --version 0.1.0"
    fi
    case $url in
        http://* | https://*) ;;
        *) fail usage "\"$url\" is not an HTTP address" "the value of --url must begin with https:// or http://" ;;
    esac
}

# Makes `prefix` an absolute path, and checks that the user may install files there.
resolve_prefix() {
    if [ -z "$prefix" ] && [ "$(id -u)" = 0 ]; then prefix=/usr/local; fi
    case $prefix in
        /*) ;;
        # The shell does not expand the tilde in `--prefix=~/tools`.
        '' | \~ | \~/*)
            [ -n "${HOME:-}" ] || fail usage "the variable HOME is not set" "select a directory with --prefix DIR"
            prefix=${prefix:-\~/.local}
            prefix=$HOME${prefix#?}
            ;;
        *) prefix=$PWD/$prefix ;;
    esac
    prefix=${prefix%/}
    for directory in "$prefix/bin" "$prefix/share"; do
        while [ ! -e "$directory" ]; do directory=$(dirname "$directory"); done
        if [ ! -d "$directory" ] || [ ! -w "$directory" ]; then
            fail not-writable "cannot install in $prefix, because $directory is not a writable directory" \
                "select another directory with --prefix DIR"
        fi
    done
    if [ -d "$prefix/bin/tenon" ]; then
        fail not-writable "cannot install the program, because $prefix/bin/tenon is a directory" \
            "move this directory, or select another one with --prefix DIR"
    fi
}

# Sets `architecture` to the name that the archives of a release use for this machine.
detect_architecture() {
    if [ "$(uname -s)" != Linux ]; then
        fail unsupported-system "Tenon runs only on Linux, but this system is $(uname -s)" \
            "install Tenon in a Linux virtual machine, or in WSL 2 on Windows"
    fi
    case $(uname -m) in
        x86_64 | amd64) architecture=x86_64 ;;
        aarch64 | arm64) architecture=aarch64 ;;
        *) fail unsupported-architecture "releases exist for x86-64 and ARM64, but this machine is $(uname -m)" "$BUILD_HINT" ;;
    esac
}

check_tools() {
    is_installed curl || is_installed wget || fail missing-tool "neither curl nor wget is installed" "install one of them"
    for tool in sha256sum tar gzip mktemp find; do
        is_installed "$tool" || fail missing-tool "the program $tool is not installed" "install $tool with your package manager"
    done
}

# Downloads a URL to a file. Returns 1 if the server responds with the status 404, and exits after
# any other error.
download() {
    if is_installed curl; then
        # A download that starts with HTTPS must not be redirected to HTTP.
        curl --fail --silent --show-error --location --proto-redir "=https,${1%%:*}" --retry 2 \
            --connect-timeout 20 --speed-limit 1 --speed-time 60 --output "$2" "$1" 2>"$work/error" && return
    else
        # No timeout is set, because the option -T crashes some builds of BusyBox.
        wget -O "$2" "$1" 2>"$work/error" && return
    fi
    if grep -Eiq '(error:?|HTTP/[0-9.]+) 404' "$work/error"; then return 1; fi
    fail download "cannot download $1: $(grep . "$work/error" | tail -n 1)" \
        "check your network connection, and run the script again"
}

# Downloads the checksums of the release. Sets `archive`, `checksum` and the exact `version`.
find_release() {
    if [ "$version" = latest ]; then
        download "$url/latest/download/SHA256SUMS" "$work/SHA256SUMS" ||
            fail no-release "no release was found at $url" "$BUILD_HINT"
    else
        download "$url/download/v$version/SHA256SUMS" "$work/SHA256SUMS" ||
            fail unknown-version "version $version of Tenon does not exist" "$url lists all versions"
    fi
    suffix=-linux-$architecture.tar.gz
    line=$(grep -Ex "[0-9a-f]{64}  tenon-[0-9A-Za-z.-]+$suffix" "$work/SHA256SUMS" | head -n 1)
    [ -n "$line" ] || fail no-archive "the checksum file of the release lists no archive for $architecture" "$BUILD_HINT"
    checksum=${line%% *} archive=${line##* }
    if [ "$version" = latest ]; then
        version=${archive#tenon-}
        version=${version%"$suffix"}
    fi
}

# Downloads, verifies and extracts the archive. Sets `files` to the directory with its content.
fetch_archive() {
    echo "Downloading Tenon $version for $architecture"
    download "$url/download/v$version/$archive" "$work/$archive" ||
        fail no-archive "the file $url/download/v$version/$archive does not exist" "select another release with --version"
    actual=$(sha256sum <"$work/$archive")
    if [ "${actual%% *}" != "$checksum" ]; then
        fail checksum "$archive is incomplete or was modified: its SHA-256 checksum is ${actual%% *}, but the release lists $checksum" \
            "nothing was installed; run the script again, and report the error if it persists"
    fi
    files=$work/${archive%.tar.gz}
    if ! tar -xozf "$work/$archive" -C "$work" || [ ! -f "$files/bin/tenon" ]; then
        fail extract "cannot extract the program from $archive" "check the free space in $work, or set TMPDIR to another directory"
    fi
}

fail_to_write() {
    fail not-writable "cannot write $1" "check the permissions and the free space, or select another directory with --prefix DIR"
}

# Copies the program to a temporary file next to its destination, and checks that it runs there.
stage_program() {
    { mkdir -p "$prefix/bin" && staged=$(mktemp "$prefix/bin/.tenon.XXXXXX") &&
        cp "$files/bin/tenon" "$staged" && chmod 755 "$staged"; } || fail_to_write "$prefix/bin/tenon"
    output=$("$staged" --version 2>&1 </dev/null) && return
    needed=$(printf '%s\n' "$output" | sed -n 's/.*GLIBC_\([0-9.]*\).* not found.*/\1/p' | sort -t . -k 1,1n -k 2,2n | tail -n 1)
    if [ -n "$needed" ]; then
        present=$(getconf GNU_LIBC_VERSION 2>/dev/null) || present="an older version"
        fail old-c-library "Tenon $version needs the C library glibc $needed or later, but this machine has $present" "$BUILD_HINT"
    fi
    case $output in
        *'not found'* | *'No such file'*)
            fail missing-library "Tenon needs the libraries glibc and libgcc, but cannot load them on this machine: $output" \
                "install these libraries, or use the container image on systems without glibc, such as Alpine Linux" ;;
        *) fail cannot-run "the downloaded program does not run in $prefix/bin: $output" \
            "select a directory that allows programs to run with --prefix DIR" ;;
    esac
}

# Installs all files. The program is replaced last and with a single rename, so that a failed
# installation keeps the previous program, and running processes are not affected.
install_files() {
    previous=$("$prefix/bin/tenon" --version 2>/dev/null </dev/null) || previous=''
    (cd "$files" && find share -type f) >"$work/list"
    while IFS= read -r file; do
        { [ -d "$prefix/${file%/*}" ] || mkdir -p "$prefix/${file%/*}"; } || fail_to_write "$prefix/$file"
        mv -f "$files/$file" "$prefix/$file" || fail_to_write "$prefix/$file"
    done <"$work/list"
    sync "$staged" 2>/dev/null || true
    mv -f "$staged" "$prefix/bin/tenon" || fail_to_write "$prefix/bin/tenon"
    echo "Installed Tenon $version as $prefix/bin/tenon${previous:+ (replaces $previous)}"
}

# Warns if the command `tenon` does not start the new program, and prints a first command to try.
print_next_steps() {
    program=$prefix/bin/tenon
    found=$(command -v tenon) || found=''
    if [ -n "$found" ] && [ "$(readlink -f "$found")" = "$(readlink -f "$program")" ]; then
        program=tenon
    elif [ -n "$found" ]; then
        warn "the command tenon still starts another installation, $found" \
            "remove that file, or put $prefix/bin at the beginning of your PATH"
    else
        warn "$prefix/bin is not in your PATH" \
            "add this line to ~/.profile: export PATH=\"$prefix/bin:\$PATH\""
    fi
    printf 'Run a first pipeline:\n  %s run -f %s\n' \
        "$(quote "$program")" "$(quote "$prefix/share/doc/tenon/examples/hello.yaml")"
}

# Prints a path as a word for the shell.
quote() {
    case $1 in
        *[!A-Za-z0-9/._-]*) printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")" ;;
        *) printf %s "$1" ;;
    esac
}

parse_options "$@"
detect_architecture
check_tools
resolve_prefix
staged=''
work=$(mktemp -d) || fail not-writable "cannot create a temporary directory" "set TMPDIR to a writable directory"
trap 'rm -rf "$work" ${staged:+"$staged"}' EXIT
trap 'exit 1' HUP INT TERM
find_release
fetch_archive
stage_program
install_files
print_next_steps
}
