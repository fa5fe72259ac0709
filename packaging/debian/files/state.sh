# shellcheck shell=sh disable=SC2034 # The scripts that include this file use the variables.
# The package's record of what it has created. The build copies this file into each script that names it, because dpkg
# runs some of them while the package's files are absent.

CONF=/etc/zookeeper/conf
DATA=/var/lib/zookeeper
LOGS=/var/log/zookeeper
UNIT=/usr/lib/systemd/system/zookeeper.service
ENABLED=/etc/systemd/system/multi-user.target.wants/zookeeper.service
DEFAULTS=/etc/default/zookeeper
LOGROTATE=/etc/logrotate.d/zabra
# This directory holds:
#   created      the paths that the package has created, and the word "user"
#   service      exists if the package has set up its service on this host
#   data         the fingerprint of the data, as long as only the service has written it
#   logrotate    the contents that the package gave $LOGROTATE
#   installing   exists until an installation is configured, and has the time of the previous removal
#   unrecorded   exists until an upgrade from a release without this record is configured
#   stopped      exists if a removal has stopped the service
#   defaults     a copy of $DEFAULTS, if java.env reads Debian's files; the server knows this name too
#   own-flags    exists if the removed service had flags that Debian's ZooKeeper would lack
STATE=/var/lib/zabra-package

record() { echo "$1" >>"$STATE/created"; }
was_created() { grep -qsxF "$1" "$STATE/created"; }

as_service() { setpriv --reuid zookeeper --regid "$(id -g zookeeper)" --init-groups env -i PATH="$PATH" "$@"; }

# Prints the commands that print the flags from Debian's files. The server's user may be unable to read $DEFAULTS, and
# a purge of zookeeperd deletes it, so the copy takes its place.
# Usage: flags_script [VARIABLES]
flags_script() {
    printf %s "JAVA_OPTS= JVMFLAGS= SERVER_JVMFLAGS=; [ ! -r $CONF/environment ] || . $CONF/environment >/dev/null; "
    printf %s "for file in $DEFAULTS $STATE/defaults; do [ -r \$file ] || continue; . \$file >/dev/null; break; done; "
    printf %s "printf %s \"${1:-\$JAVA_OPTS}\""
}

save_defaults() { install -m 640 -g "$(id -g zookeeper)" "$1" "$STATE/defaults"; }

fingerprint() { find "$DATA/version-2" -printf '%P %s %C@\n' 2>/dev/null | LC_ALL=C sort | sha256sum; }
is_data_unchanged() { [ -f "$STATE/data" ] && [ "$(cat "$STATE/data")" = "$(fingerprint)" ]; }
