//! The file `api.json`, through which commands on this host find the API, the administrator's keys and the daemon's
//! process.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use corral_model::{ApiKeys, Purpose, World};
use corral_store::{Sealer, StateCache};
use serde_json::{Value, json};

use super::waiting::AwaitedServers;
use crate::failure::Failure;
use crate::files::write_private;

/// The file in the data directory that holds the API endpoint and keys.
const FILE: &str = "api.json";

/// The addresses and certificates through which clients reach an API.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The URL for clients on any machine.
    pub endpoint: String,
    /// The file with the CA certificate needed to verify the API server, or `None` if the operating system
    /// already trusts that CA.
    pub authority: Option<PathBuf>,
    /// If the API uses HTTPS, the URL that CLI commands on the same host use, and the file with the server's
    /// own certificate. Trusting that certificate directly lets local commands work without DNS and with any
    /// CA.
    pub direct: Option<(String, PathBuf)>,
}

fn admin_keys(world: &World) -> Option<&ApiKeys> {
    world.command_line_user()?.1.keys.as_ref()
}

/// Rewrites `api.json` whenever the administrator's keys change. Never returns.
pub(crate) async fn follow_keys(data: &Path, access: &Access, cache: &StateCache, sealer: &Sealer) {
    // The keys may have changed since the start wrote the file.
    let written = read(data).unwrap_or_default();
    let mut known = admin_keys(&cache.world()).filter(|keys| written["key"] == *keys.api_key).cloned();
    while cache.until(|world| admin_keys(world) != known.as_ref()).await.is_ok() {
        let world = cache.world();
        known = admin_keys(&world).cloned();
        if let Err(error) = write(data, access, &world, sealer) {
            tracing::warn!(%error, "failed to save the new API keys for the command line");
        }
    }
    std::future::pending().await
}

/// Writes the API endpoint, the administrator's API keys and this process's ID to `api.json`, where later CLI
/// commands run by the same OS user read them.
pub(crate) fn write(data: &Path, access: &Access, world: &World, sealer: &Sealer) -> Result<(), Failure> {
    let Some(keys) = admin_keys(world) else {
        return Err(Failure::Local("no root administrator of this cloud has API keys".into()));
    };
    // A damaged key must not keep the host from running its VMs.
    let secret = sealer.open(Purpose::SECRET_KEY, &keys.secret_key).unwrap_or_else(|error| {
        tracing::warn!(%error, "the command line on this host has no usable API keys");
        String::new()
    });
    let process = std::process::id();
    let Access { endpoint, authority, direct } = access;
    let mut api = json!({ "endpoint": endpoint, "key": keys.api_key, "secret": secret, "process": process });
    if let Some((url, certificate)) = direct {
        api["direct"] = json!(url);
        api["certificate"] = json!(certificate.to_string_lossy());
        api["authority"] = json!(authority.as_deref().map(Path::to_string_lossy));
    }
    write_private(&data.join(FILE), &api.to_string())
}

/// Clears the process ID in `api.json`, and keeps the endpoint and keys.
pub(crate) fn forget_process(data: &Path) -> Result<(), Failure> {
    let mut api = read(data)?;
    api["process"] = Value::Null;
    write_private(&data.join(FILE), &api.to_string())
}

/// Returns the ID of the process that serves the local cloud, or `None` if it shut down cleanly.
pub fn process(data: &Path) -> Option<i32> {
    read(data).ok()?["process"].as_i64()?.try_into().ok()
}

/// Returns the servers that the local process is waiting for, if it is starting without a quorum.
pub fn waiting(data: &Path) -> Option<AwaitedServers> {
    AwaitedServers::read(data).filter(|_| is_locked(data))
}

/// Returns the API's addresses, and the administrator's API key and secret key.
pub fn load(data: &Path) -> Result<(Access, [String; 2]), Failure> {
    let api = read(data)?;
    let field = |name: &str| api[name].as_str().unwrap_or_default().to_owned();
    let file = |name: &str| api[name].as_str().map(PathBuf::from);
    let direct = file("certificate").map(|certificate| (field("direct"), certificate));
    let access = Access { endpoint: field("endpoint"), authority: file("authority"), direct };
    Ok((access, [field("key"), field("secret")]))
}

fn read(data: &Path) -> Result<Value, Failure> {
    let file = std::fs::read(data.join(FILE)).map_err(|error| match error.kind() {
        std::io::ErrorKind::PermissionDenied => Failure::Local(format!(
            "this user may not read the API keys in {}: use sudo, or set CLOUDSTACK_ENDPOINT, CLOUDSTACK_KEY and CLOUDSTACK_SECRET",
            data.display()
        )),
        std::io::ErrorKind::NotADirectory => Failure::not_a_directory(data),
        _ if is_locked(data) => Failure::Local(match AwaitedServers::read(data) {
            Some(waiting) => format!("{waiting} {}", waiting.advice()),
            None => format!(
                "{} is missing. If Corral is still starting, it may be waiting for other hosts; see its log, such as \
                 `journalctl -u corral`. Otherwise restart Corral, which writes the file again",
                data.join(FILE).display()
            ),
        }),
        _ => Failure::NoCloud(data.into()),
    })?;
    serde_json::from_slice(&file).map_err(|_| Failure::NoCloud(data.into()))
}

/// Returns whether `corral up` holds the lock of the data directory. Taking the lock to test it could make a starting
/// process fail, so this reads the kernel's list of locks.
pub(crate) fn is_locked(data: &Path) -> bool {
    let Ok(lock) = std::fs::metadata(data.join("lock")) else { return false };
    let locks = std::fs::read_to_string("/proc/locks").unwrap_or_default();
    locks.lines().any(|line| line.contains(" FLOCK ") && line.contains(&format!(":{} ", lock.ino())))
}
