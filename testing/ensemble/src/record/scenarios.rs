//! The scenarios whose quorum and election traffic is recorded.

use std::fs;

use zabra_proto::{AclEntry, OpCode};
use zabra_testkit::{
    Connected, EnsembleSpec, HarnessError, JvmOptions, MultiBuilder, RawClient, RawRequest, ServerSpec,
    ZooKeeperInstall, open_acl, try_eventually,
};
use zabra_types::{Perms, SessionId};

use super::learner::{Learner, LearnerRole};
use crate::Failure;
use crate::tap::{Capture, Side};
use crate::tapped::TappedEnsemble;
use crate::transcript::Line;

/// A session timeout that is longer than any scenario.
pub(super) const SESSION_TIMEOUT_MS: i32 = 20_000;

/// A test scenario whose traffic between ZooKeeper servers is recorded as a fixture.
pub(super) struct Scenario {
    /// The name of the scenario's fixture directory.
    pub(super) name: &'static str,
    /// Runs the scenario and returns the captured traffic.
    pub(super) run: fn() -> Result<Vec<Capture>, Failure>,
}

/// All recorded scenarios.
pub(super) const ALL: &[Scenario] = &[
    Scenario { name: "broadcast", run: broadcast },
    Scenario { name: "diff", run: diff },
    Scenario { name: "snap", run: snap },
    Scenario { name: "trunc", run: trunc },
    Scenario { name: "reconfig", run: reconfig },
];

fn zookeeper_spec() -> Result<ServerSpec, HarnessError> {
    Ok(ServerSpec::new(ZooKeeperInstall::find()?.program(&JvmOptions::small()))
        .with("extendedTypesEnabled", "true"))
}

/// A running ZooKeeper ensemble whose traffic is captured.
struct RecordedEnsemble {
    tapped: TappedEnsemble,
    leader: u8,
}

impl RecordedEnsemble {
    /// Starts three voters and an observer.
    fn start() -> Result<Self, Failure> {
        // Without this, an empty learner is synchronized from the transaction log instead of with a snapshot.
        let server = zookeeper_spec()?.with_property("zookeeper.snapshotSizeFactor", "-1");
        let mut tapped = TappedEnsemble::create(EnsembleSpec::new(server, 3).with_observers(1))?;
        // Start in id order, so that each server opens its own election connections. A server that connects
        // back would bypass the proxy.
        for id in 1..=4 {
            tapped.spawn(id)?;
        }
        tapped.ensemble.wait_serving()?;
        let leader = tapped.ensemble.wait_leader()?;
        Ok(Self { tapped, leader })
    }

    fn followers(&self) -> Vec<u8> {
        (1..=3).filter(|id| *id != self.leader).collect()
    }

    fn connect(&self, id: u8) -> Result<(RawClient, Connected), Failure> {
        Ok(RawClient::connect(self.tapped.ensemble.server(id).addr(), SESSION_TIMEOUT_MS)?)
    }

    /// Creates znodes and returns once they are committed.
    fn write(&self, paths: &[&str]) -> Result<(), Failure> {
        let (mut client, _) = self.connect(self.leader)?;
        for path in paths {
            call(&mut client, &RawRequest::create(*path, b"data", 0))?;
        }
        call(&mut client, &RawRequest::bare(OpCode::CloseSession))
    }

    /// Waits until a learner has sent the leader a PING reply that lists active client sessions.
    fn wait_touched(&self, learner: u8) -> Result<(), Failure> {
        let touches = |line: &Line| line.side == Side::Dialler && line.bytes.len() > PING_LEN;
        self.tapped.wait_for_message(learner, "PING", touches)
    }

    fn last_capture_of(&self, learner: u8) -> Vec<Capture> {
        self.tapped.last_capture_of(learner).into_iter().collect()
    }
}

/// Length in bytes of a PING quorum packet that reports no client sessions.
const PING_LEN: usize = 20;

pub(super) fn call(client: &mut RawClient, request: &RawRequest) -> Result<(), Failure> {
    match client.call(request)?.err {
        0 => Ok(()),
        err => Err(format!("{request:?} failed with {err}").into()),
    }
}

pub(super) fn call_failing(client: &mut RawClient, request: &RawRequest) -> Result<(), Failure> {
    match client.call(request)?.err {
        0 => Err(format!("{request:?} succeeded").into()),
        _ => Ok(()),
    }
}

fn identity(scheme: &'static str, id: &'static str) -> AclEntry<'static> {
    AclEntry { perms: Perms::ALL, scheme: Some(scheme.into()), id: Some(id.into()) }
}

/// Starts a new ensemble, elects a leader and runs every kind of client request.
fn broadcast() -> Result<Vec<Capture>, Failure> {
    let it = RecordedEnsemble::start()?;
    let [first, second] = it.followers()[..] else { return Err("expected exactly two followers".into()) };
    let observer = 4;

    let (mut client, connected) = it.connect(first)?;
    call(&mut client, &RawRequest::auth("digest", Some(b"user:password")))?;
    for request in writes("") {
        call(&mut client, &request)?;
    }
    for request in refused("") {
        call_failing(&mut client, &request)?;
    }
    for request in refused_multis("") {
        call(&mut client, &request)?;
    }
    call(&mut client, &RawRequest::path(OpCode::Sync, "/"))?;

    let (mut watcher, _) = it.connect(observer)?;
    call(&mut watcher, &RawRequest::create("/observed", b"", 1))?;
    call(&mut watcher, &RawRequest::path(OpCode::Sync, "/"))?;
    call(&mut watcher, &RawRequest::bare(OpCode::Ping))?;
    it.wait_touched(observer)?;

    // A live session can move to another server, but a closed one cannot.
    let (mut gone, closed) = it.connect(first)?;
    call(&mut gone, &RawRequest::bare(OpCode::CloseSession))?;
    let renew = |connected: &Connected| {
        let session = SessionId::from_raw(connected.session);
        let addr = it.tapped.ensemble.server(second).addr();
        RawClient::renew(addr, SESSION_TIMEOUT_MS, session, &connected.password)
    };
    if renew(&closed).is_ok() {
        return Err("a closed session was resumed".into());
    }
    let (mut moved, _) = renew(&connected)?;
    call(&mut moved, &RawRequest::bare(OpCode::Ping))?;
    it.wait_touched(second)?;
    call(&mut moved, &RawRequest::bare(OpCode::CloseSession))?;
    call(&mut watcher, &RawRequest::bare(OpCode::CloseSession))?;
    Ok(it.tapped.taps.captures())
}

/// Returns one write of each kind below `root`, or at the top level if `root` is empty.
pub(super) fn writes(root: &str) -> Vec<RawRequest> {
    let acl = open_acl();
    let at = |name: &str| format!("{root}/{name}");
    let create = |op, name: &str, flags, ttl| {
        RawRequest::create_with(op, at(name).as_str(), Some(b"data"), Some(&acl), flags, ttl)
    };
    let multi_path = at("multi");
    let mut multi = MultiBuilder::new();
    multi
        .push(&RawRequest::create(multi_path.as_str(), b"data", 0))
        .push(&RawRequest::path_and_number(OpCode::Check, multi_path.as_str(), 0))
        .push(&RawRequest::set_data(multi_path.as_str(), None, 0))
        .push(&RawRequest::delete(multi_path.as_str(), 1));
    let (plain, null) = (at("plain"), at("null"));
    vec![
        create(OpCode::Create, "plain", 0, 0),
        create(OpCode::Create, "ephemeral", 1, 0),
        create(OpCode::Create2, "sequence-", 2, 0),
        create(OpCode::CreateContainer, "container", 4, 0),
        create(OpCode::CreateTtl, "ttl", 5, 1_000_000),
        RawRequest::create_with(OpCode::Create, null.as_str(), None, Some(&[identity("auth", "")]), 0, 0),
        RawRequest::set_data(plain.as_str(), Some(b""), 0),
        RawRequest::set_acl(
            plain.as_str(),
            Some(&[identity("ip", "127.0.0.1"), identity("world", "anyone")]),
            0,
        ),
        RawRequest::delete(null.as_str(), -1),
        multi.finish(OpCode::Multi),
    ]
}

/// Returns writes that the server rejects.
pub(super) fn refused(root: &str) -> Vec<RawRequest> {
    vec![
        RawRequest::set_data(format!("{root}/plain").as_str(), None, 77),
        RawRequest::create(format!("{root}/missing/child").as_str(), b"", 0),
    ]
}

/// Returns multi requests that fail, one for each kind of operation that the failure must roll back. The
/// server reports the errors in the per-operation results, while the reply header reports success.
pub(super) fn refused_multis(root: &str) -> Vec<RawRequest> {
    let at = |name: &str| format!("{root}/{name}");
    let create = |op, flags, ttl| {
        RawRequest::create_with(op, at("none").as_str(), Some(b"data"), Some(&open_acl()), flags, ttl)
    };
    let undone = [
        create(OpCode::Create, 0, 0),
        create(OpCode::Create2, 3, 0),
        create(OpCode::CreateContainer, 4, 0),
        create(OpCode::CreateTtl, 5, 1_000_000),
        RawRequest::set_data(at("plain").as_str(), Some(b"never"), -1),
        RawRequest::path_and_number(OpCode::Check, at("plain").as_str(), -1),
        RawRequest::delete(at("container").as_str(), -1),
    ];
    let multi = |undone: &RawRequest| {
        let mut multi = MultiBuilder::new();
        multi.push(undone).push(&RawRequest::delete(at("missing").as_str(), -1)).push(&RawRequest::create(
            at("never-tried").as_str(),
            b"",
            0,
        ));
        multi.finish(OpCode::Multi)
    };
    undone.iter().map(multi).collect()
}

/// Records a DIFF sync of a follower that missed a few transactions.
fn diff() -> Result<Vec<Capture>, Failure> {
    let mut it = RecordedEnsemble::start()?;
    it.write(&["/before"])?;
    let learner = it.followers()[0];
    it.tapped.ensemble.server_mut(learner).kill()?;
    it.write(&["/missed-1", "/missed-2"])?;
    it.tapped.ensemble.server_mut(learner).start()?;
    Ok(it.last_capture_of(learner))
}

/// Records SNAP syncs of a follower and an observer that have no data.
fn snap() -> Result<Vec<Capture>, Failure> {
    let mut it = RecordedEnsemble::start()?;
    it.write(&["/a", "/a/b", "/c"])?;
    let learner = it.followers()[0];
    let mut captures = Vec::new();
    for id in [learner, 4] {
        it.tapped.ensemble.server_mut(id).kill()?;
        fs::remove_dir_all(it.tapped.ensemble.server(id).data_dir().join("version-2"))?;
        it.tapped.ensemble.server_mut(id).start()?;
        captures.extend(it.last_capture_of(id));
    }
    Ok(captures)
}

/// Records a TRUNC sync: a leader logs a transaction that no other server receives, then rejoins as a
/// follower.
fn trunc() -> Result<Vec<Capture>, Failure> {
    let mut it = RecordedEnsemble::start()?;
    it.write(&["/before"])?;
    let (mut client, _) = it.connect(it.leader)?;
    let former = it.leader;
    it.tapped.taps.isolate(former);
    client.send(&RawRequest::create("/never-committed", b"data", 0))?;
    let log = it.tapped.ensemble.server(former).data_dir().join("version-2");
    try_eventually("the transaction in the log", || find_in_files(&log, b"/never-committed"))?;
    it.tapped.ensemble.server_mut(former).kill()?;
    it.tapped.taps.heal();
    try_eventually("another leader", || it.tapped.ensemble.leader())?;
    it.tapped.ensemble.server_mut(former).start()?;
    Ok(it.last_capture_of(former))
}

fn find_in_files(folder: &std::path::Path, bytes: &[u8]) -> Option<()> {
    let files = fs::read_dir(folder).ok()?.flatten().filter_map(|file| fs::read(file.path()).ok());
    files.into_iter().any(|content| content.windows(bytes.len()).any(|window| window == bytes)).then_some(())
}

/// Records the quorum traffic of a reconfiguration. The usual recording proxies would interfere with the
/// reconfiguration, so this scenario connects fake learners to the leader and captures the packets that they
/// receive.
fn reconfig() -> Result<Vec<Capture>, Failure> {
    let server = zookeeper_spec()?.with("reconfigEnabled", "true").with("skipACL", "yes");
    let ensemble = EnsembleSpec::new(server, 3).start()?;
    let leader = ensemble.wait_leader()?;
    let port = ensemble.member(leader).quorum_port();
    let mut learners =
        [Learner::join(port, 8, LearnerRole::Follower)?, Learner::join(port, 9, LearnerRole::Observer)?];
    let (mut client, _) = RawClient::connect(ensemble.server(leader).addr(), SESSION_TIMEOUT_MS)?;
    let leaving = ensemble.members().map(|m| m.id()).find(|id| *id != leader).unwrap_or_default();
    call(&mut client, &RawRequest::reconfig(None, Some(&leaving.to_string()), None, -1))?;
    for (learner, last) in learners.iter_mut().zip(["COMMITANDACTIVATE", "INFORMANDACTIVATE"]) {
        learner.receive_until(last)?;
    }
    Ok(learners.map(|learner| learner.into_capture(leader)).into())
}
