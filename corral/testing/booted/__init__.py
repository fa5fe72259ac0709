"""Scenarios on hosts that boot Debian 13 under QEMU, with systemd, cgroup v2, AppArmor and KVM."""
