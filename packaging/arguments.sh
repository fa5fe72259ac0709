# What the tests of packages take: [--from EARLIER] [PACKAGE]. Sourced.

# Sets $package, by default the newest in dist/ with such a name, and $earlier, which is empty without --from. Then goes to the top of
# the source. A test that starts itself again in namespaces does so as $TEST, and finds both as they were.
# usage: take_packages PATTERN ARGUMENT...
take_packages() {
  local pattern=$1 top file
  shift
  [[ -z ${TEST_IS_INSIDE:-} ]] || return 0
  TEST="$(realpath "$0")"
  top="$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")"
  earlier=
  if [[ ${1:-} == --from && $# -ge 2 ]]; then
    earlier="$(realpath -e "$2")"
    shift 2
  fi
  if [[ $# -gt 1 || ${1:-} == -* ]]; then
    sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$TEST" >&2
    exit 2
  fi
  package=${1:-}
  if [[ -z $package ]]; then
    for file in "$top"/dist/$pattern; do
      [[ ! $file -nt $package ]] || package=$file
    done
  fi
  package="$(realpath -e "${package:?there is no dist/$pattern: run packaging/build first}")"
  export package earlier
  cd "$top" || exit
}
