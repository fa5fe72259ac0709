//! Imitates a machine that has nothing but Rust, on which the README's test command must work.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Context, Result};

use crate::product;
use crate::workspace::Workspace;

/// The programs that the tests may use: the Rust and C toolchains, plus those tools from Debian's essential
/// packages that are called by the tests or by the scripts in `bin/`.
const PROGRAMS: &str = "cargo rustc rustdoc cc as ld ar objcopy sh bash env base64 basename cat chmod cp cut date dirname false \
    find grep head id ln ls mkdir mktemp mv nohup od readlink realpath rm script sed setsid sleep sort stat tail timeout touch \
    tr true uname wc";

/// Returns a copy of `workspace` whose commands find only nextest and the programs in `PROGRAMS`, and no ZooKeeper.
pub(crate) fn restrict(workspace: &Workspace) -> Result<Workspace> {
    let home = product::directory(workspace).join("rust-only");
    if home.exists() {
        fs::remove_dir_all(&home)?;
    }
    fs::create_dir_all(home.join("bin"))?;
    fs::create_dir(home.join("empty"))?;
    for name in PROGRAMS.split_whitespace() {
        let program = workspace.find_program(name).with_context(|| format!("{name} is not in the PATH"))?;
        symlink(program, home.join("bin").join(name))?;
    }
    if let Some(nextest) = workspace.find_program("cargo-nextest") {
        symlink(nextest, home.join("bin/cargo-nextest"))?;
    }
    Ok(workspace.with_env("PATH", home.join("bin")).with_env("INTEROP_CACHE", home.join("empty")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restricted_commands_find_cargo_but_not_git() {
        let workspace = Workspace::open().unwrap();
        let restricted = restrict(&workspace).unwrap();
        restricted.output("cargo --version").unwrap();
        assert!(workspace.output("git --version").is_ok() && restricted.output("git --version").is_err());
    }
}
