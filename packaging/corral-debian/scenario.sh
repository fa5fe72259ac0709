# shellcheck shell=bash
# Runs inside the machine that `test` boots.

config=/etc/corral/corral.conf

echo "== a purge of an unused installation leaves only the key"
apt_install /root/before.deb wireguard-go
check_new_installation
dpkg --purge corral
[[ $(ls /etc/corral) == corral.key && ! -e /var/lib/corral ]]
key="$(cat /etc/corral/corral.key)"

echo "== the package leaves alone a configuration, a data directory and a service that it did not create"
cp /root/corral.conf "$config"
chmod 640 /etc/corral/corral.key
install -d -m 711 /var/lib/corral
printf '[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n' >/root/corral.service
for unit in "" /root/corral.service; do
  [[ -z $unit ]] || { cp "$unit" /etc/systemd/system && systemctl enable --now corral; }
  files() { find /etc/corral /var/lib/corral /etc/systemd -path '*corral*' -printf '%p %m %u %g %s\n' | sort && main_process; }
  before="$(files)"
  dpkg --install /root/corral.deb
  dpkg --install /root/corral.deb
  dpkg --purge corral
  [[ $(files) == "$before" ]] || fail "$(diff <(echo "$before") <(files))"
done
systemctl disable --now corral
rm -r "$config" /var/lib/corral /etc/systemd/system/corral.service
chmod 600 /etc/corral/corral.key
apt_install /root/before.deb
check_new_installation

echo "== corral doctor"
eventually virsh version
# The machine has no /dev/kvm. Everything else that a host needs must have come with the dependencies.
if corral doctor >/tmp/findings 2>&1; then fail "corral doctor misses that there is no KVM"; fi
grep -q 'fix the errors in: kvm$' /tmp/findings || fail "$(cat /tmp/findings)"
ip link add uplink up type bridge
ip address add 10.99.0.1/24 dev uplink
if corral setup --hosts 10.99.0.1 --only agent,api,controller,storage >/tmp/findings 2>&1; then fail "corral setup needs no KVM"; fi
grep -q 'corral setup --emulate' /tmp/findings || fail "$(cat /tmp/findings)"
check_new_installation
sed -i 's/^kvm=.*/kvm=false/' "$config"
host_state() { ip -brief link && ip netns list && nft list ruleset && virsh net-list --all && ls -A /var/lib/corral; }
before="$(host_state)"
corral doctor | tee /tmp/findings
[[ $(host_state) == "$before" ]] || fail "corral doctor has changed the host"
for check in qemu libvirt nat overlay gateways encryption exports address ports firewall data key; do
  grep -q "^ok  *$check " /tmp/findings || fail "the check $check is not ok"
done
grep -q "libvirt $(virsh --version), QEMU " /tmp/findings
grep -q '^optional  *ceph ' /tmp/findings
grep -q '^optional  *uefi ' /tmp/findings
nft 'table inet closed { chain input { type filter hook input priority 0; policy drop; }; }'
[[ $(corral doctor) == *"inet closed input"*"UDP 8097"* ]]
nft delete table inet closed

echo "== an invalid configuration stops the service for good"
echo jion=10.99.0.2 >>"$config"
systemctl start corral || true
eventually systemctl is-failed corral
[[ $(systemctl show corral --property NRestarts --value) == 0 ]]
sed -i /^jion=/d "$config"

echo "== the first start"
sed -i 's/^kvm=.*/kvm=true/' "$config"
[[ $(corral setup --emulate) == *"Corral is ready." && $(systemctl is-enabled corral) == enabled ]]
eventually is_serving_after 0
process="$(main_process)"
corral setup --hosts 10.99.0.1 --emulate
[[ $(main_process) == "$process" && $(corral setup --hosts 10.99.0.2 2>&1 || true) == *"already belongs to a cloud"* ]]
qemu-img create -q -f qcow2 /tmp/empty.qcow2 16M
corral volume upload kept /tmp/empty.qcow2
corral image add empty /tmp/empty.qcow2
DAEMONS=(qemu-storage-daemon)
if [[ $(ip -details link) != *wireguard* ]]; then DAEMONS+=(wireguard-go); fi
eventually processes "${DAEMONS[@]}"
corral doctor >/tmp/findings || fail "$(cat /tmp/findings)"
[[ $(setpriv --reuid nobody --regid nogroup --clear-groups corral ls 2>&1 || true) == *"use sudo"* ]]
settings="$(cat "$config")"

survives systemctl restart corral
survives crash
survives hang_up
survives apt_install /root/corral.deb
[[ /proc/$(main_process)/exe -ef /usr/bin/corral ]] || fail "the service still runs the old binary"
[[ $(corral volume ls) == *kept* && $(cat "$config") == "$settings" ]]

echo "== an upgrade does not stop a service that would refuse its key"
process="$(main_process)"
chmod 640 /etc/corral/corral.key
[[ $(dpkg --install /root/corral.deb 2>&1) == *"was not restarted"* && $(main_process) == "$process" ]]
chmod 600 /etc/corral/corral.key

echo "== corral-guests does nothing while the host is not shutting down"
daemons="$(processes "${DAEMONS[@]}")"
systemctl is-active corral-guests
systemctl restart corral-guests
[[ $(processes "${DAEMONS[@]}") == "$daemons" && $(systemctl show corral --property CPUWeight --value) == 1000 ]]

echo "== a restart of libvirt leaves Corral running, and an upgrade leaves it stopped"
process="$(main_process)"
systemctl restart libvirtd
[[ $(main_process) == "$process" ]]
daemons="$(processes "${DAEMONS[@]}")"
systemctl stop corral
[[ $(systemctl show corral --property Result --value) == success ]]
corral doctor >/tmp/findings || fail "$(cat /tmp/findings)"
dpkg --install /root/corral.deb >/dev/null
[[ $(main_process) == 0 ]]
systemctl start corral
eventually is_serving_after 0

echo "== removal and purge"
disks="$(sha256sum /var/lib/corral/{volumes,images}/*.qcow2)"
dpkg --remove corral
[[ ! -e /usr/bin/corral && $(main_process) == 0 ]]
dpkg --purge corral
[[ -z $(find /etc/systemd /usr /var/lib/systemd -name '*corral*') ]] || fail "the purge leaves files of the package"
sha256sum --check --quiet <<<"$disks"
[[ $(cat /etc/corral/corral.key) == "$key" && $(cat "$config") == "$settings" ]]
[[ $(processes "${DAEMONS[@]}") == "$daemons" ]]

echo "== a new installation resumes the cloud"
apt_install /root/corral.deb
systemctl start corral
eventually is_serving_after 0
[[ $(corral volume ls) == *kept* && $(processes "${DAEMONS[@]}") == "$daemons" ]]
