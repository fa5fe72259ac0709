# shellcheck shell=bash
# Shared by the scenarios that run inside the machine of machine.sh.
set -Eeuo pipefail
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8

fail() {
  echo "FAILED: $*" >&2
  journalctl --no-pager --lines 30 --unit corral >&2 || true
  exit 1
}
trap 'fail "line $LINENO: $BASH_COMMAND"' ERR

apt_install() {
  apt-get install -y --no-install-recommends "$@" >/tmp/apt.log 2>&1 || fail "$(tail /tmp/apt.log)"
}

# Retries a command for two minutes.
eventually() {
  local deadline=$((SECONDS + 120))
  until "$@" >/tmp/attempt.log 2>&1; do
    ((SECONDS < deadline)) || fail "$*: $(cat /tmp/attempt.log)"
    sleep 0.5
  done
}

main_process() { systemctl show corral --property MainPID --value; }

# Succeeds if the service runs as another process than PID, and the host's agent has reported since then.
is_serving_after() {
  [[ $(main_process) != "$1" ]] && grep -q "\"process\":$(main_process)[,}]" /var/lib/corral/api.json &&
    [[ $(corral hosts --json) == *'"state": "Up"'* ]]
}

# Prints the ids of the processes with these names.
processes() {
  local name
  for name in "$@"; do
    # grep fails if any other process exits in the meantime.
    { grep -lsx -- "${name:0:15}" /proc/[0-9]*/comm || true; } | cut -d/ -f3 | grep . || return 1
  done
}

# Runs a command that restarts the service. Checks that the processes named in $DAEMONS are the same afterwards.
survives() {
  local before old
  echo "== $*"
  before="$(processes "${DAEMONS[@]}")"
  old="$(main_process)"
  "$@"
  eventually is_serving_after "$old"
  # Give the agent time to replace the daemons, if it were to do so.
  sleep 3
  [[ $(processes "${DAEMONS[@]}") == "$before" ]] || fail "$* ended or replaced one of: ${DAEMONS[*]}"
}

crash() { kill -KILL "$(main_process)"; }
hang_up() { kill -HUP "$(main_process)"; }

check_new_installation() {
  [[ $(systemctl is-enabled corral || true) == disabled && $(main_process) == 0 ]] || fail "the service starts unconfigured"
  [[ $(stat -c '%U %a' /etc/corral/corral.key) == "root 600" ]] || fail "the key is not private"
  [[ $(stat -c '%U %a' /var/lib/corral) == "root 711" ]] || fail "the data directory has the wrong permissions"
  compgen -G '/usr/share/man/man1/corral-setup.1*' >/dev/null || [[ -s /usr/local/share/man/man1/corral-setup.1 ]] ||
    fail "the man pages are missing"
  [[ $(systemd-analyze verify corral{,-guests}.service 2>&1) != *corral* ]] || fail "$(systemd-analyze verify corral{,-guests}.service 2>&1)"
}
