//! Follows the README's quick start: starts `cargo run -- server`, then writes and reads a znode with kazoo.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::workspace::Workspace;

const ADDRESS: &str = "127.0.0.1:2181";
/// The time limit for the server to start. It includes compiling the server, in case no earlier step has
/// built it.
const START_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let readme = fs::read_to_string(workspace.root().join("README.md"))?;
    ensure!(readme.contains("\ncargo run -- server "), "README.md does not show `cargo run -- server`");
    let program = readme.split_once("<<'PY'\n").and_then(|(_, rest)| rest.split_once("\nPY\n"));
    let (program, _) = program.context("README.md has no Python example between `<<'PY'` and `PY`")?;
    // Check that the port is free, or the example would write to a server that the contributor is already
    // running.
    TcpListener::bind(ADDRESS)
        .with_context(|| format!("{ADDRESS} is not free; stop the server that uses it"))?;

    // The server keeps its data in the current directory, so run it away from the contributor's own ./zabra-data.
    let dir = tempfile::tempdir_in(workspace.target())?;
    eprintln!("$ cargo run -- server");
    let mut command = workspace.command("cargo run --manifest-path");
    command.arg(workspace.root().join("Cargo.toml")).args(["--", "server"]).current_dir(dir.path());
    let mut server = Server(command.env("CARGO_TARGET_DIR", workspace.target()).spawn()?);
    server.wait_until_listening()?;

    let mut kazoo = workspace.command("testing/interop/.cache/venv/bin/python -c");
    let output = kazoo.arg(program).stderr(Stdio::inherit()).output();
    let output = output.context("cannot start kazoo's Python; run `.ci/install`")?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && printed == "b'colour=green'\n",
        "the README's Python example printed {printed:?} and ended with {}",
        output.status
    );
    ensure!(dir.path().join("zabra-data").is_dir(), "the server did not create ./zabra-data");
    eprintln!("kazoo wrote /app/config and read back {}", printed.trim_end());
    Ok(())
}

/// A guard that kills the server process when dropped. Killing the `cargo run` child is enough, because
/// `cargo run` replaces itself with the server.
struct Server(Child);

impl Server {
    fn wait_until_listening(&mut self) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(ADDRESS).is_err() {
            if let Some(status) = self.0.try_wait()? {
                bail!("`cargo run -- server` ended with {status}");
            }
            ensure!(Instant::now() < deadline, "nothing listens on {ADDRESS} after {START_TIMEOUT:?}");
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
