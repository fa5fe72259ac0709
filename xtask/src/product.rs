//! Builds `zabra` and `corral` as users build them.
//!
//! Cargo unifies features over everything in one invocation. A binary that is built together with the tests or the simulator
//! therefore contains their fault injection. The checks build the product separately and name it in `ZABRA_BIN` and `CORRAL_BIN`.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::workspace::{self, Workspace};

/// Cargo features that only tests may enable: fault injection for the simulator, and tokio's paused clock.
const TEST_FEATURES: [&str; 2] = ["testing", "test-util"];

/// Rust's name for Linux on arm64.
pub(crate) const ARM64: &str = "aarch64-unknown-linux-gnu";

/// Runs the arm64 binary beside it, with Debian's C library for cross-compilation. Calling QEMU by name needs no
/// `binfmt_misc` handler, and `exec` lets a harness signal the server itself.
const EMULATOR_SCRIPT: &str =
    "#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu \"${0%/*}/zabra\" \"$@\"\n";

/// Builds `zabra` and `corral` with the same profile and features as a plain `cargo run`. Returns a copy of
/// `workspace` in which the environment variables `ZABRA_BIN` and `CORRAL_BIN` point to the binaries.
pub(crate) fn debug(workspace: &Workspace) -> Result<Workspace> {
    let messages = build(workspace, "--bins")?;
    let zabra = copy_binary(workspace, &messages, "debug", "zabra")?;
    let corral = copy_binary(workspace, &messages, "debug", "corral")?;
    Ok(workspace.with_env("ZABRA_BIN", zabra).with_env("CORRAL_BIN", corral))
}

/// Cross-compiles a debug build of `zabra` for arm64, and writes the script `arm64/emulated`, which runs it.
pub(crate) fn arm64(workspace: &Workspace) -> Result<()> {
    let cross = workspace.with_env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
    copy_binary(workspace, &build(&cross, &format!("--target {ARM64} -p zabra"))?, "arm64", "zabra")?;
    let script = path(workspace, "arm64", "emulated");
    fs::write(&script, EMULATOR_SCRIPT)
        .and_then(|()| fs::set_permissions(&script, Permissions::from_mode(0o755)))
        .with_context(|| format!("cannot write {}", script.display()))
}

/// Builds `corral` with the `sim` profile, which compiles faster than `release`. Returns the location of the binary.
pub(crate) fn optimized_corral(workspace: &Workspace) -> Result<PathBuf> {
    copy_binary(workspace, &build(workspace, "--profile sim -p corral --bin corral")?, "sim", "corral")
}

/// Builds `zabra` or `corral` with the same command as `packaging/build`, and returns the location of the binary.
pub(crate) fn dist(workspace: &Workspace, name: &str) -> Result<PathBuf> {
    copy_binary(workspace, &build(workspace, &format!("--profile dist -p {name}"))?, "dist", name)
}

/// Builds the statically linked `zabra` of the default image, with the same command as `packaging/build`.
pub(crate) fn static_zabra(workspace: &Workspace) -> Result<PathBuf> {
    let arguments = "--profile dist -p zabra --bin zabra -- -C target-feature=+crt-static";
    copy_binary(workspace, &cargo(workspace, "rustc", arguments)?, "static", "zabra")
}

/// Builds the binary `name` of an earlier release from the Git history, unless a previous run has cached it.
pub(crate) fn earlier(workspace: &Workspace, release: &str, name: &str) -> Result<PathBuf> {
    let kept = path(workspace, release, name);
    if kept.exists() {
        return Ok(kept);
    }
    // The releases share a target directory, so that each third-party crate is compiled once. It cannot be the checkout's,
    // because packages of the same name would replace each other.
    let shared = directory(workspace).join("earlier");
    let (source, archive, target) = (shared.join("source"), shared.join("source.tar"), shared.join("target"));
    fs::create_dir_all(&source)?;
    let lock = File::open(&shared)?;
    lock.lock().with_context(|| format!("cannot lock {}", shared.display()))?;
    if kept.exists() {
        return Ok(kept);
    }
    // An interrupted build leaves the source of another release.
    fs::remove_dir_all(&source).and_then(|()| fs::create_dir_all(&source))?;
    workspace::run(workspace.command("git archive --output").arg(&archive).arg(release)).with_context(
        || format!("cannot read commit {release}; in a shallow clone, run `git fetch --unshallow`"),
    )?;
    // With the times of the commit, Cargo would take the build of another release as current.
    workspace::run(workspace.command("tar --touch -xf").arg(&archive).arg("-C").arg(&source))?;
    let mut build = workspace.command(&format!("cargo build --locked -p {name} --bin {name}"));
    build.current_dir(&source).env("CARGO_TARGET_DIR", &target);
    workspace::run(build.env("CARGO_PROFILE_DEV_DEBUG", "0").env("CARGO_INCREMENTAL", "0"))?;
    fs::create_dir_all(kept.with_file_name(""))?;
    // Cargo's file is a hard link to one that the next build replaces.
    let copy = shared.join(name);
    fs::copy(target.join("debug").join(name), &copy)
        .and_then(|_| fs::rename(&copy, &kept))
        .with_context(|| format!("Cargo built no binary named {name}"))?;
    fs::remove_dir_all(&source)?;
    fs::remove_file(&archive)?;
    Ok(kept)
}

/// Returns the location of a binary built by [`debug`], [`dist`] or [`earlier`].
pub(crate) fn path(workspace: &Workspace, profile: &str, name: &str) -> PathBuf {
    directory(workspace).join(profile).join(name)
}

/// Returns the directory in which xtask keeps its copies of binaries.
pub(crate) fn directory(workspace: &Workspace) -> PathBuf {
    workspace.target().join("xtask")
}

fn build(workspace: &Workspace, arguments: &str) -> Result<Vec<Value>> {
    cargo(workspace, "build", arguments)
}

/// Runs a command of Cargo that compiles, and returns its JSON messages.
fn cargo(workspace: &Workspace, command: &str, arguments: &str) -> Result<Vec<Value>> {
    eprintln!("$ cargo {command} --locked {arguments}");
    // Committing a check's result must not cause another release build.
    let output = workspace
        .with_env("ZABRA_OMIT_COMMIT", "1")
        .output(&format!("cargo {command} --locked --message-format json-render-diagnostics {arguments}"))?;
    let messages = output.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    refuse_test_features(&messages)?;
    Ok(messages)
}

fn refuse_test_features(messages: &[Value]) -> Result<()> {
    for message in messages {
        for feature in message["features"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            ensure!(
                !TEST_FEATURES.contains(&feature),
                "the product was built with the feature `{feature}` of {}; turn it on only in [dev-dependencies]",
                message["target"]["name"]
            );
        }
    }
    Ok(())
}

/// Copies a built binary out of Cargo's output directory, so that the next `cargo test` cannot overwrite it.
fn copy_binary(workspace: &Workspace, messages: &[Value], profile: &str, name: &str) -> Result<PathBuf> {
    let mut named = messages.iter().filter(|message| message["target"]["name"] == name);
    let built = named.find_map(|message| message["executable"].as_str());
    let built = built.with_context(|| format!("Cargo built no binary named {name}"))?;
    let kept = path(workspace, profile, name);
    fs::create_dir_all(kept.with_file_name(""))?;
    // Copy to a temporary name and rename it, because another check may be running the previous copy.
    let copy = kept.with_extension(std::process::id().to_string());
    fs::copy(built, &copy)
        .and_then(|_| fs::rename(&copy, &kept))
        .with_context(|| format!("cannot copy {built}"))?;
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn product_build_with_test_only_features_is_rejected() {
        let built = |features: &[&str]| [json!({"target": {"name": "zabra_zab"}, "features": features})];
        refuse_test_features(&built(&["default"])).unwrap();
        let error = refuse_test_features(&built(&["default", "testing"])).unwrap_err().to_string();
        assert!(error.contains("`testing` of \"zabra_zab\""), "{error}");
    }
}
