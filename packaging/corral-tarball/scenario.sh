# shellcheck shell=bash
# Runs inside the machine that `test` boots. VMs are simulated by network namespaces, so the gateways are real.

echo "== the installation"
# A restrictive umask must not keep QEMU's user out of the data directory.
(umask 077 && /root/before/install)
check_new_installation
[[ $(systemctl show corral --property Wants) != *libvirtd* ]] || fail "the unit would stop libvirt's modular daemons"
documentation="$(systemctl show corral --property Documentation --value)"
[[ -f ${documentation#file://} ]]
if corral doctor >/tmp/findings 2>&1; then fail "corral doctor accepts a host without QEMU"; fi
for advice in 'apt install qemu-system-x86' 'apt install iproute2 nftables' 'apt install dnsmasq-base haproxy'; do
  grep -q "$advice" /tmp/findings || fail "corral doctor does not say '$advice': $(cat /tmp/findings)"
done

echo "== the first start"
apt_install iproute2 nftables dnsmasq-base haproxy iputils-arping conntrack
systemctl stop haproxy
sed -i -e '/^libvirt=/d' -e 's/^kvm=.*/pretend=true/' /etc/corral/corral.conf
mkdir /etc/systemd/system/corral.service.d
printf '[Service]\nEnvironment=CORRAL_TEST_NAMESPACE_GUESTS=1\n' >/etc/systemd/system/corral.service.d/test.conf
systemctl daemon-reload
systemctl enable --now corral
eventually is_serving_after 0
corral net create app
corral run hello --name web --net app
corral lb create web 80 web
DAEMONS=(dnsmasq haproxy)
eventually processes "${DAEMONS[@]}"
# Let HAProxy finish its reloads.
sleep 5
namespaces() { stat --format '%n %d %i' /run/netns/*; }
before="$(namespaces)"
key="$(cat /etc/corral/corral.key)"

survives systemctl restart corral
survives crash
survives /root/new/install
[[ /proc/$(main_process)/exe -ef /usr/local/bin/corral ]] || fail "the service still runs the old binary"
[[ $(namespaces) == "$before" && $(stat --file-system --format %T /run/netns/* | sort -u) == nsfs ]] || fail "a namespace was lost"
[[ $(corral ls) == *web*Running* && $(cat /etc/corral/corral.key) == "$key" ]]

echo "== control: with systemd's default KillMode, the daemons end"
echo KillMode=control-group >>/etc/systemd/system/corral.service.d/test.conf
systemctl daemon-reload
systemctl stop corral
if processes haproxy; then fail "HAProxy is not in the service's control group, so this test shows nothing"; fi
