#!/bin/sh
# cloud-init runs this boot hook in the guest at every boot, before its modules. Corral puts the variables `private` and
# `public` (the VM's Ed25519 host key) after the first line.
#
# The cloud-config key `ssh_keys` would be shorter, but with it cloud-init generates no RSA and ECDSA keys, and a reset of
# the VM's SSH keys would overwrite the host key of an existing guest.
# shellcheck disable=SC2154
instance=/var/lib/cloud/instance
key=/etc/ssh/ssh_host_ed25519_key

# Every module that runs once for each instance leaves a semaphore. A copy of another VM's disk is a new instance.
for semaphore in "$instance"/sem/config_*; do
    [ ! -e "$semaphore" ] || exit 0
done

# Prints the value of a top-level key. The user's cloud-config comes last, because it overrides the image's.
setting() {
    cat /etc/cloud/cloud.cfg /etc/cloud/cloud.cfg.d/*.cfg $instance/cloud-config.txt 2>/dev/null |
        grep -E "^$1:" | tail -n 1
}
[ -z "$(setting ssh_keys)" ] || exit 0

# The module `ssh` deletes the image's keys, and then generates the missing ones. The deletion happens here instead.
if ! setting ssh_deletekeys | grep -qiE ': *(false|no|off|0)'; then
    rm -f /etc/ssh/ssh_host_*key*
    # cloud-init writes both files again at each boot.
    printf '\n%s\n' 'ssh_deletekeys: false' >>/run/cloud-init/cloud.cfg
    [ ! -f $instance/cloud-config.txt ] || sed -i 's/^ssh_deletekeys:.*/ssh_deletekeys: false/' $instance/cloud-config.txt
fi

[ ! -e $key ] || exit 0
mkdir -p /etc/ssh
printf '%s\n' "$public" >$key.pub
chmod 644 $key.pub
umask 077
printf '%s' "$private" >$key
if command -v restorecon >/dev/null; then
    restorecon $key $key.pub
fi
# A power failure must not leave an empty key next to the semaphores.
sync
