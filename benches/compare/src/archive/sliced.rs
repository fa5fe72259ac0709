//! A server under load that runs only for short slices of time, and is stopped with SIGSTOP in between.
//!
//! A server defers work: it archives, takes snapshots and purges logs after it has replied. Stopping it keeps
//! that work out of another server's slices, and charges it to the server's own next slice.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use zabra_load::{Engine, Process, RequestClass, StopCondition, Workload, busy, prepare};
use zabra_testkit::{ServerProcess, await_stop};

use super::loads::{Load, SHAPE};
use super::{Args, LOSS_SECONDS_MAX, metric, threads, url, wait_for_base};
use crate::Failure;

/// What a server has done and used so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) writes: u64,
    /// The total length of the server's slices.
    pub(super) time: Duration,
    pub(super) cpu: Duration,
    /// The part of `cpu` that the archiver's threads used.
    pub(super) archiver_cpu: Duration,
    /// The CPU time of everything except the server and the load generator, during the server's slices.
    pub(super) foreign_cpu: f64,
}

impl Usage {
    pub(super) fn since(self, earlier: Self) -> Self {
        Self {
            writes: self.writes - earlier.writes,
            time: self.time - earlier.time,
            cpu: self.cpu.saturating_sub(earlier.cpu),
            archiver_cpu: self.archiver_cpu.saturating_sub(earlier.archiver_cpu),
            foreign_cpu: self.foreign_cpu - earlier.foreign_cpu,
        }
    }

    pub(super) fn throughput(self) -> f64 {
        self.writes as f64 / self.time.as_secs_f64()
    }

    pub(super) fn micros_per_write(self, cpu: Duration) -> f64 {
        cpu.as_secs_f64() * 1e6 / self.writes as f64
    }
}

/// Counts every request, including those that are answered while a slice ends.
struct Counted {
    workload: Box<dyn Workload>,
    requests: u64,
}

impl Workload for Counted {
    fn next(&mut self, connection: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        self.requests += 1;
        self.workload.next(connection, xid, out)
    }
}

pub(super) struct SlicedServer {
    server: ServerProcess,
    pid: u32,
    archive: Option<TempDir>,
    engine: Engine,
    workload: Counted,
    time: Duration,
    foreign_cpu: f64,
}

impl SlicedServer {
    /// Starts a server, connects the load generator to it, and stops the server.
    pub(super) fn start(args: &Args, load: Load, is_archiving: bool) -> Result<Self, Failure> {
        let archive = is_archiving.then(|| args.archive_dir()).transpose()?;
        let mut spec = args.server()?;
        if let Some(archive) = &archive {
            spec = spec.with("archive.url", &url(archive.path()));
        }
        let server = spec.start()?;
        let pid = server.pid().ok_or("the server is not running")?;
        prepare(server.addr(), SHAPE)?;
        if is_archiving {
            wait_for_base(&server)?;
            if args.spare_core {
                threads::move_archiver_to_spare_core(pid)?;
            }
        }
        let engine = Engine::connect(server.addr(), load.connections(), load.depth())?;
        let workload = Counted { workload: load.workload(), requests: 0 };
        let started = Self { server, pid, archive, engine, workload, time: Duration::ZERO, foreign_cpu: 0.0 };
        started.stop()?;
        Ok(started)
    }

    /// Lets the server run under load for about `duration`. There is no warm-up, because the archiver's timers
    /// have expired in the meantime, and it starts to work at once.
    pub(super) fn run(&mut self, duration: Duration) -> Result<(), Failure> {
        let (foreign_before, start) = (self.foreign_cpu_now()?, Instant::now());
        self.signal(Signal::CONT)?;
        let until = StopCondition::Time { warm_up: Duration::ZERO, measure: duration };
        let sample = self.engine.run(&mut self.workload, until, || ())?;
        self.time += start.elapsed();
        self.stop()?;
        self.foreign_cpu += self.foreign_cpu_now()? - foreign_before;
        if sample.errors > 0 {
            return Err(format!("{} writes failed:\n{}", sample.errors, self.server.log_tail(20)).into());
        }
        Ok(())
    }

    pub(super) fn usage(&self) -> Result<Usage, Failure> {
        Ok(Usage {
            writes: self.workload.requests,
            time: self.time,
            cpu: Process::new(self.pid).cpu()?,
            archiver_cpu: threads::archiver_cpu(self.pid)?,
            foreign_cpu: self.foreign_cpu,
        })
    }

    /// Ends the server. Fails if its archiver has failed or fallen behind, and so would seem to cost less.
    pub(super) fn finish(self) -> Result<(), Failure> {
        if self.archive.is_none() {
            return Ok(());
        }
        self.signal(Signal::CONT)?;
        let lag_max = (LOSS_SECONDS_MAX * 1000.0) as i64;
        for (name, limit) in
            [("zk_archive_lag_ms", lag_max), ("zk_archive_errors", 0), ("zk_archive_gaps", 0)]
        {
            let value = metric(&self.server, name)?;
            if value > limit {
                let log = self.server.log_tail(20);
                return Err(format!("the archiver did not keep up; {name} is {value}:\n{log}").into());
            }
        }
        Ok(())
    }

    fn foreign_cpu_now(&self) -> Result<f64, Failure> {
        let known = Process::new(self.pid).cpu()? + Process::own().cpu()?;
        Ok(busy()?.as_secs_f64() - known.as_secs_f64())
    }

    fn stop(&self) -> Result<(), Failure> {
        self.signal(Signal::STOP)?;
        if await_stop(self.pid) { Ok(()) } else { Err("the server did not stop after SIGSTOP".into()) }
    }

    /// The test rig sends signals through a shell, which would give the archiver a millisecond without load.
    fn signal(&self, signal: Signal) -> Result<(), Failure> {
        let pid = Pid::from_raw(self.pid.try_into()?).ok_or("the server has no process id")?;
        Ok(kill_process(pid, signal)?)
    }
}
