//! Finds the files that a descriptor names.
//!
//! A descriptor may come from a stranger, and the cloud reads any file as root. So a name only ever selects a file that
//! lies next to the descriptor, or in a directory that the user has given.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;

use super::formats::definition::Reference;
use super::formats::header::{self, Header};

/// A directory from `--disks`.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    /// The only storage whose disks are in the directory, if the user has named one.
    storage: Option<String>,
    /// The canonical path.
    path: PathBuf,
}

impl Directory {
    /// Parses `[STORAGE=]DIR`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (storage, path) = match text.split_once('=') {
            Some((storage, path)) if !storage.contains('/') => (Some(storage.to_owned()), path),
            _ => (None, text),
        };
        let path = Path::new(path).canonicalize().map_err(|error| format!("cannot read {path}: {error}"))?;
        if path.is_dir() { Ok(Self { storage, path }) } else { Err("expected a directory".into()) }
    }

    /// Returns the path under which the cloud can read `file`, if the file is in or below this directory.
    fn admit(&self, file: &Path) -> Option<PathBuf> {
        let real = file.canonicalize().ok()?;
        let kind = real.metadata().ok()?.file_type();
        if kind.is_block_device() {
            // LVM, ZFS and udev name devices by links, whose names outlast the kernel's.
            let link = file.parent()?.canonicalize().ok()?.join(file.file_name()?);
            let is_of_system = self.path.starts_with("/dev") && !link.starts_with("/dev/shm");
            return (is_of_system && link.starts_with(&self.path)).then_some(link);
        }
        (kind.is_file() && real.starts_with(&self.path)).then_some(real)
    }
}

/// A file, or a member of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// The absolute path of the file.
    pub(super) file: PathBuf,
    /// The member's name in the archive.
    pub(super) member: Option<String>,
    pub(super) offset: u64,
    pub(super) bytes: u64,
    pub(super) file_bytes: u64,
}

impl Part {
    pub(super) fn whole(file: PathBuf) -> Result<Self, String> {
        let failed = |error| format!("cannot read {}: {error}", file.display());
        let kind = file.metadata().map_err(failed)?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(format!("{} is neither a regular file nor a block device", file.display()));
        }
        // The metadata of a block device has no size.
        let bytes = File::open(&file).and_then(|mut opened| opened.seek(SeekFrom::End(0))).map_err(failed)?;
        Ok(Self { file, member: None, offset: 0, bytes, file_bytes: bytes })
    }

    /// Reads the first `limit` bytes.
    pub(super) fn read(&self, limit: u64) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let read = File::open(&self.file).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.offset))?;
            file.take(self.bytes.min(limit)).read_to_end(&mut bytes)
        });
        read.map(|_| bytes).map_err(|error| format!("cannot read {self}: {error}"))
    }

    pub(super) fn header(&self) -> Header {
        File::open(&self.file).map_or_default(|file| header::read(file, self.offset, self.bytes))
    }

    /// Returns the name without a directory.
    pub(super) fn name(&self) -> String {
        let path = self.member.clone().unwrap_or_else(|| self.file.to_string_lossy().into_owned());
        base_name(&path).to_owned()
    }
}

impl std::fmt::Display for Part {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.member.iter().try_for_each(|member| write!(formatter, "{member} in "))?;
        self.file.display().fmt(formatter)
    }
}

pub(super) fn base_name(path: &str) -> &str {
    path.rsplit(['/', '\\']).next().unwrap_or(path)
}

/// Returns the name in an OVF's `href` as it is written, and with URL escapes decoded. Tools write both forms.
pub(super) fn spellings(path: &str) -> [String; 2] {
    [path.to_owned(), percent_decode_str(path).decode_utf8_lossy().into_owned()]
}

/// Returns the file `name` next to `descriptor`, unless it is hidden, or is a link or a device.
pub(super) fn sibling(descriptor: &Path, name: &str) -> Option<PathBuf> {
    let file = descriptor.with_file_name(name);
    let is_plain =
        !name.starts_with('.') && !name.contains('/') && file.symlink_metadata().is_ok_and(|it| it.is_file());
    is_plain.then_some(file)
}

/// Returns the files that could be a disk of `descriptor`, each with whether it is raw.
pub(super) fn candidates(
    descriptor: &Path,
    directories: &[Directory],
    reference: &Reference,
) -> Vec<(PathBuf, bool)> {
    let Reference { storage, path, is_raw, extracted_as, has_namesake, .. } = reference;
    let has_own = storage.is_some() && directories.iter().any(|it| it.storage == *storage);
    let directories = || {
        directories.iter().filter(|it| if has_own { it.storage == *storage } else { it.storage.is_none() })
    };
    let mut names: Vec<_> = spellings(base_name(path)).map(|name| (name, *is_raw)).into();
    // A volume that was copied out of LVM, ZFS or Ceph usually gets an extension.
    names.extend(
        [(".raw", true), (".qcow2", false)]
            .map(|(end, is_raw)| (format!("{}{end}", base_name(path)), is_raw)),
    );
    // A directory for all storages could hold the other volume of this name.
    let is_ambiguous = *has_namesake && !has_own;
    if is_ambiguous {
        names.clear();
    }
    names.extend(extracted_as.clone().map(|name| (name, true)));

    // `join` returns an absolute path unchanged.
    let written = directories()
        .filter(|_| !is_ambiguous)
        .flat_map(|it| [it.path.join(path), it.path.join("images").join(path)].map(|file| it.admit(&file)));
    let mut found: Vec<_> = written.flatten().map(|file| (file, *is_raw)).collect();
    if found.is_empty() {
        let moved = |directory: &Directory| {
            names
                .iter()
                .find_map(|(name, is_raw)| Some((directory.admit(&directory.path.join(name))?, *is_raw)))
        };
        found.extend(directories().filter_map(moved));
    }
    if found.is_empty() && !has_own {
        found.extend(names.iter().find_map(|(name, is_raw)| Some((sibling(descriptor, name)?, *is_raw))));
    }
    found.sort();
    found.dedup();
    found
}

/// Finds a disk of `descriptor`. Returns its file, and whether that is raw.
pub(super) fn find(
    descriptor: &Path,
    directories: &[Directory],
    reference: &Reference,
) -> Result<(PathBuf, bool), String> {
    let Reference { storage, path, extracted_as, has_namesake, .. } = reference;
    let is_ambiguous = *has_namesake && !directories.iter().any(|it| it.storage == *storage);
    match (&candidates(descriptor, directories, reference)[..], storage) {
        ([only], _) => Ok(only.clone()),
        ([(one, _), (other, _), ..], _) => Err(format!(
            "the disk {path} could be {} or {}; pass only the right directory, or --disks STORAGE=DIR",
            one.display(),
            other.display()
        )),
        ([], Some(storage)) if is_ambiguous => Err(format!(
            "the VM has a volume named {path} in several storages; pass each storage's directory with its name, as in --disks {storage}=DIR"
        )),
        ([], Some(storage)) => {
            // Only the disks of Proxmox VE can come from `vma extract`.
            let lookup = if extracted_as.is_some() {
                format!("On Proxmox VE, `pvesm path {storage}:{path}`")
            } else {
                format!("For a libvirt pool, `virsh vol-path --pool {storage} {path}`")
            };
            Err(format!(
                "cannot find the disk {path} of the storage {storage}; pass the directory that has it as --disks {storage}=DIR. \
                 {lookup} prints the disk's path. To leave the disk out, delete it from the descriptor"
            ))
        }
        // On another host, the same path is an unrelated device.
        ([], None) if path.starts_with("/dev/") => Err(format!(
            "the disk {path} is a device of the original host; copy that device into the image {}.raw next to the \
             descriptor, or delete the disk from the descriptor to leave it out",
            base_name(path)
        )),
        ([], None) => Err(match descriptor.with_file_name("").join(path).canonicalize() {
            Ok(real) => format!(
                "the descriptor names {} as a disk, which is not a plain file next to it. If that file belongs to the VM, \
                 allow its directory with --disks DIR",
                real.display()
            ),
            Err(_) => format!(
                "cannot find the disk {path}; put it next to the descriptor, or pass its directory as --disks DIR"
            ),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Creates these files, and returns their canonical directory.
    fn tree(files: &[&str]) -> (tempfile::TempDir, PathBuf) {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().canonicalize().unwrap();
        for file in files.iter().map(|file| root.join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        (home, root)
    }

    #[test]
    fn descriptor_reaches_only_plain_files_next_to_it_and_in_given_directories() {
        let (_home, root) =
            tree(&["vm/a b.img", "vm/.hidden", "vm/below/deep", "other/secret", "given/disk"]);
        for link in ["vm/link", "given/link"] {
            symlink(root.join("other/secret"), root.join(link)).unwrap();
        }
        let given = [Directory::parse(root.join("given").to_str().unwrap()).unwrap()];
        let find = |directories: &[Directory], path: &str| {
            let reference = Reference { path: path.into(), ..Reference::default() };
            find(&root.join("vm/vm.xml"), directories, &reference).map(|(file, _)| file)
        };
        for path in ["a b.img", "a%20b.img", "/old/host/a b.img", r"C:\VMs\a b.img"] {
            assert_eq!(find(&[], path), Ok(root.join("vm/a b.img")));
        }
        let absolute = root.join("other/secret");
        for path in [
            "../other/secret",
            "..%2Fother%2Fsecret",
            "link",
            ".hidden",
            "below/deep",
            "below",
            "",
            absolute.to_str().unwrap(),
        ] {
            assert!(find(&given, path).unwrap_err().contains("--disks DIR"), "{path}");
        }
        assert!(find(&[], "../given/disk").is_err());
        let device = find(&[], "/dev/absent-disk").unwrap_err();
        assert!(device.contains("the image absent-disk.raw") && !device.contains("--disks"), "{device}");
        assert_eq!(find(&given, "/old/host/disk"), Ok(root.join("given/disk")));
    }

    #[test]
    fn volumes_with_one_name_are_told_apart_by_their_storage() {
        let (_home, root) = tree(&["a/vm-1-disk-0", "b/vm-1-disk-0.qcow2", "vz/images/1/vm-1-disk-1.raw"]);
        let find = |directories: &[&str], storage: &str, path: &str| {
            let parse = |text: &&str| Directory::parse(&text.replace('@', root.to_str().unwrap())).unwrap();
            let reference = Reference {
                storage: Some(storage.into()),
                path: path.into(),
                is_raw: true,
                ..Reference::default()
            };
            find(&root.join("1.conf"), &directories.iter().map(parse).collect::<Vec<_>>(), &reference)
        };
        let both = ["lvm=@/a", "zfs=@/b", "@/vz"];
        assert_eq!(find(&both, "lvm", "vm-1-disk-0"), Ok((root.join("a/vm-1-disk-0"), true)));
        assert_eq!(find(&both, "zfs", "vm-1-disk-0"), Ok((root.join("b/vm-1-disk-0.qcow2"), false)));
        assert_eq!(
            find(&both, "local", "1/vm-1-disk-1.raw"),
            Ok((root.join("vz/images/1/vm-1-disk-1.raw"), true))
        );
        assert!(find(&both, "ceph", "vm-1-disk-0").unwrap_err().contains("--disks ceph=DIR"));
        assert!(find(&both, "pool", "absent").unwrap_err().contains("virsh vol-path --pool pool absent"));
        assert!(find(&["@/a", "@/b"], "lvm", "7/vm-1-disk-0").unwrap_err().contains("could be"));
    }
}
