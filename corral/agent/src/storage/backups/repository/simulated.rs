//! The repositories of simulated clouds, which need no restic.
//!
//! Such a repository is a directory with a marker file and a subdirectory for each snapshot. It is not encrypted. Neither
//! restic nor a real cloud takes it for a repository.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use corral_model::{Damage, hex};
use corral_store::Sealer;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use zabra_system::file::rename;

use super::catalog::{Catalog, Snapshot, is_digest};
use super::problem::{Cause, Problem};
use super::scratch;
use crate::error::{Error, unless_missing};

/// The file that marks a directory as a simulated repository.
pub(super) const MARKER: &str = "corral-simulated.json";

/// The file in a snapshot's directory that describes the snapshot.
const DESCRIPTION: &str = "snapshot.json";

#[derive(Serialize, Deserialize)]
struct Marker {
    id: String,
    /// A value that only the right password yields.
    proof: String,
}

pub(super) struct Simulated {
    directory: PathBuf,
    sealer: Sealer,
}

impl Simulated {
    pub(super) fn new(address: &str, password: &str) -> Result<Self, Problem> {
        if !address.starts_with('/') {
            return Err(Problem::other(
                "a cloud with simulated VMs supports only directories as repositories",
            ));
        }
        Ok(Self { directory: address.into(), sealer: Sealer::new(password) })
    }

    pub(super) fn id(&self) -> Result<String, Problem> {
        let file = self.directory.join(MARKER);
        let bytes = match fs::read(&file) {
            Err(_) if self.directory.join("config").exists() => {
                let text = "the directory holds a restic repository, which a cloud with simulated VMs does not use; \
                            choose an empty directory";
                return Err(Problem::other(text));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let text = "this host finds no repository at the address; check the address, and mount a directory on \
                            every host";
                return Err(Problem { cause: Cause::Absent, text: text.into() });
            }
            bytes => bytes.map_err(Error::file("reading", &file))?,
        };
        let marker: Marker =
            serde_json::from_slice(&bytes).map_err(|it| Error::file("reading", file)(it.into()))?;
        if marker.proof != self.proof(&marker.id) {
            let text = "the password is wrong; give the password with which the repository was created";
            return Err(Problem::other(text));
        }
        Ok(marker.id)
    }

    pub(super) fn init(&self) -> Result<(), Problem> {
        let id = new_id(&[]);
        let marker = serde_json::to_vec(&Marker { proof: self.proof(&id), id }).expect("it should serialize");
        create_directory(&self.directory).map_err(Error::file("creating", &self.directory))?;
        Ok(scratch::write(&self.directory.join(MARKER), &marker)?)
    }

    pub(super) fn catalog(&self) -> Result<Catalog, Problem> {
        let (mut snapshots, mut gap) = (Vec::new(), None);
        for entry in fs::read_dir(&self.directory).map_err(Error::file("reading", &self.directory))? {
            let entry = entry.map_err(Error::file("reading", &self.directory))?;
            let Some(id) = entry.file_name().into_string().ok().filter(|name| is_digest(name)) else {
                continue;
            };
            let read = fs::read(entry.path().join(DESCRIPTION));
            match read.and_then(|bytes| Ok(serde_json::from_slice::<Snapshot>(&bytes)?)) {
                Ok(snapshot) => snapshots.push(Snapshot { id, ..snapshot }),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => gap = Some(format!("{id}: {error}")),
            }
        }
        Ok(Catalog::new(snapshots, gap))
    }

    pub(super) fn save(
        &self,
        from: &Path,
        files: &[(String, u64)],
        tags: &[String],
    ) -> Result<String, Problem> {
        let (id, time) = (new_id(tags), Timestamp::now().to_string());
        let snapshot = Snapshot { id: id.clone(), original: None, time, tags: tags.to_vec() };
        let next = self.directory.join(format!("{id}.next"));
        let write = || {
            create_directory(&next)?;
            for (name, _) in files {
                fs::copy(from.join(name), next.join(name))?;
            }
            fs::write(next.join(DESCRIPTION), serde_json::to_vec(&snapshot)?)?;
            rename(&next, self.directory.join(&id))
        };
        let written = write().inspect_err(|_| drop(fs::remove_dir_all(&next)));
        written.map_err(Error::file("writing to", &self.directory))?;
        Ok(id)
    }

    pub(super) fn dump(&self, (snapshot, name): (&str, &str), to: &Path, bytes: u64) -> Result<(), Problem> {
        let file = self.directory.join(snapshot).join(name);
        match fs::symlink_metadata(&file) {
            Ok(about) if about.is_file() && about.len() <= bytes => {
                Ok(scratch::write(to, &fs::read(&file).map_err(Error::file("reading", &file))?)?)
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::file("reading", file)(error).into())
            }
            _ => Err(Problem::corrupt(Damage::SIGN)),
        }
    }

    pub(super) fn forget(&self, snapshots: &[String]) -> Result<(), Problem> {
        for directory in snapshots.iter().map(|id| self.directory.join(id)) {
            unless_missing(fs::remove_dir_all(&directory)).map_err(Error::file("removing", directory))?;
        }
        Ok(())
    }

    fn proof(&self, id: &str) -> String {
        hex(&self.sealer.derive_key(id))
    }
}

fn new_id(tags: &[String]) -> String {
    hex(&Sha256::digest(format!("{} {} {tags:?}", Timestamp::now(), std::process::id())))
}

fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}
