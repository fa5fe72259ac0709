//! The pieces that test Corral. Its rig installs QEMU, libvirt and Ceph itself.

use super::common::suite;
use crate::long::piece::{Build, Piece, Prerequisite};
use crate::long::release::PREVIOUS;
use crate::tags::Suite;

/// The name of a piece, a module of `corral/testing/run`, and the scenarios that the piece runs from that module.
type Group = (&'static str, &'static str, &'static str);

const NETWORKS: [Group; 33] = [
    ("guests/traffic", "guests", "shared_network overlapping_networks migration stale_guest"),
    ("guests/fences", "guests", "spoofing tunnel_ports cluster_ports exit_during_start"),
    ("guests/groups", "guests", "security_groups address_reuse migration_grace"),
    ("guests/changes", "guests", "hot_plug outages filter_swaps removal"),
    ("isolation/defaults", "isolation", "defaults api_port"),
    ("isolation/switch", "isolation", "switch distrust exceptions fails_closed"),
    ("isolation/strict", "isolation", "strict_cloud tunnel"),
    ("isolation/groups", "isolation", "link_local nat_reuse revocation balanced_group"),
    ("gateways/services", "gateways", "dhcp_and_dns nat_and_firewall egress balancers metrics"),
    (
        "gateways/reloads",
        "gateways",
        "health_survives_reloads member_changes_fail_no_request draining reloads_are_bounded",
    ),
    (
        "gateways/setup",
        "gateways",
        "addresses_of_the_shared_network single_host no_proxy_arp unusable_haproxy missing_uplink",
    ),
    (
        "balancers/accounts",
        "balancers",
        "accounts_are_independent health_checks_send_a_host common_process_is_ended",
    ),
    ("balancers/tls", "tls", "replacement inputs_and_refusals headers"),
    ("gateways/failover", "gateways", "lifecycle failover gateway_cut_from_ensemble"),
    ("gateways/fences", "gateways", "yield_fence yield_fence_control silenced_gateway_is_replaced"),
    ("ipv6/traffic", "ipv6", "autoconfiguration firewall tiers without_agent"),
    ("ipv6/fences", "ipv6", "spoofing failover isolation limits address_reuse"),
    ("metadata/identity", "metadata", "own_data migration address_reuse cut_from_ensemble without_overlay"),
    ("metadata/access", "metadata", "outsiders host_ports limits real_cloud_init"),
    ("limits/nics", "limits", "nic_rates fails_closed connections"),
    ("limits/gateways", "limits", "defaults gateway_rates daemons shared_gateway"),
    ("ssh", "ssh", "networks tiers clients host_key logins"),
    ("vpcs", "vpcs", "acls public_addresses tiers_come_and_go isolation failover"),
    ("health", "health", "nat_is_restored lost_nat_is_reported lost_filter_rules dead_uplink silent_router"),
    (
        "paths/gateways",
        "paths",
        "deleted_rules_end_streams gateways_own_host addresses_of_hosts rules_reach_additional_nics",
    ),
    ("lan/traffic", "lan", "addresses migration filters docker bridge_down lost_link copied_host"),
    ("lan/fence", "lan", "failover kernel_fence"),
    ("restored", "restored", "guests_stay_reachable"),
    ("kept-macs", "kept_macs", "imported_guest"),
    ("paths/guests", "paths", "additional_nics_get_no_router segments_fit unicast_arp dhcp_checksum"),
    (
        "secondary",
        "secondary",
        "floating_address migration_and_fencing groups_and_reuse gateway_rules accounts connection_limit",
    ),
    (
        "encryption/tunnel",
        "encryption",
        "new_cloud_sends_no_plaintext running_cloud_switches_over \
         tunnel_outlives_corral_and_fails_closed failing_nft_opens_nothing",
    ),
    (
        "encryption/hosts",
        "encryption",
        "listed_host_with_a_wrong_key_gets_nothing host_without_wireguard hosts_with_ipv6_addresses \
         unencrypted_cloud api_beyond_loopback",
    ),
];

const HISTORIES: [Group; 4] = [
    ("recoveries", "histories", "recovery_on_former_voter returning_majority late_network"),
    ("restores", "histories", "former_voter restored_state absent_host"),
    ("careless/minority", "careless", "minority"),
    ("careless/majority", "careless", "majority"),
];

const STORAGE: [Group; 17] = [
    ("volumes/attach", "volumes", "attach_and_grow_local attach_and_grow_nbd attach_and_grow_ceph"),
    ("volumes/snapshots", "volumes", "snapshots_local snapshots_nbd snapshots_ceph"),
    (
        "volumes/uploads",
        "volumes",
        "upload_and_download_local upload_and_download_nbd upload_and_download_ceph upload_from_file",
    ),
    ("volumes/moves", "volumes", "live_moves moves_stay_thin offline_moves"),
    ("volumes/migration", "volumes", "migration_with_all_kinds failover_with_volumes interrupted_moves"),
    ("volumes/uefi", "volumes", "uefi_variables"),
    ("volumes/hung", "volumes", "hung_ceph hung_storage_host"),
    ("volumes/full", "volumes", "full_ceph full_file_system"),
    ("volumes/overcommit", "volumes", "revert_needs_only_its_bytes full_overcommitted_host"),
    ("volumes/storage-host", "volumes", "storage_host_killed storage_host_reset storage_path_broken"),
    ("durability", "durability", "storage_host_crashes direct_io no_delay pivot_to_local_file"),
    ("rollback", "durability", "missing_mount storage_host_goes_back"),
    ("hung-daemon", "durability", "hung_daemon"),
    ("reboots", "reboots", "one_host storage_host slow_libvirt"),
    ("faults/control", "faults", "control"),
    ("confinement/users", "confinement", "neighbours refusals tokens killed_relays"),
    ("confinement/limits", "confinement", "limits rates backups"),
];

/// The groups of [`STORAGE`] that also run with confined VMs.
const STRICT_STORAGE: [&str; 5] =
    ["volumes/snapshots", "volumes/moves", "volumes/migration", "volumes/uefi", "volumes/storage-host"];

const BACKUPS: [Group; 16] = [
    ("local", "backups", "increments_local restores_local vm_snapshot_local"),
    ("nbd", "backups", "increments_nbd restores_nbd vm_snapshot_nbd"),
    ("ceph", "backups", "increments_ceph restores_ceph vm_snapshot_ceph"),
    ("mixed", "backups", "increments_mixed restores_mixed"),
    ("control", "backups", "control vm_snapshot_mixed lost_agent"),
    ("moves", "backups", "migrations moves_and_resizes"),
    ("repository", "backups", "manual removal local_bitmaps"),
    ("damage", "repositories", "deleted_packs changed_bytes copied"),
    ("killed-repair", "repositories", "killed_repair intact_volume foreign_state"),
    ("s3", "backups", "slow_repository unreachable_repository"),
    ("full", "backups", "full_file_systems slow_cuts"),
    ("safety", "backup_safety", "swapped_volumes same_hardware endings"),
    ("copied-cloud", "backup_safety", "copied_cloud"),
    ("default-schedule", "backup_safety", "default_schedule"),
    ("undo", "undo", "restore_and_revert moved_volume short_of_space reinstall"),
    ("undo-limits", "undo", "nearly_full uefi_variables ceph_quota foreign_overlay unseen_overlay"),
];

/// The names in `corral/testing/restic-versions`.
pub(super) const RESTIC_VERSIONS: [&str; 3] = ["oldest", "middle", "newest"];

/// The scenarios that run with each version of restic. [`BACKUPS`] has all but the first group, for the oldest version.
const WITH_EACH_RESTIC: [Group; 3] = [
    ("faults", "repositories", "bad_sector damaged_metadata damaged_lock unknown_failure"),
    ("damage", "repositories", "changed_bytes copied killed_repair"),
    ("backups", "backups", "increments_local restores_local unreachable_repository"),
];

/// The drills that kill a process at every step of a job: the job, the fault, and the steps of each piece. They take
/// 50 minutes, so they run on request, after a change to the backup code.
const SWEEPS: [(&str, &str, &[&str]); 8] = [
    ("backup", "crash-agent:host", &["1..18", "19.."]),
    ("backup", "crash-agent:storage", &["1..18", "19..36", "37.."]),
    ("backup", "crash-daemon", &["1..11", "12..22", "23..33", "34..44", "45.."]),
    ("backup", "crash-restic", &["1.."]),
    ("restore", "crash-agent:host", &["1.."]),
    ("restore", "crash-agent:storage", &["1.."]),
    ("restore", "crash-daemon", &["1.."]),
    ("restore", "crash-restic", &["1.."]),
];

const VMS: [Group; 44] = [
    ("hosts/power-cut", "power_cut", "all_hosts"),
    ("hosts/patching", "patching", "loop"),
    ("hosts/founders", "voters", "founders"),
    ("first-steps/root", "first_steps", "as_root"),
    ("first-steps/user", "first_steps", "advice as_user"),
    ("first-steps/lan", "first_steps", "on_lan"),
    ("first-steps/clone", "first_steps", "password_and_clone"),
    ("imports", "imports", "ova nic_slot"),
    ("hardware/profiles", "profiles", "variants"),
    ("hardware/host", "host_settings", "shares disks without_direct_io"),
    ("conflicts", "conflicts", "lan_range dns_server deaf_guest"),
    ("catalog", "catalog", "downloads custom_size"),
    ("guest/boot", "guest", "hello grub firmware hardware"),
    ("guest/crashes", "guest", "crashes"),
    ("guest/paused", "guest", "unknown_pause hang"),
    ("guest/files", "guest", "files long_log"),
    ("guest/uefi", "guest", "uefi uefi_variables"),
    ("iso/bios", "iso", "bios wrong_files"),
    ("iso/uefi", "iso", "uefi"),
    ("iso/ceph", "iso", "ceph"),
    ("hosts/iso", "hosts", "iso"),
    ("guest/clients", "guest", "metrics cs"),
    ("guest/volumes", "guest_disks", "volumes many_volumes"),
    ("guest/ceph", "guest_disks", "ceph_pause"),
    ("guest/full", "guest_disks", "full_disk unreported_disk_error state_disk"),
    ("guest/bridge", "guest_networks", "two_clouds spoofing ordinary_account"),
    ("guest/overlay", "guest_networks", "overlay"),
    ("hosts/switches", "hosts", "adopt move power encrypt capture"),
    ("hosts/fences", "hosts", "cut pause power control"),
    ("hosts/migration", "hosts", "sender_dies receiver_dies cut_while_moving drain"),
    ("hosts/lan", "hosts", "lan"),
    ("hosts/outages", "hosts", "outage storage libvirtd restore origin"),
    ("hosts/consoles", "hosts", "consoles follow keys"),
    ("hosts/disks", "hosts", "disks uefi capture"),
    ("moves/tour", "moves", "tour migrate"),
    ("moves/kills", "moves", "agent_dies libvirtd_dies target_dies"),
    ("moves/pauses", "moves", "target_full pause guest_dies local_pivot"),
    ("moves/failures/1", "moves", "full_pools"),
    ("moves/failures/2", "moves", "full_pools"),
    ("moves/migration", "moves", "failover receiver_dies placements"),
    ("moves/busy", "moves", "busy_guest"),
    ("moves/stalls", "moves", "target_hangs slow_migration"),
    ("moves/ceph", "moves", "ceph"),
    ("moves/control", "moves", "control host_full"),
];

const BOOTED: [Group; 4] = [
    ("reboot", "single", "reboot"),
    ("power-cut", "single", "power_cut"),
    ("firewall", "single", "firewall"),
    ("backup", "single", "backup"),
];

/// The scenarios that run with the programs of a later Debian: the release, the end of the piece's name, and the scenarios.
const ON_LATER_DEBIAN: [(&str, &str, &str); 5] = [
    ("13", "", "networks.gateways.balancers networks.tls.replacement vms.hosts.live vms.guest.uefi"),
    ("unstable", "/network", "networks.gateways.balancers networks.tls.replacement vms.hosts.live"),
    (
        "unstable",
        "/storage",
        "storage.volumes.attach_and_grow_ceph storage.volumes.snapshots_ceph storage.volumes.live_moves",
    ),
    ("unstable", "/uefi", "vms.guest.uefi vms.guest.uefi_variables storage.volumes.uefi_variables"),
    ("unstable", "/shutdown", "storage.reboots.one_host storage.reboots.storage_host"),
];

pub(super) const RIG: &str = "corral/testing/run";

pub(super) fn pieces() -> Vec<Piece> {
    [tests(), networks(), vms(), histories(), rotation(), storage(), backups(), restic(), booted(), clouds()]
        .concat()
}

fn tests() -> Vec<Piece> {
    let nextest = |name| suite(name, "--run-ignored=all");
    let template = Piece::template().build(Build::Debug).nextest("");
    let upgrade = template.run(format!("corral/upgrade/{}", PREVIOUS.commit), nextest(Suite::Upgrade));
    let clients = template
        .run("corral/clients", nextest(Suite::Clients))
        .cloudstack_clients()
        .programs(&["prometheus"]);
    let ceph = Piece::template()
        .run("corral/ceph", nextest(Suite::Ceph))
        .root()
        .prepare("corral/testing/ceph-rig install")
        .nextest("");
    let libvirt = Piece::template()
        .run("corral/libvirt", nextest(Suite::Libvirt))
        .root()
        .prepare(format!("{RIG} --install vms.guest.hello"))
        .nextest("");
    // By default, these tests try a tenth or a twentieth of their combinations of a job, a step and a fault, and list
    // a fifth of the backups.
    let sweeps = format!("env ZABRA_TEST_ROUNDS=20 {}", nextest(Suite::Sweeps));
    [
        vec![Piece::template().run("corral/planner", sweeps).nextest("")],
        vec![with_previous_release(upgrade), template.run("corral/retries", nextest(Suite::Retries))],
        vec![
            template.run("corral/voters", nextest(Suite::Voters)),
            template.run("corral/emergencies", nextest(Suite::Emergencies)),
            template.run("corral/clocks", nextest(Suite::Clocks)).programs(&["faketime"]),
            libvirt,
        ],
        clients.partitions("count", 2),
        ceph.partitions("count", 4),
    ]
    .concat()
}

/// Builds the previous release for a piece, and passes its binary in `CORRAL_OLD_BIN`.
fn with_previous_release(mut piece: Piece) -> Piece {
    piece.command.insert_str(0, &format!("env CORRAL_OLD_BIN={{built}}/{}/corral ", PREVIOUS.commit));
    piece.build(Build::Earlier { release: PREVIOUS.commit, name: "corral" })
}

fn script_template() -> Piece {
    Piece::template().root().programs(&["ip", "python3"]).build(Build::Debug)
}

/// Returns a piece that installs the packages for the scenarios in `arguments`, and then runs those scenarios.
fn scenarios(template: &Piece, name: &str, arguments: &str) -> Piece {
    template
        .run(format!("corral/{name}"), format!("{RIG} {arguments}"))
        .prepare(format!("{RIG} --install {arguments}"))
}

fn grouped(template: &Piece, area: &str, package: &str, groups: &[Group]) -> Vec<Piece> {
    let piece = |(name, module, names): &Group| {
        let names: Vec<_> =
            names.split_whitespace().map(|name| format!("{package}.{module}.{name}")).collect();
        scenarios(template, &format!("{area}{name}"), &names.join(" "))
    };
    groups.iter().map(piece).collect()
}

fn networks() -> Vec<Piece> {
    let template = script_template().programs(&[
        "arping",
        "busybox",
        "conntrack",
        "dnsmasq",
        "haproxy",
        "nft",
        "openssl",
        "wg",
        "wireguard-go",
    ]);
    let benchmark =
        scenarios(&template, "api-benchmark", "networks.api_benchmark.full_neighbour").with_long_timeout();
    let upgrades = [
        scenarios(&template, "network/isolation/upgrade", "networks.isolation.upgrade"),
        scenarios(&template, "network/upgrade", "networks.upgrade.under_traffic"),
    ];
    let upgrades = Vec::from(upgrades.map(with_previous_release));
    [grouped(&template, "network/", "networks", &NETWORKS), vec![benchmark], upgrades].concat()
}

fn vms() -> Vec<Piece> {
    let template = script_template();
    let in_browser =
        |name, scenario| scenarios(&template, name, scenario).programs(&["node", "npm", "chromium"]);
    let screen = in_browser("guest/screen", "vms.screen.browser");
    let web_console = in_browser("guest/web-console", "vms.web_console.disks_and_ports");
    let upgrade = with_previous_release(scenarios(&template, "hosts/upgrade", "vms.hosts.upgrade"));
    let restore_tests = scenarios(
        &template,
        "backups/restore-tests",
        "vms.restore_tests.boot vms.restore_tests.uefi vms.restore_tests.state",
    );
    [grouped(&template, "", "vms", &VMS), vec![screen, web_console, upgrade, restore_tests]].concat()
}

fn histories() -> Vec<Piece> {
    let template = script_template().programs(&["nft"]);
    let disks = scenarios(&template, "histories/disks", "storage.split.shared_disks");
    let copies = scenarios(&template, "histories/copies", "storage.copies.shared_disks");
    [grouped(&template, "histories/", "voters", &HISTORIES), vec![disks, copies]].concat()
}

fn rotation() -> Vec<Piece> {
    let template = script_template().programs(&["nft", "wg", "wireguard-go"]);
    let groups = [
        ("kills/all", "rotation", "all_hosts_killed"),
        ("kills/some", "rotation", "some_hosts_killed"),
        ("absences", "rotation", "sleeping_hosts earlier_state"),
    ];
    let removed = scenarios(&template, "rotation/removed-host", "networks.rotation.removed_host");
    let disks = scenarios(&template, "rotation/disks", "storage.rotation.running_vm");
    [grouped(&template, "rotation/", "voters", &groups), vec![removed, disks]].concat()
}

fn storage() -> Vec<Piece> {
    let template = script_template();
    let mut pieces = grouped(&template, "storage/", "storage", &STORAGE);
    let of_volumes = STORAGE.iter().filter(|(name, ..)| STRICT_STORAGE.contains(name));
    for (name, module, names) in of_volumes {
        let names: Vec<_> = names.split_whitespace().map(|it| format!("storage.{module}.{it}")).collect();
        let arguments = format!("--strict {}", names.join(" "));
        pieces.push(scenarios(&template, &format!("storage/strict/{name}"), &arguments));
    }
    for seed in [1, 2] {
        let arguments = format!("storage.faults.campaign --seed {seed} --runs 25");
        pieces.push(scenarios(&template, &format!("storage/faults/campaign/{seed}"), &arguments));
    }
    pieces.push(scenarios(&template, "drills/undelete", "storage.drills --steps deploy:ceph,stop,undelete"));
    let cached =
        "deploy:nbd,attach:write-back,vm-backup,crash-daemon,vm-backup,migrate+crash-daemon@8,reset-storage";
    pieces.push(scenarios(&template, "drills/write-back", &format!("storage.drills --steps {cached}")));
    let steps =
        "deploy:nbd,attach:ceph,vm-backup,stop,vm-restore,backup,undo+crash-controller@2,start,stop,restore";
    pieces.push(scenarios(&template, "drills/undo", &format!("storage.drills --steps {steps}")));
    // A seed takes up to five minutes, so each of the two clouds gets only one.
    let fixed = scenarios(&template, "drills/01-02", "storage.drills --seed 1 --seeds 2 --jobs 2");
    let fresh = fixed.run("corral/drills/fresh", fixed.command.replace("--seed 1", "--seed {seed}"));
    pieces.extend([fixed, fresh.fresh_seeds(2)]);
    let fixed =
        scenarios(&template, "drills/points/06-07", "storage.point_drills --seed 6 --seeds 2 --jobs 2");
    let fresh = fixed.run("corral/drills/points/fresh", fixed.command.replace("--seed 6", "--seed {seed}"));
    pieces.extend([fixed, fresh.fresh_seeds(2)]);
    let fixed =
        scenarios(&template, "drills/state/03-04", "storage.state_drills --seed 3 --seeds 2 --jobs 2");
    let fresh = fixed.run("corral/drills/state/fresh", fixed.command.replace("--seed 3", "--seed {seed}"));
    pieces.extend([fixed, fresh.fresh_seeds(2)]);
    for name in ["listed", "fenced"] {
        let scenario = format!("storage.restored_state.{name}");
        pieces.push(scenarios(&template, &format!("drills/state/{name}"), &scenario));
    }
    pieces
}

fn backups() -> Vec<Piece> {
    let template = script_template();
    let with_s3 = template.clone().programs(&["minio", "openssl"]);
    let mut pieces = grouped(&with_s3, "backups/", "storage", &BACKUPS);
    pieces.push(scenarios(&with_s3, "backups/lost-cloud", "vms.backups.lost_cloud"));
    for (job, fault, ranges) in SWEEPS {
        // The VM's host has the local and Ceph disks, and the storage host has the others.
        let disks = match fault {
            "crash-agent:host" => "deploy:ceph,attach:nbd,move:data:local",
            _ => "deploy:nbd,attach:ceph",
        };
        for (number, range) in (1..).zip(ranges) {
            let name = format!("drills/{job}/{}/{number}", fault.replace(':', "-"));
            let steps = format!("{disks},vm-backup,vm-{job}+{fault}@{range}");
            pieces.push(scenarios(&template, &name, &format!("storage.drills --steps {steps}")).on_request());
        }
    }
    pieces
}

fn restic() -> Vec<Piece> {
    let mut pieces = Vec::new();
    for version in RESTIC_VERSIONS {
        let wrapper = format!("corral/testing/with-restic {version}");
        let tests = Piece::template()
            .run(format!("corral/restic/{version}/tasks"), suite(Suite::Restic, "--run-ignored=only"))
            .root()
            .programs(&["jq", "minio", "mkfs.btrfs", "openssl", "qemu-img"])
            .nextest("");
        let groups = if version == "oldest" { &WITH_EACH_RESTIC[..1] } else { &WITH_EACH_RESTIC };
        let template = script_template().programs(&["minio", "openssl"]);
        let scenarios = grouped(&template, &format!("restic/{version}/"), "storage", groups);
        for mut piece in tests.partitions("count", 2).into_iter().chain(scenarios) {
            piece.command.insert_str(0, &format!("{wrapper} "));
            pieces.push(piece.programs(&["go"]).prepare(&wrapper));
        }
    }
    pieces
}

fn booted() -> Vec<Piece> {
    let template = script_template().with_booted_hosts();
    let upgrade = with_previous_release(scenarios(&template, "booted/upgrade", "booted.pair.upgrade"));
    [grouped(&template, "booted/", "booted", &BOOTED), vec![upgrade], later_debian()].concat()
}

fn later_debian() -> Vec<Piece> {
    let piece = |(release, name, names): (&str, &str, &str)| {
        script_template()
            .run(format!("corral/debian-{release}{name}"), format!("corral/testing/debian {release} {names}"))
            .prepare(format!("corral/testing/debian {release} --install {names}"))
    };
    let kvm = piece(("unstable", "/kvm", "vms.kvm")).needs(Prerequisite::Probe {
        command: "test -c /dev/kvm".into(),
        advice: "use a machine with KVM".into(),
    });
    let modular = script_template()
        .programs(&["as", "ld", "strip"])
        .run("corral/debian-unstable/modular-daemons", "corral/testing/modular-daemons")
        .prepare("corral/testing/booted/system unstable");
    ON_LATER_DEBIAN.map(piece).into_iter().chain([kvm, modular]).collect()
}

fn clouds() -> Vec<Piece> {
    let fleet = script_template()
        .run("corral/fleet", "corral/testing/fleet")
        .prepare("corral/testing/run --install vms.guest.hello");
    let tutorial = script_template().debian_system();
    let part = |part| {
        tutorial.run(format!("corral/tutorial/{part}"), format!("env PARTS={part} corral/testing/tutorial"))
    };
    [fleet].into_iter().chain(["restarts", "power", "reboots"].map(part)).collect()
}
