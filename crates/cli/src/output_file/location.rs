//! Resolves a path one component at a time, to check the owner of each symbolic link.
//!
//! Each step is relative to an open directory, so another user cannot swap in a link after the check.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::process::geteuid;

/// The number of links that Linux follows in one path.
const LINKS_MAX: usize = 40;

/// Opens a directory without needing permission to list it, where the system can.
#[cfg(target_os = "linux")]
const SEARCH: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
#[cfg(not(target_os = "linux"))]
const SEARCH: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// The directory entry to which a path leads.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) dir: File,
    pub(super) name: OsString,
    /// The entry's path, without symbolic links other than those of `/proc`.
    pub(super) path: PathBuf,
    /// `None` if the entry does not exist.
    pub(super) metadata: Option<Metadata>,
    /// Whether the entry is a link such as `/proc/self/fd/1`. `metadata` then describes the open file.
    pub(super) is_descriptor: bool,
}

impl Location {
    pub(super) fn find(path: &Path) -> io::Result<Self> {
        let mut dir_path = PathBuf::from(if path.is_absolute() { "/" } else { "." });
        let mut dir = File::from(openat(CWD, &dir_path, SEARCH, Mode::empty())?);
        let mut pending = reversed_names(path);
        let mut links = 0;
        while let Some(name) = pending.pop() {
            let (path, is_last) = (dir_path.join(&name), pending.is_empty());
            let (metadata, target) = match inspect(&dir, &name, &path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Err(_) if is_last => {
                    return Ok(Self { dir, name, path, metadata: None, is_descriptor: false });
                }
                Err(_) => {
                    let text = "its directory does not exist; create the directory first";
                    return Err(io::Error::new(ErrorKind::NotFound, text));
                }
                Ok(entry) => entry,
            };
            let Some(target) = target else {
                if is_last {
                    return Ok(Self { dir, name, path, metadata: Some(metadata), is_descriptor: false });
                }
                dir = openat(&dir, &name, SEARCH | OFlags::NOFOLLOW, Mode::empty())?.into();
                dir_path = path;
                continue;
            };
            // The links of /proc refer to open files, whose paths may be outdated or in another mount namespace.
            let is_magic = is_proc(&dir);
            // In a user namespace, /proc/self seems to belong to `nobody`.
            if !(is_magic && (name == "self" || name == "thread-self")) {
                check_owner(&path, &metadata, &target)?;
            }
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::LOOP.into());
            } else if is_magic && is_last {
                // The link has the access mode of its descriptor. Opening it again would allow a write to an input file.
                if metadata.mode() & 0o200 == 0 {
                    return Err(io::Error::new(ErrorKind::InvalidInput, "it is not open for writing"));
                }
                let metadata = Some(path.metadata()?);
                return Ok(Self { dir, name, path, metadata, is_descriptor: true });
            } else if is_magic {
                dir = openat(&dir, &name, SEARCH, Mode::empty())?.into();
                dir_path = path;
            } else {
                if target.is_absolute() {
                    dir_path = "/".into();
                    dir = openat(CWD, &dir_path, SEARCH, Mode::empty())?.into();
                }
                pending.extend(reversed_names(&target));
            }
        }
        Err(io::Error::new(ErrorKind::InvalidInput, "the path is empty"))
    }

    /// Returns whether a stranger may have created the entry to capture the output. That requires a directory with one of
    /// the mode bits in `shared`. As in Linux's `protected_regular`, the directory's owner is no stranger.
    pub(super) fn may_be_planted(&self, shared: u32) -> io::Result<bool> {
        let dir = self.dir.metadata()?;
        let is_strangers = |entry: &Metadata| !is_trusted(entry) && entry.uid() != dir.uid();
        Ok(dir.mode() & shared != 0 && self.metadata.as_ref().is_some_and(is_strangers))
    }

    /// Returns whether anyone but root and the caller can create entries in the directory.
    pub(super) fn is_open_to_others(&self) -> io::Result<bool> {
        let dir = self.dir.metadata()?;
        Ok(dir.mode() & 0o022 != 0 || !is_trusted(&dir))
    }

    /// Opens the entry for writing. Fails unless it is still the one that has the metadata `entry`.
    pub(super) fn open(&self, entry: &Metadata, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::WRONLY | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(openat(&self.dir, &self.name, flags, Mode::empty())?);
        if !is_same(&file.metadata()?, entry) {
            return Err(io::Error::other("it was replaced while it was being opened; try again"));
        }
        Ok(file)
    }
}

pub(super) fn is_same(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino(), one.file_type()) == (other.dev(), other.ino(), other.file_type())
}

/// Returns the absolute path without symbolic links, for a directory that a command fills. Neither the directory nor its
/// parents have to exist. Fails if a link belongs to another user.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    match (Location::find(path), path.parent(), path.file_name()) {
        (Ok(location), ..) => Ok(std::path::absolute(location.path)?.components().collect()),
        (Err(error), Some(parent), Some(name)) if error.kind() == ErrorKind::NotFound => {
            Ok(resolve(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })?.join(name))
        }
        (Err(error), ..) => Err(error),
    }
}

/// Returns a path's components, last first. A trailing slash becomes `.`, so that it can only name a directory.
fn reversed_names(path: &Path) -> Vec<OsString> {
    let bytes = path.as_os_str().as_bytes();
    let names = bytes.rsplit(|&byte| byte == b'/').filter(|name| !name.is_empty());
    let dot = bytes.ends_with(b"/").then_some(&b"."[..]);
    dot.into_iter().chain(names).map(|name| OsStr::from_bytes(name).to_owned()).collect()
}

fn is_trusted(entry: &Metadata) -> bool {
    [0, geteuid().as_raw()].contains(&entry.uid())
}

fn check_owner(path: &Path, link: &Metadata, target: &Path) -> io::Result<()> {
    if is_trusted(link) {
        return Ok(());
    }
    let text = format!(
        "the symbolic link {} belongs to another user (UID {}); if you trust it, use its target {} in the path",
        path.display(),
        link.uid(),
        path.with_file_name(target).display()
    );
    Err(io::Error::new(ErrorKind::PermissionDenied, text))
}

/// Returns an entry's metadata, and its target if it is a symbolic link.
#[cfg(target_os = "linux")]
fn inspect(dir: &File, name: &OsStr, _path: &Path) -> io::Result<(Metadata, Option<PathBuf>)> {
    // One descriptor supplies the owner and the target, so they are those of the same link.
    let entry =
        File::from(openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
    let metadata = entry.metadata()?;
    let target = metadata.is_symlink().then(|| rustix::fs::readlinkat(&entry, "", Vec::new())).transpose()?;
    Ok((metadata, target.map(|target| OsStr::from_bytes(target.as_bytes()).into())))
}

#[cfg(not(target_os = "linux"))]
fn inspect(_dir: &File, _name: &OsStr, path: &Path) -> io::Result<(Metadata, Option<PathBuf>)> {
    let metadata = path.symlink_metadata()?;
    let target = metadata.is_symlink().then(|| path.read_link()).transpose()?;
    Ok((metadata, target))
}

#[cfg(target_os = "linux")]
fn is_proc(dir: &File) -> bool {
    rustix::fs::fstatfs(dir).is_ok_and(|about| about.f_type == rustix::fs::PROC_SUPER_MAGIC)
}

#[cfg(not(target_os = "linux"))]
fn is_proc(_dir: &File) -> bool {
    false
}
