//! The servers being compared.

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use zabra_load::Process;
use zabra_testkit::{JvmOptions, Program, ServerProcess, ServerSpec, ZooKeeperInstall, zabra_program};

/// The heap size of the ZooKeeper server.
const HEAP_MIB: u32 = 1024;

/// A server to start, or the address of one that is already running.
#[derive(Clone, Debug)]
pub(crate) enum ServerSource {
    Start { name: String, program: Program },
    Running(SocketAddr),
}

/// A running server under test.
pub(crate) struct Contender {
    pub(crate) name: String,
    pub(crate) addr: SocketAddr,
    /// The server process, if this program started it.
    pub(crate) server: Option<ServerProcess>,
}

impl ServerSource {
    /// Parses `genuine` (ZooKeeper), `zabra` or a socket address.
    pub(crate) fn parse(text: &str) -> Result<Self, Box<dyn Error>> {
        let start = |program| Self::Start { name: text.to_owned(), program };
        Ok(match text {
            "genuine" => start(ZooKeeperInstall::find()?.program(&JvmOptions::production(HEAP_MIB))),
            "zabra" => start(zabra_program()?),
            addr => Self::Running(addr.parse().map_err(|_| {
                format!("{addr:?} must be genuine, zabra or an address such as 127.0.0.1:2181")
            })?),
        })
    }

    /// Returns the server's spec with its data under `data_root`, or `None` if the server is already running.
    pub(crate) fn spec(&self, data_root: Option<&Path>) -> Option<ServerSpec> {
        match self {
            Self::Start { program, .. } => Some(spec(program, data_root)),
            Self::Running(_) => None,
        }
    }

    /// Starts the server, if necessary, with its data under `data_root`.
    pub(crate) fn start(&self, data_root: Option<&Path>) -> Result<Contender, Box<dyn Error>> {
        Ok(match self {
            Self::Running(addr) => Contender { name: addr.to_string(), addr: *addr, server: None },
            Self::Start { name, program } => {
                let server = spec(program, data_root).start()?;
                Contender { name: name.clone(), addr: server.addr(), server: Some(server) }
            }
        })
    }
}

/// Returns a server configuration with default settings, except that connections are unlimited and sessions
/// can last for a whole measurement.
fn spec(program: &Program, data_root: Option<&Path>) -> ServerSpec {
    let mut spec = ServerSpec::new(program.clone()).with("maxSessionTimeout", "3600000");
    spec.data_root = data_root.map(Path::to_path_buf);
    spec
}

impl Contender {
    /// Returns the server's process, if it runs on this machine.
    pub(crate) fn process(&self) -> Option<Process> {
        match self.server.as_ref().and_then(ServerProcess::pid) {
            Some(pid) => Some(Process::new(pid)),
            None => Process::listening_at(self.addr),
        }
    }
}
