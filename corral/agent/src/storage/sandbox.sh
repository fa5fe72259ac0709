#!/bin/sh
# Fills a new mount namespace, and runs a command in it. The lists have one path per line.
# Usage: sandbox.sh DIRECTORIES FILES COPIED_FILES FSTAB COMMAND...
# shellcheck disable=SC2086 # The lists are split on purpose.
set -euf
trap 'exit 125' EXIT
IFS='
'
# Every host has this directory, and no image is stored below it.
mount -n -t tmpfs -o size=256k,mode=755 sandbox /sys
# QEMU looks for its modules with access(2), which ignores capabilities.
umask 022
mkdir -p $1
for file in $2; do : >"$file"; done
number=0
for file in $3; do
    printenv "SANDBOX_COPY_$number" >"$file"
    unset "SANDBOX_COPY_$number"
    number=$((number + 1))
done
printf %s "$4" >/sys/fstab
mount -n -a -T /sys/fstab
shift 4
exec "$@"
