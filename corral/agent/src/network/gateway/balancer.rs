//! Runs a gateway's HAProxy, and observes the health and the open connections of the VMs behind its load
//! balancers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddrV4;
use std::time::Duration;

use corral_model::{RuleId, VmId};
use rustix::process::Pid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::daemon::{Home, User};
use super::haproxy::{self, Servers, State};
use super::plan::GatewayPlan;
use crate::error::Error;

const PROGRAM: &str = "haproxy";

/// The name of the configuration file of the running HAProxy process.
const CONFIG: &str = "haproxy.cfg";

/// The name of the configuration file of an HAProxy process that is starting.
const NEXT_CONFIG: &str = "haproxy.next.cfg";

/// How long HAProxy may take to answer a runtime command before it counts as hung.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of HAProxy processes of one gateway. After each reload, the old process runs until its
/// connections end, so without a limit a user could exhaust the host's memory.
const PROCESSES_MAX: usize = 16;

/// The observed state of a gateway's TCP load balancers.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The members that fail their health check, or have not been checked yet.
    pub(super) unhealthy: BTreeMap<RuleId, BTreeSet<VmId>>,
    /// The draining VMs that cannot stop yet, because they have open connections or because no other member
    /// of their load balancer is healthy.
    pub(super) busy: BTreeSet<VmId>,
}

/// Starts, updates, reloads or stops HAProxy, so that it provides the plan's TCP load balancers.
/// `servers` carries the members' health from one call to the next.
pub(super) async fn reconcile(
    home: &Home,
    plan: &GatewayPlan,
    servers: &mut Servers,
) -> Result<Health, Error> {
    if plan.tcp_balancers().next().is_none() {
        if home.read(CONFIG).is_some() {
            stop(home).await?;
            fs::remove_file(home.path(CONFIG)).map_err(Error::file("removing", home.path(CONFIG)))?;
        }
        *servers = Servers::default();
        return Ok(Health::default());
    }
    let mut running = home.process(PROGRAM, PROGRAM);
    if let Some(pid) = running {
        match show_servers(home).await {
            Ok(shown) => servers.update(shown),
            Err(error) => {
                tracing::warn!(%error, namespace = home.namespace, "HAProxy does not answer; restarting it");
                home.kill(pid, PROGRAM).await?;
                running = None;
            }
        }
    }
    let user = User::for_program(PROGRAM);
    let config = haproxy::config(plan, servers, &home.directory, (user.uid, user.gid));
    let loaded = home.read(CONFIG).unwrap_or_default();
    if running.is_none() || haproxy::without_servers(&loaded).ne(haproxy::without_servers(&config)) {
        servers.update(start(home, &config, running).await?);
    }
    if let Err(error) = update_members(home, plan, servers).await {
        // HAProxy before 2.6 cannot add servers with health checks at runtime.
        tracing::info!(%error, namespace = home.namespace, "reloading HAProxy to change the members (backend VMs) of its load balancers");
        servers.update(start(home, &config, home.process(PROGRAM, PROGRAM)).await?);
        update_members(home, plan, servers).await?;
    }
    home.write(CONFIG, &config, None)?;
    observe(home, plan, servers)
}

/// Returns the members of all TCP load balancers. None of them counts as healthy while HAProxy's view is unknown.
pub(super) fn all_members(plan: &GatewayPlan) -> BTreeMap<RuleId, BTreeSet<VmId>> {
    plan.tcp_balancers()
        .map(|service| (service.id, service.members.iter().map(|member| member.vm).collect()))
        .collect()
}

/// Ends all HAProxy processes, including those that still serve connections from before a reload.
pub(super) async fn stop(home: &Home) -> Result<(), Error> {
    home.kill_oldest(PROGRAM, 0).await
}

/// Starts HAProxy. If an older process is given in `running`, the new one takes over its listening sockets,
/// so that no connection is refused.
async fn start(home: &Home, config: &str, running: Option<Pid>) -> Result<Servers, Error> {
    let jail = home.path(haproxy::JAIL);
    fs::create_dir_all(&jail).map_err(Error::file("creating", jail))?;
    home.write(NEXT_CONFIG, config, None)?;
    let (file, pid_file, socket) =
        (home.path(NEXT_CONFIG), home.path("haproxy.pid"), home.path(haproxy::SOCKET));
    let old = running.map(|pid| pid.as_raw_nonzero().to_string());
    let mut args = vec!["-D", "-f", &file, "-p", &pid_file];
    if let Some(old) = &old {
        args.extend(["-x", &socket, "-sf", old]);
    }
    if let Err(error) = home.run(PROGRAM, &args, "").await {
        // HAProxy empties its PID file before it knows whether it can start.
        if let Some(old) = old {
            home.write("haproxy.pid", &old, None)?;
        }
        return Err(error);
    }
    fs::rename(&file, home.path(CONFIG)).map_err(Error::file("renaming", &file))?;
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

async fn update_members(home: &Home, plan: &GatewayPlan, servers: &mut Servers) -> Result<(), Error> {
    let commands = servers.commands(plan);
    for command in &commands {
        let answer = send(home, command).await?;
        if !haproxy::is_accepted(command, &answer) {
            return Err(failure(format!("`{command}` failed: {}", answer.trim())));
        }
    }
    if !commands.is_empty() {
        servers.update(show_servers(home).await?);
    }
    Ok(())
}

fn observe(home: &Home, plan: &GatewayPlan, servers: &Servers) -> Result<Health, Error> {
    let mut connected = BTreeSet::new();
    if plan.tcp_balancers().any(|service| service.members.iter().any(|member| member.is_draining)) {
        let pid = home.process(PROGRAM, PROGRAM).ok_or_else(|| failure("exited unexpectedly".into()))?;
        let file = format!("/proc/{}/net/tcp", pid.as_raw_nonzero());
        connected.extend(haproxy::open_connections(
            &fs::read_to_string(&file).map_err(Error::file("reading", &file))?,
        ));
    }
    let mut health = Health::default();
    for service in plan.tcp_balancers() {
        for member in &service.members {
            let state = servers.state(service, member);
            if matches!(state, Some(State::Down | State::DownBeforeReload | State::Unchecked)) {
                health.unhealthy.entry(service.id).or_default().insert(member.vm);
            }
            let is_needed = matches!(state, Some(State::Up | State::Unchecked)) && !service.is_all_draining();
            if member.is_draining
                && (is_needed || connected.contains(&SocketAddrV4::new(member.ip, service.private_port)))
            {
                health.busy.insert(member.vm);
            }
        }
    }
    Ok(health)
}

async fn show_servers(home: &Home) -> Result<Servers, Error> {
    Ok(Servers::parse(&send(home, haproxy::SHOW_SERVERS).await?))
}

pub(super) async fn send(home: &Home, command: &str) -> Result<String, Error> {
    let exchange = async {
        let mut socket = UnixStream::connect(home.path(haproxy::SOCKET)).await?;
        socket.write_all(format!("{command}\n").as_bytes()).await?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.map(|_| answer)
    };
    let answer = timeout(ANSWER_TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    answer
        .map_err(|error| failure(format!("cannot send `{command}` to HAProxy's runtime API socket: {error}")))
}

const fn failure(reason: String) -> Error {
    Error::Program { program: PROGRAM, reason }
}
