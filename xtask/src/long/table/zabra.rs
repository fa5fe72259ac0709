//! The pieces that test Zabra.

use super::common::{debug_products, release_zabra, suite};
use crate::long::piece::{Build, Piece, Prerequisite};
use crate::long::release;
use crate::tags::Suite;

const PREVIOUS: &str = release::PREVIOUS.commit;

const CGROUP_V2_PARTS: usize = 4;

/// Groups of the suites of `testing/interop/run`, each given by prefixes of their names.
pub(super) const INTEROP_SUITES: [(&str, &str); 4] = [
    ("clients", "c,go,node,kazoo,reconnect"),
    ("java-client", "java-client,java-recipes"),
    ("java-tools", "java-shell,java-datadir"),
    ("raw", "raw"),
];

/// Groups of the checks of `testing/interop/clickhouse/run`.
pub(super) const CLICKHOUSE_CHECKS: [(&str, &str); 4] =
    [("requests", "requests large"), ("failover", "failover"), ("mixed", "mixed"), ("xid64", "xid64")];

/// The applications of `testing/applications/run`.
pub(super) const APPLICATIONS: [&str; 10] =
    ["dubbo", "flink", "hadoop", "hbase", "kafka", "openstack", "patroni", "solr", "spark", "storm"];

/// The scenario of `testing/applications/run` that runs Kafka and Solr in two namespaces.
pub(super) const SHARED_ENSEMBLE: &str = "namespaces";

/// The files `testing/kubernetes/scenarios/NAME.py`.
pub(super) const KUBERNETES_SCENARIOS: [&str; 8] =
    ["chart", "failures", "memory", "migration", "record", "recovery", "scaling", "upgrades"];

pub(super) fn pieces() -> Vec<Piece> {
    [
        sim(),
        interop(),
        crash(),
        ensemble(),
        chaos(),
        memory_limit(),
        drills(),
        routines(),
        recipes(),
        applications(),
        migration(),
        kubernetes(),
        performance(),
        python(),
    ]
    .concat()
}

/// Returns one piece for each name and its arguments, which run a harness. A debug build suffices to drive servers.
fn harness(template: &Piece, package: &str, runs: &[(&str, &str)]) -> Vec<Piece> {
    runs.iter().map(|(name, arguments)| template.harness(name, package, "", arguments)).collect()
}

fn sim() -> Vec<Piece> {
    let runs = [
        ("sim/plain/1", "--seeds 0..1000"),
        ("sim/plain/2", "--seeds 1000..2000"),
        ("sim/reconfig", "--seeds 0..800 --reconfig"),
        ("sim/regroup", "--seeds 0..200 --observer-masters --regroup"),
        ("sim/oracle", "--seeds 300..500 --oracle --observer-masters"),
        ("sim/careless", "--seeds 0..1500 --careless"),
        ("sim/resize", "--seeds 0..600 --resize"),
        ("sim/corrupt", "--seeds 300..700 --corrupt"),
        ("sim/corrupt-reconfig", "--seeds 0..300 --corrupt --reconfig --observer-masters"),
        ("sim/no-compare", "--seeds 0..200 --no-compare"),
        ("sim/versus-off", "--seeds 0..480 --versus-off"),
        ("sim/prove", "--prove"),
    ];
    runs.map(|(name, arguments)| Piece::template().harness(name, "zabra-sim", "--release", arguments)).into()
}

fn interop() -> Vec<Piece> {
    let template = release_zabra().zookeeper().programs(&["python3"]);
    let clients = template.clone().zookeeper_clients();
    let clickhouse = template.clone().prepare("testing/interop/install clickhouse");
    let mut pieces = Vec::new();
    for (name, suites) in INTEROP_SUITES {
        pieces.push(
            clients.run(format!("interop/suites/{name}"), format!("testing/interop/run --only {suites}")),
        );
    }
    for (name, checks) in CLICKHOUSE_CHECKS {
        let command = format!("testing/interop/clickhouse/run {checks}");
        pieces.push(clickhouse.run(format!("interop/clickhouse/{name}"), command));
    }
    pieces.extend([
        Piece::template()
            .run("interop/configuration", "testing/interop/configuration/record --check")
            .zookeeper(),
        template.run("interop/shell", "testing/shell/run"),
        clients
            .run("interop/languages", "testing/languages/run")
            .prepare("cargo build --locked --example service"),
    ]);
    let runs = [
        ("interop/differential/1", "--seed 0 --seeds 3 --ops 2000"),
        ("interop/differential/2", "--seed 3 --seeds 3 --ops 2000"),
    ];
    [pieces, harness(&template, "zabra-differential", &runs), zookeeper_3_9()].concat()
}

/// Returns the comparisons with the server of the newest 3.9 release, and those with Java clients of 3.9.
fn zookeeper_3_9() -> Vec<Piece> {
    let template = |release| {
        let template = release_zabra().zookeeper_clients().programs(&["mvn", "javac"]);
        template.prepare(format!("testing/interop/install {release}"))
    };
    let server = |name, command| {
        template("3.9.7")
            .run(format!("interop/server-3.9.7/{name}"), format!("env INTEROP_RELEASE=3.9.7 {command}"))
    };
    let client = |release| {
        let command = "testing/interop/run --only java-client,java-recipes,java-shell";
        template(release).run(
            format!("interop/client-{release}"),
            format!("env INTEROP_CLIENT_RELEASE={release} {command}"),
        )
    };
    vec![
        server("raw", "testing/interop/run --only raw"),
        server("differential", "cargo run --locked -p zabra-differential -- --seeds 5")
            .prepare("cargo build --locked -p zabra-differential"),
        client("3.9.5"),
        client("3.9.7"),
    ]
}

fn crash() -> Vec<Piece> {
    harness(&release_zabra(), "zabra-crash", &[("crash", "--rounds 60")])
}

fn ensemble() -> Vec<Piece> {
    let template = release_zabra().zookeeper_clients();
    let runs = [
        ("ensemble/mixed", "mixed --quick"),
        ("ensemble/migrate", "migrate"),
        ("ensemble/members", "members --rest 100"),
        ("ensemble/members-mixed", "members --servers mixed --size 2 --rest 100"),
    ];
    let mut pieces = harness(&template, "zabra-ensemble", &runs);
    for (name, release) in [("ensemble/zookeeper-3.5", "3.5.10"), ("ensemble/zookeeper-3.9", "3.9.7")] {
        pieces.push(
            template
                .run(name, format!("testing/ensemble/releases --quick {release}"))
                .prepare(format!("testing/interop/install {release}"))
                .prepare("cargo build --locked -p zabra-ensemble")
                .programs(&["mvn", "javac"]),
        );
    }
    let (current, previous) = ("{built}/debug/zabra", &*format!("{{built}}/{PREVIOUS}/zabra"));
    for (role, leader, other) in [("follows", current, previous), ("leads", previous, current)] {
        let command =
            format!("env ZABRA_BIN={leader} cargo run --locked -p zabra-ensemble -- builds {other}");
        pieces.push(
            debug_products()
                .run(format!("ensemble/previous-release/{role}"), command)
                .zookeeper()
                .build(Build::Earlier { release: PREVIOUS, name: "zabra" })
                .prepare("cargo build --locked -p zabra-ensemble"),
        );
    }
    pieces.push(
        debug_products()
            .run(
                "ensemble/previous-release/upgrade",
                format!("env ZABRA_BIN={current} cargo run --locked -p zabra-ensemble -- migrate --from {previous}"),
            )
            .zookeeper_clients()
            .build(Build::Earlier { release: PREVIOUS, name: "zabra" })
            .prepare("cargo build --locked -p zabra-ensemble"),
    );
    // `ensemble/migrate` covers the current release.
    for release in
        ["3.4.5", "3.4.6", "3.4.14", "3.5.10", "3.6.4", "3.7.2", "3.8.4", "3.9.3", "3.9.5", "3.9.7"]
    {
        pieces.push(
            template
                .run(
                    format!("ensemble/routes/{release}"),
                    format!("testing/ensemble/releases --route {release}"),
                )
                .prepare(format!("testing/interop/install {release}"))
                .prepare("cargo build --locked -p zabra-ensemble")
                .programs(&["mvn", "javac"]),
        );
    }
    pieces
}

fn chaos() -> Vec<Piece> {
    let template = release_zabra().root().programs(&["ip", "unshare"]);
    let names = template.run("chaos/names", "testing/ensemble/names");
    let stale_names =
        template.run("chaos/stale-names", "testing/ensemble/stale-names").programs(&["nsenter"]);
    let runs = [
        ("chaos/three-servers", "--servers 3 --rounds 10 --seed 1"),
        ("chaos/five-servers", "--servers 5 --rounds 10 --seed 2"),
        ("chaos/disks", "--servers 3 --rounds 8 --seed 3 --only full-disk,low-disk"),
    ];
    // The harness builds its checker, and cannot download the modules from its private network.
    let template =
        template.private_network().programs(&["go"]).prepare("go -C testing/chaos/check mod download");
    [vec![names, stale_names], harness(&template, "zabra-chaos", &runs)].concat()
}

fn memory_limit() -> Vec<Piece> {
    let command = suite(Suite::MemoryLimit, "--run-ignored=only --no-capture");
    let template = release_zabra().root().programs(&["fsfreeze", "losetup", "mkfs.ext4", "mount"]);
    let on_this_machine = template.run("chaos/memory-limit", command).nextest("");
    // A machine with cgroup v1 boots a guest, and may have to emulate it.
    let template = template
        .programs(&["depmod", "ip", "jq", "qemu-system-x86_64", "xz"])
        .prepare("cargo test --locked --no-run --test zabra-it")
        .prepare("testing/cgroup-v2 --install")
        .with_long_timeout();
    let part = |part| {
        let command = format!("testing/cgroup-v2 --part {part}/{CGROUP_V2_PARTS} members::memory_limit::");
        template.run(format!("cgroup-v2/{part}"), command)
    };
    [on_this_machine].into_iter().chain((1..=CGROUP_V2_PARTS).map(part)).collect()
}

fn kubernetes() -> Vec<Piece> {
    let template = release_zabra()
        .root()
        .zookeeper()
        .programs(&["python3", "busybox", "ip", "nsenter", "openssl", "unshare"])
        .prepare("testing/interop/install 3.9.5")
        .programs(&["coredns", "etcd", "helm", "kubectl", "kubelet", "minio"])
        .needs(Prerequisite::File(".tools/containerd/.stamp"))
        .needs(Prerequisite::File("testing/interop/.cache/kazoo.stamp"))
        .needs(Prerequisite::Probe {
            command: "test -e /sys/fs/cgroup/memory/tasks".into(),
            advice: "the cluster needs cgroup v1; boot with systemd.unified_cgroup_hierarchy=0".into(),
        })
        .build(Build::Earlier { release: PREVIOUS, name: "zabra" });
    let run = "env ZABRA_RELEASES={built} testing/kubernetes/run --jobs 4";
    KUBERNETES_SCENARIOS
        .map(|name| template.run(format!("kubernetes/{name}"), format!("{run} {name}")))
        .into()
}

fn drills() -> Vec<Piece> {
    let template = release_zabra().root().programs(&["ip", "unshare", "faketime"]);
    let careless = template.harness("drills/careless", "zabra-drills", "", "--careless --seeds 0..30");
    let template = template.build(Build::Earlier { release: PREVIOUS, name: "zabra" });
    let drill = |name: &str, arguments: &str| {
        template.harness(
            name,
            "zabra-drills",
            "",
            &format!("{arguments} --release {{built}}/{PREVIOUS}/zabra"),
        )
    };
    let steps = "release,roll-back,elect,outage,upgrade,elect,roll-back,restart-all";
    vec![
        drill("drills/000-019", "--seeds 0..20"),
        drill("drills/fresh", "--seeds {seed}..{seed-end}").fresh_seeds(20),
        careless,
        drill(&format!("drills/rollback/{PREVIOUS}"), &format!("--seeds 0..3 --steps {steps}")),
    ]
}

fn routines() -> Vec<Piece> {
    let template = release_zabra().root().zookeeper().programs(&["ip", "unshare"]);
    let template = template.build(Build::Earlier { release: PREVIOUS, name: "zabra" });
    // Shrinking would start ZooKeeper too often for the timeout.
    let options = format!("--routines --jobs 4 --no-shrink --baseline {{built}}/{PREVIOUS}/zabra");
    let piece =
        |name, seeds| template.harness(name, "zabra-drills", "", &format!("--seeds {seeds} {options}"));
    vec![
        piece("drills/routines/000-007", "0..8"),
        piece("drills/routines/008-015", "8..16"),
        piece("drills/routines/fresh", "{seed}..{seed-end}").fresh_seeds(8),
    ]
}

fn recipes() -> Vec<Piece> {
    let runs = [("recipes/contention", "--quick"), ("recipes/rehearse", "rehearse")];
    harness(&release_zabra().zookeeper_clients(), "zabra-contention", &runs)
}

fn applications() -> Vec<Piece> {
    let shared = release_zabra().root().zookeeper().programs(&["python3", "ip", "mount", "unshare"]);
    let mut pieces = Vec::new();
    for name in APPLICATIONS {
        let programs: &[&'static str] = match name {
            "openstack" => &[],
            "patroni" => &["micromamba"],
            "storm" => &["java", "javac", "mvn", "nft"],
            _ => &["java", "javac", "mvn"],
        };
        let command = format!("testing/applications/run {name}");
        let template = shared.clone().programs(programs).prepare(format!("{command} --install"));
        // A migration has all the faults and checks, but the application creates its first znodes on ZooKeeper.
        let command = format!("{command} --servers first-start --servers migrate");
        pieces.push(template.run(format!("applications/migrate/{name}"), command));
    }
    let command = format!("testing/applications/run {SHARED_ENSEMBLE}");
    let template = shared.programs(&["java", "javac", "mvn"]).prepare(format!("{command} --install"));
    pieces.push(template.run(format!("applications/{SHARED_ENSEMBLE}"), command));
    pieces
}

fn migration() -> Vec<Piece> {
    let template = release_zabra()
        .root()
        .zookeeper()
        .programs(&["python3", "ip", "nsenter", "unshare", "systemctl", "dbus-daemon"])
        .needs(Prerequisite::File("testing/interop/.cache/kazoo.stamp"));
    let piece = |template: Piece, name: &str| {
        let command = format!("testing/migration/run {name}");
        template.prepare(format!("{command} --install")).run(format!("migration/{name}"), command)
    };
    let with_scripts = template.clone().needs(Prerequisite::File("testing/interop/.cache/secured.stamp"));
    let traits = with_scripts.clone().programs(&["sudo"]).prepare("testing/migration/run traits --install");
    let mut pieces = vec![
        piece(with_scripts, "tarball"),
        piece(template.clone().prepare("packaging/build --binary {built}/dist/zabra debian"), "debian"),
        piece(template.programs(&["javac", "mvn"]), "kafka"),
        traits.run(
            "migration/offline",
            "testing/migration/run traits --offline --hosts systemd supervisord,homeless script,symlinked",
        ),
    ];
    // Six seeds have every launcher with and without every other trait.
    pieces.extend((0..6).map(|seed| {
        traits.run(format!("migration/traits/{seed}"), format!("testing/migration/run traits --seed {seed}"))
    }));
    pieces
}

fn performance() -> Vec<Piece> {
    let server = release_zabra();
    let compare = |name, arguments| server.harness(name, "zabra-compare", "", arguments);
    let instructions = |name, arguments| {
        server
            .harness(name, "zabra-benches", "--profile dist --bin instructions", arguments)
            .programs(&["valgrind"])
    };
    // These runs only verify each feature's result. A missed target does not change the exit status.
    let breadth = |name, selection| {
        let command = format!("benches/breadth/run --debug --once --scale 0.01 --seed 1 {selection}");
        debug_products().root().programs(&["python3", "ip", "time"]).run(name, command)
    };
    vec![
        breadth("performance/breadth/tools", "--shapes wide bushy deep chain values acls sessions changes")
            .zookeeper(),
        breadth("performance/breadth/clients", "--shapes requests")
            .zookeeper()
            .needs(Prerequisite::File("testing/interop/.cache/kazoo.stamp"))
            .prepare("benches/breadth/run --debug --build-only --shapes requests"),
        breadth("performance/breadth/corral", "--shapes cloud"),
        // memchr and the checksums use different code on different CPUs, so the default tolerance of 3% is too
        // strict here.
        instructions("performance/instructions", "--check --only core/ --tolerance 10"),
        instructions("performance/namespaces/instructions", "--check --only namespaces/ --tolerance 10"),
        compare("performance/namespaces/throughput", "namespaces --rounds 1 --cycles 1"),
        instructions("performance/server-instructions", "--check --only server/"),
        compare("performance/report", "report --rounds 1 --millis 100 --warm-up 1 --znodes 10000")
            .zookeeper()
            .needs(Prerequisite::File(".tools/debian-etcd/etcd")),
        compare("performance/failover/leader", "failover --parts leader --contenders zabra --trials 1")
            .private_network()
            .programs(&["nft"]),
        // The targets compare times from one run each, so they are left to the benchmark.
        compare(
            "performance/failover/faults",
            "failover --parts faults --tls --local-sessions --ignore-misses",
        )
        .zookeeper()
        .root()
        .programs(&["unshare", "ip", "tc", "ss", "nft", "nsenter", "python3"]),
        compare("performance/steady/busy", "steady busy --seconds 300").on_request(),
        compare("performance/steady/delay", "steady delay --seconds 300").on_request(),
    ]
}

fn python() -> Vec<Piece> {
    let piece = Piece::template().run("python", "bindings/python/test").programs(&["python3", "kinit"]);
    // As with maturin, the module must not link to libpython, which not every Python has.
    vec![piece.prepare(
        "env PYO3_BUILD_EXTENSION_MODULE=1 \
         cargo build --locked --manifest-path bindings/python/Cargo.toml --target-dir target",
    )]
}
