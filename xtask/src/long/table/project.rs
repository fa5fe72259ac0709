//! The pieces that cover both products, the tools or the packages.

use super::common::{NEXTEST, debug_products, suite};
use crate::long::piece::{Build, Piece, Prerequisite};
use crate::long::{record, release};
use crate::product::ARM64;
use crate::tags::Suite;
use crate::workspace::Workspace;

/// The files `testing/console/NAME.test.mjs`.
pub(super) const CONSOLE_TESTS: [&str; 4] = ["corral", "proxy", "tree", "zabra"];

pub(super) fn pieces(workspace: &Workspace) -> Vec<Piece> {
    [external(), tools(workspace), advisories(), platforms(), compatibility(), console(), packages(workspace)]
        .concat()
}

fn external() -> Vec<Piece> {
    debug_products()
        .run("external", suite(Suite::External, "--run-ignored=only"))
        .root()
        .zookeeper_clients()
        .prepare("testing/interop/install 3.4.14 3.5.10")
        .cloudstack_clients()
        .programs(&[
            "openssl", "kinit", "qemu-img", "restic", "jq", "tmux", "minio", "promtool", "ipmi_sim", "lsof",
            "ip", "nft",
        ])
        .nextest("")
        .partitions("hash", 12)
}

fn tools(workspace: &Workspace) -> Vec<Piece> {
    let mut harnesses = workspace.tool_packages();
    harnesses.retain(|name| *name != "xtask");
    let options: String = harnesses.iter().map(|name| format!(" -p {name}")).collect();
    let tests = debug_products().root().zookeeper().programs(&["go"]).nextest(&options);
    let mut pieces = vec![
        Piece::template()
            .run("tools/xtask", "cargo test --locked -p xtask -- --include-ignored")
            .root()
            .programs(&["ip", "python3"])
            .prepare("cargo test --locked -p xtask --no-run")
            // One of its tests lists the tests that the other pieces select.
            .nextest("")
            .nextest(&options),
        compile("tools/fuzz", "cargo check --locked --manifest-path fuzz/Cargo.toml"),
        compile("tools/rustdoc", "env RUSTDOCFLAGS=-Dwarnings cargo doc --locked --workspace --no-deps"),
        tests.run("tools/doctests", format!("cargo test --locked --doc{options}")),
    ];
    let nextest = tests.run("tools/tests", format!("{NEXTEST} --run-ignored=all{options}"));
    pieces.extend(nextest.partitions("hash", 3));
    pieces
}

/// Returns a piece whose check is a compilation. Like any build it runs before the timeout starts, so the timed
/// command finds Cargo's cache filled.
fn compile(name: &str, command: &str) -> Piece {
    Piece::template().run(name, command).prepare(command)
}

fn advisories() -> Vec<Piece> {
    let template = Piece::template().programs(&["cargo-deny"]).needs(Prerequisite::Probe {
        command: "cargo deny fetch db".into(),
        advice: "the RustSec database needs access to github.com".into(),
    });
    let check = |name: &str, directory: &str| {
        let options = "--config deny.toml --disable-fetch advisories";
        let command = format!("cargo deny --locked --manifest-path {directory}/Cargo.toml check {options}");
        template.run(format!("advisories/{name}"), command)
    };
    vec![check("main", "."), check("python", "bindings/python"), check("fuzz", "fuzz")]
}

fn platforms() -> Vec<Piece> {
    const MACOS: &str = "aarch64-apple-darwin";
    let (native, emulated) = ("{built}/debug/zabra", "{built}/arm64/emulated");
    let arm64 = |template: Piece, name: &str, zabra: &str, package: &str, arguments: &str| {
        let command = format!("env ZABRA_BIN={zabra} cargo run --locked -p {package} -- {arguments}");
        template
            .run(format!("platforms/arm64/{name}"), command)
            .zookeeper()
            .programs(&["aarch64-linux-gnu-gcc", "qemu-aarch64"])
            .needs(Prerequisite::RustTarget(ARM64))
            .build(Build::Arm64Zabra)
            .prepare(format!("cargo build --locked -p {package}"))
    };
    let ensemble = |name, leader, other| {
        arm64(debug_products(), name, leader, "zabra-ensemble", &format!("builds {other}"))
    };
    // The C code of ring and mimalloc needs Apple's SDK. Nothing is linked, so `true` can stand in for the C tools.
    let macos = format!(
        "env CC_{MACOS}=true CXX_{MACOS}=true AR_{MACOS}=true cargo clippy --locked --target {MACOS} \
         -p zabra -p zabra-client -p zabra-recipes -p zabra-embedded -- -D warnings"
    );
    vec![
        arm64(Piece::template(), "differential", emulated, "zabra-differential", "--seeds 2 --ops 2000"),
        ensemble("ensemble/arm64-leads", emulated, native),
        ensemble("ensemble/x86-64-leads", native, emulated),
        compile("platforms/macos", &macos).needs(Prerequisite::RustTarget(MACOS)),
    ]
}

fn compatibility() -> Vec<Piece> {
    let promises = |name, arguments| debug_products().harness(name, "zabra-promises", "", arguments);
    vec![
        promises("compatibility/interfaces", "--except rust"),
        // The first run compiles the libraries in a directory of their own.
        promises("compatibility/rust", "rust").prepare("cargo run --locked -p zabra-promises -- rust"),
    ]
}

fn console() -> Vec<Piece> {
    let template = debug_products().build(Build::DistZabra).programs(&["node", "npm", "chromium"]);
    let piece = |name| {
        let piece = template.run(format!("console/{name}"), format!("testing/console/run {name}"));
        match name {
            // Corral's tests take nine minutes, and cannot be divided, because together they must send every command.
            "corral" => piece.with_long_timeout(),
            "proxy" => piece.programs(&["nginx", "openssl"]),
            _ => piece,
        }
    };
    CONSOLE_TESTS.map(piece).into()
}

fn packages(workspace: &Workspace) -> Vec<Piece> {
    let excluded: String =
        workspace.tool_packages().iter().map(|name| format!(" --exclude {name}")).collect();
    let crates = format!("cargo package --locked --allow-dirty --workspace --exclude corral*{excluded}");
    let arguments = "--binary {built}/dist/zabra --static {built}/static/zabra \
        --corral-binary {built}/dist/corral corral-tarball corral-debian tarball debian image kubernetes installer";
    let built = Piece::template()
        .root()
        .programs(&["python3", "dpkg-deb", "helm", "ip"])
        .build(Build::StaticZabra)
        .build(Build::DistZabra)
        .build(Build::DistCorral)
        .prepare(format!("packaging/build {arguments}"));
    let examples = debug_products().root().programs(&["git", "ip", "python3", "unshare"]);
    let from_git = |part| {
        let command = format!("packaging/examples git {part}");
        // The first run compiles.
        examples.run(format!("packages/examples/git-{part}"), &command).prepare(command)
    };
    let lifecycle = |set: &str| {
        let release = release::PREVIOUS.commit;
        let command = format!(
            "env PREVIOUS_BIN={{built}}/{release}/zabra packaging/debian/lifecycle {{built}}/debug/zabra {set}"
        );
        Piece::template()
            .run(format!("packages/lifecycle/{set}"), command)
            .root()
            .programs(&["dpkg-deb", "git", "ip"])
            .needs(Prerequisite::File("testing/interop/.cache/secured.stamp"))
            .build(Build::Debug)
            .build(Build::Earlier { release, name: "zabra" })
            .prepare("packaging/debian/make-system")
    };
    vec![
        Piece::template()
            .run("packages/installer", "packaging/installer/test")
            .programs(&["python3", "busybox", "curl", "wget"]),
        Piece::template().run("packages/publish", "packaging/publish-test").root().programs(&[
            "buildah",
            "busybox",
            "curl",
            "docker-registry",
            "helm",
            "ip",
            "jq",
            "openssl",
            "python3",
            "skopeo",
            "unshare",
        ]),
        built
            .run("packages/examples/files", "packaging/examples dist zabra corral python")
            .programs(&["jq"])
            .prepare("packaging/build python"),
        from_git("zabra"),
        from_git("corral"),
        from_git("client"),
        from_git("python"),
        compile("packages/crates", &crates),
        built.run("packages/reproduce", format!("packaging/reproduce {arguments}")).needs(
            Prerequisite::Probe {
                command: format!("git diff --quiet HEAD -- . :!{}", record::PATH),
                advice: "commit your changes, because the packages are compared with those of a clone".into(),
            },
        ),
        built.run("packages/tarball", "packaging/tarball/test").programs(&["jps"]),
        built.run("packages/debian", "packaging/debian/test"),
        lifecycle("alone"),
        lifecycle("beside"),
        lifecycle("conversion"),
        lifecycle("converted-settings"),
        built.run("packages/image", "packaging/image/test").programs(&["skopeo"]),
        built.run("packages/kerberos-image", "env VARIANT=kerberos packaging/image/test"),
        built.run("packages/kubernetes/chart", "packaging/kubernetes/test").programs(&["promtool"]),
        built.run("packages/corral-tarball", "packaging/corral-tarball/test").debian_system(),
        built.run("packages/corral-debian", "packaging/corral-debian/test").debian_system(),
    ]
}
