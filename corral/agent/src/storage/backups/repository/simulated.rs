//! The repositories of simulated clouds, which need no restic.
//!
//! Such a repository is a directory with a marker file and a subdirectory for each snapshot. It is not encrypted. Neither
//! restic nor a real cloud takes it for a repository.

use std::fs::{self, DirBuilder};
use std::future::ready;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use corral_model::{Damage, hex};
use corral_store::Sealer;
use futures_util::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use zabra_system::file::rename;

use super::backend::{Answer, Backend, MARKER, Repositories};
use super::catalog::{Catalog, Snapshot, is_digest};
use super::problem::{Cause, Problem};
use super::restic::{LockWait, Restic};
use super::scratch;
use crate::error::{Error, unless_missing};
use crate::storage::simulated_image as image;
use crate::storage::work::progress::Progress;

/// The file in a snapshot's directory that describes the snapshot.
const DESCRIPTION: &str = "snapshot.json";

#[derive(Serialize, Deserialize)]
struct Marker {
    id: String,
    /// A value that only the right password yields.
    proof: String,
}

pub(in crate::storage) const REPOSITORIES: Repositories = Repositories(|_, _, spec, credentials| {
    Ok(Box::new(Simulated::new(&spec.address, &credentials.password)?))
});

struct Simulated {
    directory: PathBuf,
    sealer: Sealer,
}

impl Simulated {
    fn new(address: &str, password: &str) -> Result<Self, Problem> {
        if !address.starts_with('/') {
            return Err(Problem::other(
                "a cloud with simulated VMs supports only directories as repositories",
            ));
        }
        Ok(Self { directory: address.into(), sealer: Sealer::new(password) })
    }

    fn id(&self) -> Result<String, Problem> {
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

    fn init(&self) -> Result<(), Problem> {
        let id = new_id(&[]);
        let marker = serde_json::to_vec(&Marker { proof: self.proof(&id), id }).expect("it should serialize");
        create_directory(&self.directory).map_err(Error::file("creating", &self.directory))?;
        Ok(scratch::write(&self.directory.join(MARKER), &marker)?)
    }

    fn catalog(&self) -> Result<Catalog, Problem> {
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

    fn save(
        &self,
        from: &Path,
        files: &[(String, u64)],
        tags: &[String],
        time: Option<Timestamp>,
    ) -> Result<String, Problem> {
        let (id, time) = (new_id(tags), time.unwrap_or_else(Timestamp::now).to_string());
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

    fn read(&self, (snapshot, name): (&str, &str), bytes: u64) -> Result<Vec<u8>, Problem> {
        let file = self.directory.join(snapshot).join(name);
        match fs::symlink_metadata(&file) {
            Ok(about) if about.is_file() && about.len() <= bytes => {
                Ok(fs::read(&file).map_err(Error::file("reading", &file))?)
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::file("reading", file)(error).into())
            }
            _ => Err(Problem::corrupt(Damage::SIGN)),
        }
    }

    fn forget(&self, snapshots: &[String]) -> Result<(), Problem> {
        for directory in snapshots.iter().map(|id| self.directory.join(id)) {
            unless_missing(fs::remove_dir_all(&directory)).map_err(Error::file("removing", directory))?;
        }
        Ok(())
    }

    fn proof(&self, id: &str) -> String {
        hex(&self.sealer.derive_key(id))
    }
}

impl Backend for Simulated {
    fn init(&self) -> Answer<'_, ()> {
        Box::pin(ready(self.init()))
    }

    fn id(&self) -> Answer<'_, String> {
        Box::pin(ready(self.id()))
    }

    fn catalog(&self) -> Answer<'_, Catalog> {
        Box::pin(ready(self.catalog()))
    }

    fn save<'a>(
        &'a self,
        directory: &'a Path,
        files: &'a [(String, u64)],
        tags: &'a [String],
        time: Option<Timestamp>,
        _: &'a Progress,
    ) -> Answer<'a, String> {
        Box::pin(ready(self.save(directory, files, tags, time)))
    }

    fn dump<'a>(
        &'a self,
        file: (&'a str, &'a str),
        path: &'a Path,
        bytes: u64,
        _: &'a Progress,
    ) -> Answer<'a, ()> {
        Box::pin(async move { Ok(scratch::write(path, &self.read(file, bytes)?)?) })
    }

    fn digest<'a>(&'a self, file: (&'a str, &'a str), bytes: u64) -> Answer<'a, String> {
        Box::pin(async move { Ok(hex(&Sha256::digest(self.read(file, bytes)?))) })
    }

    /// The backups of releases up to 0.1.5 hold text, and those of Ceph disks hold an image without a size.
    fn expand(&self, file: &Path, size_mib: u64) -> Result<(), Problem> {
        if image::size_mib(file).unwrap_or(0) == 0 {
            image::create(file, size_mib, None).map_err(Error::file("writing", file))?;
        }
        Ok(())
    }

    fn try_forget<'a>(&'a self, snapshots: &'a [String], _: &'a mut LockWait) -> Answer<'a, bool> {
        Box::pin(ready(self.forget(snapshots).map(|()| true)))
    }

    fn prune(&self) -> Answer<'_, ()> {
        Box::pin(ready(Ok(())))
    }

    fn remove_stale_locks(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn look_for_damage(&mut self, _: &Path) {}

    fn restic(&self) -> Option<&Restic> {
        None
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
