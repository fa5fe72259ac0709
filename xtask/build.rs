//! Cargo considers build dependencies only if there is a build script.

use syn as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
