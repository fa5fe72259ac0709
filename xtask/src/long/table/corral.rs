//! The pieces that test Corral. Its scripts install QEMU, libvirt and Ceph themselves.

use crate::long::piece::{Build, Piece};

/// The nextest filter for the tests that need the `corral` binary of an earlier release.
const UPGRADES: &str = "package(corral)&test(/^(secrets::)?upgrade::/)";
/// The upgrade tests that also apply to `2d030332`. The others enable a feature that it already has.
const RECENT_UPGRADES: &str = "package(corral)&test(/^upgrade::(controller_running|rolling_upgrade)/)";
/// The nextest filter for the tests of networks, storage and clusters with `cs`, Libcloud and Ansible, and of
/// monitoring with Prometheus.
const CLOUDSTACK_CLIENTS: &str = "package(corral)&test(/^((network|storage)_clients|topology|monitoring)::/)";
/// The nextest filter for the tests of the driver against a real Ceph cluster.
const CEPH: &str = "package(corral-agent)&test(/^storage::ceph::tests::/)";
/// The nextest filter for the deployments during which Corral's processes are killed.
const KILLS: &str = "package(corral)&test(/^retries::/)";

/// The tests that this area runs, and that the `external` area therefore leaves out.
pub(super) const TEST_FILTERS: [&str; 4] = [UPGRADES, CLOUDSTACK_CLIENTS, CEPH, KILLS];

/// The name of a piece, and the scenarios that it passes to a script.
pub(super) type Group = (&'static str, &'static str);

pub(super) const GUEST_ROUNDS: &str = "hello grub crashes files long_log firmware uefi hardware volumes \
    many_volumes ceph_pause full_disk state_disk hang network spoofing overlay metrics cs";

/// `control` ends the script, so it must be the last round of its group.
pub(super) const HOSTS_ROUNDS: [Group; 5] = [
    ("faults", "adopt move cut pause power"),
    ("consoles", "consoles keys"),
    ("disks", "disks"),
    ("migration", "uefi capture"),
    ("storage", "restore origin control"),
];

pub(super) const MOVES_ROUNDS: [Group; 6] = [
    ("tour", "tour migrate"),
    ("kills", "agent_dies libvirtd_dies target_dies"),
    ("pauses", "target_full pause guest_dies"),
    ("migration", "failover receiver_dies placements"),
    ("ceph", "ceph"),
    ("control", "control host_full"),
];

pub(super) const NETWORK_SCENARIOS: [Group; 12] = [
    (
        "guests/traffic",
        "guests.shared_network guests.overlapping_networks guests.migration guests.stale_guest",
    ),
    ("guests/fences", "guests.spoofing guests.tunnel_ports guests.cluster_ports guests.exit_during_start"),
    ("guests/groups", "guests.security_groups guests.address_reuse guests.migration_grace"),
    ("guests/changes", "guests.hot_plug guests.outages guests.filter_swaps guests.removal"),
    (
        "gateways/services",
        "gateways.dhcp_and_dns gateways.nat_and_firewall gateways.egress gateways.balancers \
         gateways.metrics",
    ),
    (
        "gateways/reloads",
        "gateways.health_survives_reloads gateways.member_changes_fail_no_request gateways.draining \
         gateways.reloads_are_bounded",
    ),
    (
        "gateways/setup",
        "gateways.addresses_of_the_shared_network gateways.single_host gateways.no_proxy_arp \
         gateways.unusable_haproxy gateways.missing_uplink",
    ),
    ("gateways/failover", "gateways.lifecycle gateways.failover gateways.gateway_cut_from_ensemble"),
    (
        "gateways/fences",
        "gateways.yield_fence gateways.yield_fence_control gateways.silenced_gateway_is_replaced",
    ),
    ("health", "health.nat_is_restored health.lost_nat_is_reported health.dead_uplink health.silent_router"),
    (
        "encryption/tunnel",
        "encryption.new_cloud_sends_no_plaintext encryption.running_cloud_switches_over \
         encryption.tunnel_outlives_corral_and_fails_closed encryption.failing_nft_opens_nothing",
    ),
    (
        "encryption/hosts",
        "encryption.listed_host_with_a_wrong_key_gets_nothing encryption.host_without_wireguard \
         encryption.hosts_with_ipv6_addresses encryption.api_beyond_loopback",
    ),
];

pub(super) const STORAGE_SCENARIOS: [Group; 10] = [
    (
        "volumes/attach",
        "volumes.attach_and_grow_local volumes.attach_and_grow_nbd volumes.attach_and_grow_ceph",
    ),
    ("volumes/snapshots", "volumes.snapshots_local volumes.snapshots_nbd volumes.snapshots_ceph"),
    (
        "volumes/uploads",
        "volumes.upload_and_download_local volumes.upload_and_download_nbd \
         volumes.upload_and_download_ceph volumes.upload_from_file",
    ),
    ("volumes/moves", "volumes.live_moves volumes.moves_stay_thin volumes.offline_moves"),
    (
        "volumes/migration",
        "volumes.migration_with_all_kinds volumes.failover_with_volumes volumes.interrupted_moves",
    ),
    ("volumes/hung", "volumes.hung_ceph volumes.hung_storage_host"),
    ("volumes/full", "volumes.full_ceph volumes.full_file_system"),
    (
        "volumes/storage-host",
        "volumes.storage_host_killed volumes.storage_host_reset volumes.storage_path_broken",
    ),
    ("faults/campaign", "faults.campaign"),
    ("faults/control", "faults.control"),
];

const DRILL_SEEDS: usize = 20;

/// The files that Corral's scripts share.
const SCRIPT_LIBRARY: [&str; 3] =
    ["corral/testing/libvirt.sh", "corral/testing/image", "corral/testing/ceph-rig"];

pub(super) fn pieces() -> Vec<Piece> {
    [tests(), networks(), guests(), storage(), clouds()].concat()
}

fn tests() -> Vec<Piece> {
    let nextest = |filter| format!("cargo nextest run --locked --run-ignored=all -E {filter}");
    let template = Piece::template().build(Build::Debug).crates(&["zabra"]).nextest("").tests(&["corral"]);
    let upgrade = |release, filter| {
        let command = format!("env CORRAL_OLD_BIN={{built}}/{release}/corral {}", nextest(filter));
        template
            .run(format!("corral/upgrade/{release}"), command)
            .build(Build::Earlier { release, name: "corral" })
    };
    let clients = template
        .run("corral/clients", nextest(CLOUDSTACK_CLIENTS))
        .cloudstack_clients()
        .programs(&["prometheus"]);
    let ceph = Piece::template()
        .run("corral/ceph", nextest(CEPH))
        .root()
        .prepare("corral/testing/ceph-rig install")
        .nextest("")
        .tests(&["corral-agent"])
        .paths(&SCRIPT_LIBRARY);
    [
        upgrade("e200f0f", UPGRADES).partitions("count", 3),
        vec![upgrade("2d030332", RECENT_UPGRADES), template.run("corral/retries", nextest(KILLS))],
        clients.partitions("count", 2),
        ceph.partitions("count", 4),
    ]
    .concat()
}

fn script_template() -> Piece {
    Piece::template().root().programs(&["ip", "python3"]).build(Build::Debug).crates(&["corral"])
}

fn grouped(template: &Piece, area: &str, script: &'static str, groups: &[Group]) -> Vec<Piece> {
    let piece = |(name, scenarios): &Group| {
        template.run(format!("corral/{area}/{name}"), format!("{script} {scenarios}")).paths(&[script])
    };
    groups.iter().map(piece).collect()
}

fn networks() -> Vec<Piece> {
    let template = script_template()
        .programs(&["arping", "busybox", "conntrack", "dnsmasq", "haproxy", "nft", "wg", "wireguard-go"])
        .paths(&["corral/testing/networks"]);
    grouped(&template, "network", "corral/testing/network", &NETWORK_SCENARIOS)
}

fn guests() -> Vec<Piece> {
    let template = script_template().paths(&SCRIPT_LIBRARY).paths(&[
        "corral/testing/cloud-init",
        "corral/testing/console-user",
        "corral/testing/talker",
        "corral/testing/write-cache",
        "corral/testing/writers",
    ]);
    let rounds: Vec<_> = GUEST_ROUNDS.split_whitespace().map(|round| (round, round)).collect();
    let guest = template.clone().paths(&["corral/testing/cs", "corral/testing/clients.txt"]);
    [
        grouped(&guest, "guest", "corral/testing/guest", &rounds),
        grouped(&template, "hosts", "corral/testing/hosts", &HOSTS_ROUNDS),
        grouped(&template, "moves", "corral/testing/moves", &MOVES_ROUNDS),
    ]
    .concat()
}

fn storage() -> Vec<Piece> {
    let script = "corral/testing/storage/run";
    let template = script_template()
        .prepare("corral/testing/ceph-rig install")
        .paths(&SCRIPT_LIBRARY)
        .paths(&["corral/testing/storage", "corral/testing/networks"]);
    let mut pieces = grouped(&template, "storage", script, &STORAGE_SCENARIOS);
    let undelete = format!("{script} drills --steps deploy:ceph,stop,undelete");
    pieces.push(template.run("corral/drills/undelete", undelete).crates(&["zabra"]));
    // A seed takes up to five minutes, so each of the two clouds gets only one.
    for first in (1..=DRILL_SEEDS).step_by(2) {
        let name = format!("corral/drills/{first:02}-{:02}", first + 1);
        let command = format!("{script} drills --seed {first} --seeds 2 --jobs 2");
        pieces.push(template.run(name, command).crates(&["zabra"]));
    }
    pieces
}

fn clouds() -> Vec<Piece> {
    vec![
        script_template()
            .run("corral/fleet", "corral/testing/fleet")
            .paths(&["corral/testing/fleet", "corral/testing/many"]),
        script_template().run("corral/tutorial", "corral/testing/tutorial").paths(&[
            "corral/testing/tutorial",
            "docs/corral/tutorial.md",
            "packaging",
        ]),
    ]
}
