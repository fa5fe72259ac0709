//! Saves the cluster state before its format changes.

use std::path::{Path, PathBuf};

use corral_model::Cloud;
use corral_store::{StateBackup, Store};
use zabra_system::file::{Access, write_atomically};

use crate::failure::Failure;
use crate::files::make_private;

/// The subdirectory of the data directory with the copies of the state.
const DIRECTORY: &str = "before-migration";

/// The lock that lets only one host save the state. The version checks alone make a change of the format safe.
pub(super) const LOCK: &str = "/migrating";

/// Saves the state to a private file, and returns its path. Saves nothing if another host has changed the format
/// meanwhile, so that `is_due` fails.
pub(super) async fn save(
    data: &Path,
    store: &Store,
    is_due: fn(&Cloud) -> bool,
) -> Result<Option<PathBuf>, Failure> {
    let backup = StateBackup::take(store).await.map_err(Failure::Local)?;
    let Some(cloud) = backup.cloud.filter(is_due) else { return Ok(None) };
    let directory = data.join(DIRECTORY);
    // An existing one may be a link to a shared directory, whose permissions are not ours to change.
    if !directory.is_dir() {
        make_private(&directory)?;
    }
    // The name follows from the contents, so no attempt replaces another state. A cloud that went back to its old
    // release gets a fresh copy at its next upgrade, and a host that keeps crashing adds none.
    let file = directory.join(format!("format-{}-{}.backup", cloud.layout, backup.fingerprint));
    write_atomically(&file, &backup.file, Access::Private).map_err(Failure::file("write", &file))?;
    Ok(Some(file))
}
