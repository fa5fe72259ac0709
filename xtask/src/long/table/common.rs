//! Templates that several areas share.

use crate::long::piece::{Build, Piece, Prerequisite};
use crate::tags::{Suite, nextest};

/// Without `--no-tests`, a variable in the environment could let a filter pass that matches no test.
pub(super) const NEXTEST: &str = "cargo nextest run --locked --no-tests=fail";

/// Returns the command that runs the tests with the tag `suite=`. `options` are nextest's.
pub(super) fn suite(suite: Suite, options: &str) -> String {
    format!("{NEXTEST} {options} {}", nextest::suite_option(suite))
}

/// A piece that tests the debug builds of both products.
pub(super) fn debug_products() -> Piece {
    Piece::template().build(Build::Debug)
}

/// A piece that tests Zabra as it is built for the packages.
pub(super) fn release_zabra() -> Piece {
    Piece::template().build(Build::DistZabra)
}

impl Piece {
    /// Requires ZooKeeper and Curator.
    pub(super) fn zookeeper(self) -> Self {
        self.programs(&["java"]).needs(Prerequisite::File("testing/interop/.cache/jars.stamp"))
    }

    /// Requires ZooKeeper, and its clients in all languages.
    pub(super) fn zookeeper_clients(self) -> Self {
        self.zookeeper()
            .programs(&["python3", "go", "node", "cc", "c++"])
            .needs(Prerequisite::File("testing/interop/.cache/kazoo.stamp"))
            .needs(Prerequisite::File("testing/interop/.cache/node.stamp"))
    }

    /// Requires `cs`, Libcloud and Ansible.
    pub(super) fn cloudstack_clients(self) -> Self {
        self.needs(Prerequisite::File("testing/interop/.cache/cs.stamp"))
    }

    /// Creates the minimal Debian that the tests of Corral's packages boot.
    pub(super) fn debian_system(self) -> Self {
        self.prepare("packaging/corral/make-system")
    }

    /// Returns a piece that runs the binary of `package`. `options` are Cargo's, such as `--release`.
    pub(super) fn harness(&self, name: &str, package: &str, options: &str, arguments: &str) -> Self {
        let cargo = format!("--locked -p {package} {options}");
        let cargo = cargo.trim_end();
        let piece = self.run(name, format!("cargo run {cargo} -- {arguments}"));
        piece.prepare(format!("cargo build {cargo}"))
    }

    /// Returns `parts` pieces that divide the tests of a `cargo nextest run` among them. `partition` is nextest's
    /// `hash`, or `count` for a few tests in one binary, where `hash` could leave a part empty.
    pub(super) fn partitions(&self, partition: &str, parts: usize) -> Vec<Self> {
        let width = parts.to_string().len();
        let part = |part| {
            let command = format!("{} --partition {partition}:{part}/{parts}", self.command);
            self.run(format!("{}/{part:0width$}", self.name), command)
        };
        (1..=parts).map(part).collect()
    }

    /// Requires nextest, and builds the test binaries. `packages` are Cargo's options that select them.
    pub(super) fn nextest(self, packages: &str) -> Self {
        self.programs(&["cargo-nextest"]).prepare(format!("cargo test --locked --no-run{packages}"))
    }
}
