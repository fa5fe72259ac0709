//! The server implementations that are benchmarked: ZooKeeper, Zabra, and a minimal baseline server (the
//! "floor").

use crate::Failure;
use crate::floor::FloorProcess;
use std::net::SocketAddr;
use std::path::Path;
use zabra_load::Process;
use zabra_testkit::{JvmOptions, Program, ServerProcess, ServerSpec, ZooKeeperInstall, zabra_program};

/// The heap size of a standalone ZooKeeper server, in MiB. `HEAP_ENSEMBLE_MIB` applies to ensemble members.
pub(crate) const HEAP_MIB: u32 = 1024;
pub(crate) const HEAP_ENSEMBLE_MIB: u32 = 512;

/// A server implementation under test. Each has its own column in the benchmark results table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Side {
    /// Apache ZooKeeper.
    #[value(name = "genuine")]
    ZooKeeper,
    /// This project's release build.
    Zabra,
    /// A baseline server that only logs and answers requests.
    Floor,
}

impl Side {
    /// Zabra and ZooKeeper, without the minimal baseline server.
    pub(crate) const SERVERS: [Self; 2] = [Self::ZooKeeper, Self::Zabra];

    /// Returns the name used in headings and JSON.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ZooKeeper => "genuine",
            Self::Zabra => "zabra",
            Self::Floor => "floor",
        }
    }

    /// Returns the command line that starts this server. Fails for the minimal baseline server, which is
    /// started differently.
    pub(crate) fn program(self, heap_mib: u32) -> Result<Program, Failure> {
        match self {
            Self::ZooKeeper => Ok(ZooKeeperInstall::find()?.program(&JvmOptions::production(heap_mib))),
            Self::Zabra => Ok(zabra_program()?),
            Self::Floor => Err("the baseline server cannot be configured".into()),
        }
    }

    /// Returns the server configuration used for both ZooKeeper and Zabra. It has the default settings,
    /// including fsync, except that connections are unlimited and sessions can last for a whole measurement.
    pub(crate) fn spec(self, heap_mib: u32, data_root: &Path) -> Result<ServerSpec, Failure> {
        let mut spec = ServerSpec::new(self.program(heap_mib)?).with("maxSessionTimeout", "3600000");
        spec.data_root = Some(data_root.to_path_buf());
        Ok(spec)
    }
}

/// A standalone server that runs until it is dropped.
#[derive(Debug)]
pub(crate) enum StandaloneServer {
    /// A ZooKeeper or Zabra server.
    Server(Box<ServerProcess>),
    /// The baseline server.
    Floor(FloorProcess),
}

impl StandaloneServer {
    /// Starts a standalone server with its data under `data_root`. `data_len` is only used by the minimal
    /// baseline server, which answers every read with that many bytes.
    pub(crate) fn start(
        side: Side,
        heap_mib: u32,
        data_root: &Path,
        data_len: usize,
    ) -> Result<Self, Failure> {
        Ok(match side {
            Side::Floor => Self::Floor(FloorProcess::start(data_root, data_len)?),
            Side::ZooKeeper | Side::Zabra => Self::Server(Box::new(side.spec(heap_mib, data_root)?.start()?)),
        })
    }

    /// Returns the client address.
    pub(crate) fn addr(&self) -> SocketAddr {
        match self {
            Self::Server(server) => server.addr(),
            Self::Floor(floor) => floor.addr(),
        }
    }

    /// Returns the server's process.
    pub(crate) fn process(&self) -> Result<Process, Failure> {
        match self {
            Self::Server(server) => Ok(Process::new(server.pid().ok_or("the server is not running")?)),
            Self::Floor(floor) => Ok(floor.process()),
        }
    }

    /// Stops the server.
    pub(crate) fn stop(&mut self) -> Result<(), Failure> {
        Ok(self.server()?.stop()?)
    }

    /// Starts the server again on its existing data, without waiting for it.
    pub(crate) fn spawn(&mut self) -> Result<(), Failure> {
        Ok(self.server()?.spawn()?)
    }

    /// Waits until the server is serving.
    pub(crate) fn wait_serving(&mut self) -> Result<(), Failure> {
        Ok(self.server()?.wait_serving()?)
    }

    /// Restarts the server and waits until it is serving.
    pub(crate) fn restart(&mut self) -> Result<(), Failure> {
        Ok(self.server()?.restart()?)
    }

    /// Returns the underlying ZooKeeper or Zabra process. Fails for the minimal baseline server, which cannot
    /// be stopped or restarted.
    fn server(&mut self) -> Result<&mut ServerProcess, Failure> {
        match self {
            Self::Server(server) => Ok(server),
            Self::Floor(_) => Err("the baseline server cannot be stopped or restarted".into()),
        }
    }
}
