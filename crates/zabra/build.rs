//! Sets `VERSION_WITH_COMMIT` for `--version` of both programs, and makes their debug builds start faster.
//!
//! Naming the commit recompiles the program's own crate after each commit. Debug builds therefore omit it, and so do
//! builds with `ZABRA_OMIT_COMMIT` in their environment.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=CARGO_PKG_VERSION");
    let version = env::var("CARGO_PKG_VERSION").unwrap_or_default();
    let commit = commit().map_or_default(|commit| format!(" ({commit})"));
    println!("cargo::rustc-env=VERSION_WITH_COMMIT={version}{commit}");
    // A position-independent debug build applies up to half a million relocations at each start, and the tests start
    // thousands of processes. Release builds stay position-independent, which ASLR needs.
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|it| it == value);
    let is_static = env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|it| it.contains("crt-static"));
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

fn commit() -> Option<String> {
    env::var("PROFILE").ok().filter(|profile| profile == "release")?;
    println!("cargo::rerun-if-env-changed=ZABRA_OMIT_COMMIT");
    if env::var_os("ZABRA_OMIT_COMMIT").is_some() {
        return None;
    }
    // A source archive may have been unpacked inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    for name in ["HEAD", "logs/HEAD"] {
        // Cargo treats a missing file as changed at every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    // Git's own abbreviation depends on the clone, which would make builds non-reproducible.
    Some(git(&["rev-parse", "HEAD"])?.get(..8)?.to_owned())
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned())
}
