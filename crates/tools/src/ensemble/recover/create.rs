//! Creates the first server of a new ensemble from the surviving data of an old one.
//!
//! The old ensemble can neither reach the new one nor be mistaken for it:
//! - The new server has a new id and new ports, so old servers do not find it and are not asked to vote.
//! - Its epoch is far above all old epochs. Old servers reject any client that has talked to the new
//!   ensemble, because the client has seen a higher zxid, and no old history can win an election against the
//!   new one.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use zabra_cli::exit::{Code, Failure};
use zabra_config::properties::escape;
use zabra_storage::{
    DataDirs, Disk, RealDisk, Timeline, TimelineOptions, VERSION_DIR, begin_timeline, restore,
    write_accepted_epoch, write_current_epoch,
};
use zabra_system::chain;
use zabra_tree::Tree;
use zabra_types::{Endpoint, Members, PeerRole, ServerId, ServerSpec, WallTime, Zxid};

use super::arguments::RecoverArguments;
use super::survey::{self, DirContents, Survivor};
use crate::ensemble::join::free_id;
use crate::ensemble::members::client_address;
use crate::ensemble::resolve::is_this_machine;
use crate::server_files::{MEMBER_KEYS, without_keys, write_atomically};

/// The lowest quorum and election ports tried for the new server.
const QUORUM_PORT: u16 = 2889;
const ELECTION_PORT: u16 = 3889;

/// The first server of a new ensemble, created by `zabra ensemble recover` from the old ensemble's data.
#[derive(Debug)]
pub(super) struct RecoveredServer {
    pub(super) dir: PathBuf,
    pub(super) server: ServerSpec,
    /// The address for clients. It is the TLS address if the `server.N` line has no plaintext client port.
    pub(super) clients: String,
    /// The zxid of the last transaction that was recovered from the old ensemble.
    pub(super) last: Zxid,
    pub(super) timeline: Timeline,
    /// Whether the settings were copied from an old server.
    pub(super) has_settings: bool,
}

/// Chooses the id and addresses of the new server.
pub(super) fn line(
    arguments: &RecoverArguments,
    survivors: &[Survivor],
    best: &Survivor,
) -> Result<ServerSpec, Failure> {
    let wrong = |text: String| Failure::new(Code::Invocation, text);
    let old = survey::members(survivors).cloned().unwrap_or_default();
    let mut known = old.clone();
    for id in survivors.iter().filter_map(|survivor| survivor.files.id) {
        known.servers.entry(id).or_insert_with(|| ServerSpec {
            id,
            addresses: Vec::new(),
            role: PeerRole::Observer,
            client: None,
        });
    }
    // The best directory may be a copy from a lost machine, so use its server's address only if that is
    // local.
    let line_of = |survivor: &Survivor| survivor.files.id.and_then(|id| old.servers.get(&id));
    let is_here = |server: &&ServerSpec| server.addresses.iter().any(|at| is_this_machine(&at.host));
    let own = line_of(best).filter(is_here).or_else(|| old.servers.values().find(is_here));
    let taken = ports(&old);
    let address = match (&arguments.address, own.and_then(|own| own.addresses.first())) {
        (Some(address), _) => address.clone(),
        (None, Some(address)) => {
            let is_free = |port: &u16| {
                !taken.contains(port) && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok()
            };
            let free = |port: u16| (port..).find(is_free).unwrap_or(port);
            format!("{}:{}:{}", address.host, free(QUORUM_PORT), free(ELECTION_PORT))
        }
        (None, None) => {
            return Err(wrong(
                "no old server is known to have been on this machine; pass --address HOST:PORT:PORT to set the address of the new \
                 one"
                .into(),
            ));
        }
    };
    let id = arguments.id.map_or_else(|| free_id(&known), ServerId::new);
    if known.contains(id) {
        return Err(wrong(format!("--id {id}: an old server has this id. Choose an unused one")));
    }
    let server =
        ServerSpec::parse(id, &address).map_err(|error| wrong(format!("--address {address}: {error}")))?;
    // Compare only ports, since a host can have several names.
    let new = server.addresses.iter().flat_map(|at| [at.quorum_port, at.election_port]);
    if let Some(port) = new.into_iter().find(|port| taken.contains(port)) {
        return Err(wrong(format!(
            "--address {address}: old servers use port {port}; choose other ports, so that they never find the new ensemble"
        )));
    }
    let client = own.and_then(|own| own.client.clone());
    let of_best = || line_of(best).and_then(|line| line.client.as_ref()).map(|client| client.port);
    let port = arguments.port.or(client.as_ref().map(|client| client.port));
    let configured = survey::configured(survivors, best);
    // If the old server had only a TLS port, do not add a plaintext one.
    let usual = configured.secure_port.is_none().then_some(2181);
    let port = port.or_else(of_best).or(configured.client_port).or(usual);
    let host = client.map_or_else(|| server.addresses[0].host.clone(), |client| client.host);
    Ok(ServerSpec { client: port.map(|port| Endpoint::new(host, port)), ..server })
}

fn ports(members: &Members) -> BTreeSet<u16> {
    let servers = members.servers.values();
    servers
        .flat_map(|server| {
            let between = server.addresses.iter().flat_map(|at| [at.quorum_port, at.election_port]);
            between.chain(server.client.as_ref().map(|client| client.port)).collect::<Vec<_>>()
        })
        .collect()
}

/// Builds the new server's directory under a temporary name, then renames it into place. `before_commit`
/// runs just before the rename, after everything else has succeeded.
pub(super) fn create_server(
    to: &Path,
    server: ServerSpec,
    survivors: &[Survivor],
    best: &Survivor,
    keep_sessions: bool,
    before_commit: impl FnOnce() -> Result<(), Failure>,
) -> Result<RecoveredServer, Failure> {
    let unusable = |path: &Path| {
        let path = path.to_owned();
        move |error: io::Error| {
            Failure::new(Code::DataDirectory, format!("cannot use {}: {error}", path.display()))
        }
    };
    let dir = std::path::absolute(to).map_err(unusable(to))?;
    if fs::read_dir(&dir).is_ok_and(|mut entries| entries.next().is_some()) {
        let text = format!("{} is not empty; choose a directory that does not exist yet", dir.display());
        return Err(Failure::new(Code::Invocation, text));
    }
    if is_mounted(&dir) {
        let text =
            format!("{0} is a mount point; choose a directory inside it, such as {0}/data", dir.display());
        return Err(Failure::new(Code::Invocation, text));
    }
    let mut part = dir.clone().into_os_string();
    part.push(".part");
    let part = PathBuf::from(part);
    if part.exists() {
        if !is_leftover_from_recovery(&part) {
            let text = format!("{} already exists; move it elsewhere", part.display());
            return Err(Failure::new(Code::Invocation, text));
        }
        // Remove the temporary directory left by an interrupted recovery.
        fs::remove_dir_all(&part).map_err(unusable(&part))?;
    }
    let data = part.join(VERSION_DIR);
    fs::create_dir_all(&data).map_err(unusable(&data))?;
    let tree = copy(best, &part, &data)?;
    let last = tree.last_zxid();
    let timeline = write_timeline(tree, &data, survivors, keep_sessions)?;
    let configured = survey::configured(survivors, best);
    let settings = configured.settings.as_deref();
    let number = format!("{}\n", server.id).into_bytes();
    for (name, text) in [("myid", number), ("zoo.cfg", configuration(&dir, &server, settings))] {
        write_atomically(&part.join(name), &text).map_err(unusable(&part.join(name)))?;
    }
    before_commit()?;
    fs::rename(&part, &dir).map_err(unusable(&dir))?;
    let parent = dir.parent().unwrap_or(Path::new("/"));
    File::open(parent).and_then(|parent| parent.sync_all()).map_err(unusable(parent))?;
    let secure = || Some(format!("{}:{}", server.addresses.first()?.host, configured.secure_port?));
    let clients = client_address(&server).or_else(secure).unwrap_or_default();
    Ok(RecoveredServer { dir, server, clients, last, timeline, has_settings: settings.is_some() })
}

/// Returns whether a directory is a mount point, which cannot be replaced by a rename.
fn is_mounted(dir: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    let (own, parent) = (device(dir), dir.parent().and_then(device));
    own.is_some() && own != parent
}

/// Returns whether the directory `part` is the temporary directory of an interrupted recovery, meaning that
/// it contains only files that [`create_server`] writes.
fn is_leftover_from_recovery(part: &Path) -> bool {
    let ours = [VERSION_DIR, "myid", "zoo.cfg", "myid.new", "zoo.cfg.new"];
    fs::read_dir(part).is_ok_and(|entries| {
        entries.flatten().all(|entry| ours.iter().any(|name| entry.file_name() == *name))
    })
}

/// Copies the snapshot and logs of the most up-to-date surviving server into `data`, truncates the copied log
/// if it is corrupt, and returns the tree loaded from the copy.
fn copy(best: &Survivor, dir: &Path, data: &Path) -> Result<Tree, Failure> {
    let failed = |text: String| Failure::new(Code::Storage, text);
    let files = survey::files(best).map_err(|error| failed(chain(&error)))?;
    for file in files {
        let to = data.join(file.file_name().unwrap_or_default());
        let copied = fs::copy(&file, &to).and_then(|_| File::open(&to)?.sync_all());
        copied.map_err(|error| {
            failed(format!("cannot copy {} to {}: {error}", file.display(), to.display()))
        })?;
    }
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let options = survey::options(&DataDirs::new(dir, dir));
    if let DirContents::Damaged(database, _) = &best.contents {
        let plan = zabra_storage::plan_repair(&disk, data, database.snapshot, options.limit);
        if let Some(plan) = plan.map_err(|error| failed(chain(&error)))? {
            plan.execute(&*disk).map_err(|error| failed(chain(&error)))?;
        }
    }
    let restored = restore(&disk, &options, |_, _| {});
    Ok(restored
        .map_err(|error| failed(format!("the copied database cannot be loaded: {}", chain(&error))))?
        .tree)
}

/// Starts a new epoch, far above all epochs of the old ensemble, in the copied data directory `data`. `tree`
/// is the data loaded from it.
fn write_timeline(
    mut tree: Tree,
    data: &Path,
    survivors: &[Survivor],
    keep_sessions: bool,
) -> Result<Timeline, Failure> {
    let epochs = survivors.iter().filter_map(|survivor| survivor.epochs).map(|epochs| epochs.accepted);
    let logged =
        survivors.iter().filter_map(|survivor| survivor.contents.database()).map(|found| found.last.epoch());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let options = TimelineOptions {
        known_epoch: epochs.chain(logged).max().unwrap_or_default(),
        jitter: fastrand::u16(..),
        time: WallTime::from_millis(i64::try_from(now.as_millis()).unwrap_or(i64::MAX)),
        replaced: None,
        keep_sessions,
    };
    let timeline = begin_timeline(&mut tree, options)
        .map_err(|error| Failure::new(Code::DataDirectory, error.to_string()))?;
    // Write the changes as a transaction log rather than a snapshot, because the snapshot format depends on
    // settings that may be unknown here.
    timeline
        .write_log(Arc::new(RealDisk), data)
        .map_err(|error| Failure::new(Code::Storage, chain(&error)))?;
    write_accepted_epoch(&RealDisk, data, timeline.epoch)
        .and_then(|()| write_current_epoch(&RealDisk, data, timeline.epoch))
        .map_err(|error| Failure::new(Code::Storage, chain(&error)))?;
    Ok(timeline)
}

/// Returns the new server's `zoo.cfg`. It keeps an old server's settings, if known, except for directories,
/// client port and members.
fn configuration(dir: &Path, server: &ServerSpec, old: Option<&[u8]>) -> Vec<u8> {
    const USUAL: &[u8] = b"tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.serverAddress=127.0.0.1\n\
        autopurge.snapRetainCount=3\nautopurge.purgeInterval=1\n";
    let places = ["dataDir", "dataLogDir", "clientPort"];
    let settings =
        old.map_or_else(|| USUAL.to_vec(), |old| without_keys(&without_keys(old, &MEMBER_KEYS), &places));
    let head = format!(
        "# Server {}, the first of a new ensemble, generated by `zabra ensemble recover`. You can edit this file.\n",
        server.id
    );
    let rest = format!(
        "dataDir={1}\n# These settings let other servers join.\nreconfigEnabled=true\nstandaloneEnabled=false\nserver.{0}={server}\n",
        server.id,
        escape(&dir.to_string_lossy())
    );
    [head.into_bytes(), settings, rest.into_bytes()].concat()
}
