//! Runs one HAProxy process, and observes the health and the open connections of the VMs behind its load balancers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use corral_model::{RuleId, VmId};
use corral_store::Store;
use rustix::process::Pid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;
use zabra_system::file::rename;

use super::certificates::Certificates;
use super::daemon::{Home, User};
use super::haproxy::{self, PROGRAM, Servers, State};
use super::plan::{GatewayPlan, Service};
use crate::error::Error;

/// The name of the configuration file that describes the running HAProxy process.
pub(super) const CONFIG: &str = "haproxy.cfg";

/// The name of the configuration file of an HAProxy process that is starting.
const NEXT_CONFIG: &str = "haproxy.next.cfg";

pub(super) const PID_FILE: &str = "haproxy.pid";

/// How long HAProxy may take to answer a runtime command before it counts as hung.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of processes of one [`Proxy`]. After each reload, the old process runs until its connections end,
/// so without a limit a user could exhaust the host's memory.
const PROCESSES_MAX: usize = 16;

/// The observed state of TCP load balancers.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The members that fail their health check, or have not been checked yet.
    pub(super) unhealthy: BTreeMap<RuleId, BTreeSet<VmId>>,
    /// The draining VMs that cannot stop yet, because they have open connections or because no other member
    /// of their load balancer is healthy.
    pub(super) busy: BTreeSet<VmId>,
    /// The load balancers that do not work as their rules say, each with the reason.
    pub(super) failed: BTreeMap<RuleId, String>,
}

/// An HAProxy process, and the earlier ones that still serve connections from before a reload.
#[derive(Debug, Default)]
pub(super) struct Proxy {
    /// The servers as last seen, which carry the members' health across reloads.
    servers: Servers,
    certificates: Certificates,
}

impl Proxy {
    /// Starts, updates, reloads or stops HAProxy in `home`, so that it provides `services`.
    pub(super) async fn reconcile(
        &mut self,
        home: &Home,
        (plan, store): (&GatewayPlan, &Store),
        mut services: Vec<Service>,
    ) -> Result<Health, Error> {
        let failed = self.certificates.install(home, (store, plan.site.zone), &mut services).await?;
        if services.is_empty() {
            if home.read(CONFIG).is_some() {
                stop(home).await?;
                fs::remove_file(home.path(CONFIG)).map_err(Error::file("removing", home.path(CONFIG)))?;
            }
            self.servers = Servers::default();
            return Ok(Health::default());
        }
        let running = self.poll(home).await?;
        let user = User::for_program(PROGRAM);
        let config = haproxy::config(&services, &self.servers, &home.directory, (user.uid, user.gid));
        let mut loaded = home.read(CONFIG).unwrap_or_default();
        if running.is_none() || haproxy::fixed_lines(&loaded).ne(haproxy::fixed_lines(&config)) {
            self.servers.update(start(home, &config, running).await?);
            loaded.clone_from(&config);
        }
        let updated = async {
            replace_certificates(home, &services, &loaded).await?;
            self.update_members(home, plan, &services).await
        };
        if let Err(error) = updated.await {
            // HAProxy before 2.6 cannot add servers with health checks at runtime.
            tracing::info!(%error, namespace = home.namespace, "reloading HAProxy to change the members or certificates of its load balancers");
            self.servers.update(start(home, &config, home.process(PROGRAM, PROGRAM)).await?);
            self.update_members(home, plan, &services).await?;
        }
        home.write(CONFIG, &config, None)?;
        Ok(Health { failed, ..self.observe(home, &services)? })
    }

    /// Reads the servers' states, and returns the process if it runs. Kills a process that does not answer.
    async fn poll(&mut self, home: &Home) -> Result<Option<Pid>, Error> {
        let Some(pid) = home.process(PROGRAM, PROGRAM) else { return Ok(None) };
        match show_servers(home).await {
            Ok(shown) => self.servers.update(shown),
            Err(error) => {
                tracing::warn!(%error, directory = %home.directory.display(), "HAProxy does not answer; restarting it");
                return home.kill(pid, PROGRAM).await.map(|()| None);
            }
        }
        Ok(Some(pid))
    }

    async fn update_members(
        &mut self,
        home: &Home,
        plan: &GatewayPlan,
        services: &[Service],
    ) -> Result<(), Error> {
        let commands = self.servers.commands(plan, services);
        for command in &commands {
            execute(home, command).await?;
        }
        if !commands.is_empty() {
            self.servers.update(show_servers(home).await?);
        }
        Ok(())
    }

    fn observe(&self, home: &Home, services: &[Service]) -> Result<Health, Error> {
        let mut connected = BTreeSet::new();
        if services.iter().any(|service| service.members.iter().any(|member| member.is_draining)) {
            let pid = home.process(PROGRAM, PROGRAM).ok_or_else(|| failure("exited unexpectedly".into()))?;
            let file = format!("/proc/{}/net/tcp", pid.as_raw_nonzero());
            connected = haproxy::open_connections(&file).map_err(Error::file("reading", &file))?;
        }
        let mut health = Health::default();
        for service in services {
            for member in &service.members {
                let state = self.servers.state(service, member);
                if matches!(state, Some(State::Down | State::DownBeforeReload | State::Unchecked)) {
                    health.unhealthy.entry(service.id).or_default().insert(member.vm);
                }
                let is_needed =
                    matches!(state, Some(State::Up | State::Unchecked)) && !service.is_all_draining();
                if member.is_draining
                    && (is_needed || connected.contains(&(member.ip, service.private_port).into()))
                {
                    health.busy.insert(member.vm);
                }
            }
        }
        Ok(health)
    }
}

/// Ends all HAProxy processes of `home`, including those that still serve connections from before a reload.
pub(super) async fn stop(home: &Home) -> Result<(), Error> {
    home.kill_oldest(PROGRAM, 0).await
}

/// Closes the listening sockets of all load balancers except those in `kept`, without a reload. Open connections continue.
/// Kills the process if it refuses, because another account may get the address.
pub(super) async fn close_listeners(home: &Home, kept: &BTreeSet<RuleId>) -> Result<(), Error> {
    let Some(pid) = home.process(PROGRAM, PROGRAM) else { return Ok(()) };
    let loaded = home.read(CONFIG).unwrap_or_default();
    let mut remaining = loaded.clone();
    for (id, section) in haproxy::sections(&loaded).into_iter().filter(|(id, _)| !kept.contains(id)) {
        if let Err(error) = execute(home, &format!("disable frontend {id}")).await {
            tracing::warn!(%error, directory = %home.directory.display(), "HAProxy does not close a port; ending it");
            return home.kill(pid, PROGRAM).await;
        }
        remaining = remaining.replacen(section, "", 1);
    }
    home.write(CONFIG, &remaining, None).map(drop)
}

/// Starts HAProxy. If an older process is given in `running`, the new one takes over its listening sockets,
/// so that no connection is refused.
async fn start(home: &Home, config: &str, running: Option<Pid>) -> Result<Servers, Error> {
    let jail = home.path(haproxy::JAIL);
    fs::create_dir_all(&jail).map_err(Error::file("creating", jail))?;
    home.write(NEXT_CONFIG, config, None)?;
    let (file, pid_file, socket) = (home.path(NEXT_CONFIG), home.path(PID_FILE), home.path(haproxy::SOCKET));
    let old = running.map(|pid| pid.as_raw_nonzero().to_string());
    let mut args = vec!["-D", "-f", &file, "-p", &pid_file];
    if let Some(old) = &old {
        args.extend(["-x", &socket, "-sf", old]);
    }
    if let Err(error) = home.run(PROGRAM, &args, "").await {
        // HAProxy empties its PID file before it knows whether it can start.
        if let Some(old) = old {
            home.write(PID_FILE, &old, None)?;
        }
        return Err(error);
    }
    rename(&file, home.path(CONFIG)).map_err(Error::file("renaming", &file))?;
    // The old process shares the runtime socket until it has handled its signal.
    let new = home.process(PROGRAM, PROGRAM).ok_or_else(|| failure("exited after starting".into()))?;
    let line = format!("Pid: {}", new.as_raw_nonzero());
    for _ in 0..100 {
        if send(home, "show info").await?.lines().any(|shown| shown == line) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    if running.is_some() {
        home.kill_oldest(PROGRAM, PROCESSES_MAX).await?;
    }
    show_servers(home).await
}

/// Gives the running process each certificate that differs from the one in its configuration, `loaded`.
async fn replace_certificates(home: &Home, services: &[Service], loaded: &str) -> Result<(), Error> {
    for service in haproxy::with_other_certificates(services, loaded) {
        let file = haproxy::certificate_file(&home.directory, service.id);
        let pem = fs::read_to_string(&file).map_err(Error::file("reading", &file))?;
        let commands = haproxy::replace_certificate(&file, &pem)
            .ok_or_else(|| failure("the certificate is too large for a runtime command".into()))?;
        for command in &commands {
            execute(home, command).await?;
        }
    }
    Ok(())
}

async fn show_servers(home: &Home) -> Result<Servers, Error> {
    Ok(Servers::parse(&send(home, haproxy::SHOW_SERVERS).await?))
}

async fn execute(home: &Home, command: &str) -> Result<(), Error> {
    let answer = send(home, command).await?;
    if haproxy::is_accepted(command, &answer) {
        return Ok(());
    }
    Err(failure(format!("`{}` failed: {}", first_line(command), first_line(&answer))))
}

pub(super) async fn send(home: &Home, command: &str) -> Result<String, Error> {
    let exchange = async {
        let mut socket = UnixStream::connect(home.path(haproxy::SOCKET)).await?;
        socket.write_all(format!("{command}\n").as_bytes()).await?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.map(|_| answer)
    };
    let answer = timeout(ANSWER_TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    answer.map_err(|error| {
        failure(format!("cannot send `{}` to HAProxy's runtime API socket: {error}", first_line(command)))
    })
}

/// Shortens a command or an answer for a message, because its other lines can hold a private key.
fn first_line(text: &str) -> &str {
    text.trim().lines().next().unwrap_or_default()
}

const fn failure(reason: String) -> Error {
    Error::Program { program: PROGRAM, reason }
}
