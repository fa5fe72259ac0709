#!/bin/sh
# Installs programs of one release for the current user. packaging/installer/build fills in the next two values.
set -eu

version=@VERSION@
release_url=@RELEASE_URL@

usage() {
    cat <<END
Installs the programs and man pages of Zabra or Corral $version. Needs no root, and starts no service.

Usage: sh install.sh [--prefix DIR] [--from URL|DIR] [zabra] [corral]

  --prefix DIR     install in DIR/bin and DIR/share/man (default: ~/.local)
  --from URL|DIR   the location of the release's files (default: ${release_url:-the directory of this script})

The default program is zabra.
END
}

# Usage: fail MESSAGE [EXIT_CODE]
fail() {
    printf 'install.sh: %s\n' "$1" >&2
    exit "${2:-1}"
}

# Copies one file of the release into the work directory.
fetch() {
    case $from in
    http://* | https://*)
        if command -v curl >/dev/null; then
            if [ -t 2 ]; then progress=--progress-bar; else progress=--silent; fi
            # A redirect may lead from HTTP to HTTPS, but not back.
            curl "$progress" --show-error --fail --location --proto-redir "=https,${from%%:*}" \
                --connect-timeout 30 --speed-time 60 --output "$work/$1" "$from/$1"
        elif command -v wget >/dev/null; then
            # BusyBox can be built without timeouts, and then crashes on -T.
            case $(wget --help 2>&1) in *-T[\ ,]*) timeout=-T60 ;; *) timeout= ;; esac
            wget -q ${timeout:+"$timeout"} -t 1 -O "$work/$1" "$from/$1"
        else
            fail "cannot download $from/$1; install curl or wget"
        fi || fail "cannot download $from/$1; check the address and the network, and try again"
        ;;
    *) cp -- "$from/$1" "$work/$1" || fail "cannot read $from/$1; --from takes the directory or HTTP(S) URL that has the release's files" ;;
    esac
}

# Downloads, verifies and unpacks one program, and checks that it runs here.
prepare() {
    file=$1-$version-linux-$machine.tar.gz
    expected=$(tr -d '\r' <"$work/SHA256SUMS" | awk -v file="$file" '$2 == file || $2 == "*" file { print $1 }')
    [ -n "$expected" ] || fail "$from/SHA256SUMS lists no $file; check --from, or build $1 from source"
    fetch "$file"
    actual=$(sha256sum <"$work/$file")
    [ "${actual%% *}" = "$expected" ] || fail "$from/$file has the wrong checksum, so nothing was installed; download it again"
    (cd "$work" && tar -xozf "$file" "$1-$version/bin/$1" "$1-$version/share/man") ||
        fail "cannot unpack $file in $prefix/bin; check the free space"
    "$work/$1-$version/bin/$1" --version >"$work/$1.version" ||
        fail "$1 does not run on this system; it needs glibc 2.34 or later, or a build from source"
}

main() {
    prefix=${HOME:+$HOME/.local}
    from=$release_url
    zabra=
    corral=
    while [ $# -gt 0 ]; do
        case $1 in
        --prefix | --from)
            [ -n "${2:-}" ] || fail "$1 needs a value" 2
            if [ "$1" = --prefix ]; then prefix=$2; else from=$2; fi
            shift
            ;;
        --prefix=*) prefix=${1#*=} ;;
        --from=*) from=${1#*=} ;;
        zabra) zabra=zabra ;;
        corral) corral=corral ;;
        -h | --help) usage && exit ;;
        *) fail "unknown argument '$1'; see --help" 2 ;;
        esac
        shift
    done
    [ -n "$corral" ] || zabra=zabra
    case $prefix in
    '') fail "there is no directory to install in; pass --prefix DIR" 2 ;;
    /*) ;;
    # The shell does not expand the tilde in --prefix=~/DIR.
    \~ | \~/*) prefix=$HOME${prefix#?} ;;
    *) prefix=$PWD/$prefix ;;
    esac
    prefix=${prefix%/}
    if [ -z "$from" ]; then
        [ -f "$0" ] || fail "pass the location of the release's files with --from" 2
        from=$(dirname -- "$0")
    fi
    case $from in
    \~ | \~/*) from=$HOME${from#?} ;;
    file://*) from=${from#file://} ;;
    esac
    case $from in *.tar.gz | SHA256SUMS | */SHA256SUMS) from=$(dirname -- "$from") ;; esac
    from=${from%/}

    platform="$(uname -s) $(uname -m)"
    case $platform in
    'Linux x86_64' | 'Linux amd64') machine=x86_64 ;;
    'Linux aarch64' | 'Linux arm64') machine=aarch64 ;;
    *) fail "there is no package for $platform; the packages are for Linux on x86-64 and arm64" ;;
    esac
    [ -z "$corral" ] || [ "$machine" = x86_64 ] || fail "Corral runs only on x86-64, and this system is $platform"

    # A rename within one file system replaces a program atomically, even while it runs. /tmp may also forbid execution.
    umask 022
    for directory in "$prefix/bin" "$prefix/share/man/man1"; do
        { mkdir -p "$directory" && [ -w "$directory" ]; } || fail "cannot write in $directory; choose another directory with --prefix"
    done
    work=$(mktemp -d "$prefix/bin/.install.XXXXXX") || fail "cannot write in $prefix/bin; check the free space"
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    fetch SHA256SUMS
    for program in $zabra $corral; do
        [ ! -d "$prefix/bin/$program" ] || fail "$prefix/bin/$program is a directory; move it, or pass --prefix"
        prepare "$program"
    done
    for program in $zabra $corral; do
        # With -f, a page that another user has installed is replaced too.
        cp -Rf "$work/$program-$version/share/man/." "$prefix/share/man" ||
            fail "cannot write the man pages in $prefix/share/man, so $program was not installed; check the free space"
        mv -f "$work/$program-$version/bin/$program" "$prefix/bin/$program"
        printf 'Installed %s as %s\n' "$(cat "$work/$program.version")" "$prefix/bin/$program" >&2
        [ "$(command -v "$program")" = "$prefix/bin/$program" ] ||
            printf 'To run it by its name, add %s to the start of your PATH.\n' "$prefix/bin" >&2
    done
}

# A truncated download of this script ends inside the braces, and runs nothing.
{ main "$@"; }
