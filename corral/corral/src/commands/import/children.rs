//! Finds the snapshots and linked clones of a disk. Such a child holds the writes that the disk itself lacks.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::files::{Part, base_name};
use super::formats::header::{self, Header};
use super::formats::{text, virtualbox};

/// The maximum numbers of directory entries that are listed, and of files that are opened, for one disk.
const LISTED_MAX: usize = 100_000;
const OPENED_MAX: usize = 1000;

/// The result of a search.
#[derive(Debug, Default)]
pub(super) struct Children {
    pub(super) files: Vec<PathBuf>,
    /// Whether a file or directory was left out, because it is unreadable or because there are too many.
    pub(super) is_incomplete: bool,
}

/// Returns a path's file name in lower case, because the file systems of Windows and macOS ignore the case.
fn key(path: &str) -> String {
    base_name(path).to_lowercase()
}

fn key_of(file: &Path) -> String {
    key(&file.to_string_lossy())
}

/// Searches the directory of `disk` and that of the file that the user has named, with their `Snapshots` directories.
pub(super) fn find(disk: &Path, own: Header, given: &Path) -> Children {
    let mut found = Children::default();
    // The directory of a block device is /dev, whose only regular files are links such as /dev/core.
    let mut directories: Vec<_> =
        [disk, given].into_iter().filter(|it| it.is_file()).filter_map(Path::parent).collect();
    directories.dedup();
    let mut files = list(&directories, &mut found.is_incomplete);
    files.retain(|file| file != disk);

    let name = key_of(disk);
    let unpacked = [".gz", ".xz", ".bz2", ".zst"].iter().find_map(|end| name.strip_suffix(end));
    let mut names = vec![name.clone(), unpacked.unwrap_or(&name).replace("-flat.vmdk", ".vmdk")];
    // The likeliest files come first, in case there are too many.
    files.sort_by_cached_key(|file| {
        let other = key_of(file);
        let common = other.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count();
        (!other.ends_with(".vbox"), Reverse(common), file.clone())
    });
    found.is_incomplete |= files.len() > OPENED_MAX;
    let (mut headers, mut registered) = (Vec::new(), Vec::new());
    for file in files.iter().take(OPENED_MAX) {
        let Ok((bytes, opened)) = File::open(file).and_then(|it| Ok((it.metadata()?.len(), it))) else {
            found.is_incomplete = true;
            continue;
        };
        if file.canonicalize().is_ok_and(|real| real == disk) {
            names.push(key_of(file));
        } else if key_of(file).ends_with(".vbox") {
            let content = Part::whole(file.clone()).and_then(|part| part.read(text::BYTES_MAX));
            let text = text::decode(&content.unwrap_or_default());
            found.is_incomplete |= text.is_none();
            let pairs = virtualbox::parents_and_children(&text.unwrap_or_default());
            registered.extend(
                pairs.into_iter().map(|(parent, child)| (key(&parent), file.with_file_name("").join(child))),
            );
        } else {
            let header = header::read(opened, 0, bytes);
            // A VMDK that has no header, and is not made of sectors, is a descriptor that cannot be decoded.
            found.is_incomplete |=
                key_of(file).ends_with(".vmdk") && header == Header::default() && !bytes.is_multiple_of(512);
            headers.push((file, header));
        }
    }

    // A child names the descriptor of a VMDK, and not the file with its data.
    let mut ids = own.ids;
    for (file, header) in headers.iter().filter(|(_, it)| it.extents.iter().any(|extent| key(extent) == name))
    {
        names.push(key_of(file));
        ids.extend(header.ids.iter().cloned());
    }
    let listed: std::collections::BTreeSet<_> = files.iter().map(|file| key_of(file)).collect();
    let is_child = |file: &Path, header: &Header| {
        let parents = || header.parent_paths.iter().map(|path| key(path));
        // The IDs and the child's own name count only if its parent's name matches no file. The parent may have been
        // renamed, or its name may be in an unknown encoding.
        parents().any(|parent| names.contains(&parent))
            || !parents().any(|parent| listed.contains(&parent))
                && (header.parent_ids.iter().any(|id| ids.contains(id))
                    || names.iter().any(|name| is_named_after(&key_of(file), name)))
    };
    let unread = Header::default();
    let all = headers.iter().map(|(file, header)| (*file, header));
    let all = all.chain(files.iter().skip(OPENED_MAX).map(|file| (file, &unread)));
    // A disk whose header names no parent is complete, whatever its name.
    let may_be_child =
        |it: &Header| *it == unread || !it.parent_ids.is_empty() || !it.parent_paths.is_empty();
    found.files.extend(
        all.filter(|(file, it)| may_be_child(it) && is_child(file, it)).map(|(file, _)| file.clone()),
    );
    if found.files.is_empty() {
        found.files.extend(
            registered.into_iter().filter(|(parent, _)| names.contains(parent)).map(|(_, child)| child),
        );
    }
    // A descriptor comes before its data.
    found.files.sort_by_key(|file| (file.as_os_str().len(), file.clone()));
    found
}

/// Lists the regular files in `directories`, and in the two levels of their `Snapshots` directories.
fn list(directories: &[&Path], is_incomplete: &mut bool) -> Vec<PathBuf> {
    let mut pending: Vec<_> = directories.iter().rev().map(|it| (it.to_path_buf(), 0)).collect();
    let (mut files, mut count) = (Vec::new(), 0);
    while let Some((directory, depth)) = pending.pop() {
        let Ok(entries) = fs::read_dir(directory) else {
            *is_incomplete = true;
            continue;
        };
        for file in entries.flatten().map(|entry| entry.path()) {
            count += 1;
            if count > LISTED_MAX {
                *is_incomplete = true;
                return files;
            }
            match file.metadata() {
                Ok(it) if it.is_file() => files.push(file),
                Ok(it) if it.is_dir() && (depth == 1 || depth == 0 && key_of(&file) == "snapshots") => {
                    pending.push((file, depth + 1));
                }
                _ => {}
            }
        }
    }
    files
}

/// Returns whether `child` has the name that VMware or Hyper-V gives to a snapshot of `parent`. The data file of an ESXi
/// snapshot has no other link to its parent.
fn is_named_after(child: &str, parent: &str) -> bool {
    let rest = || {
        let (stem, extension) = parent.rsplit_once('.')?;
        Some((child.strip_prefix(stem)?, extension))
    };
    match rest() {
        Some((rest, "vmdk")) => {
            let end =
                rest.strip_prefix('-').unwrap_or_default().trim_start_matches(|it: char| it.is_ascii_digit());
            rest.len() == end.len() + "-000001".len()
                && [".vmdk", "-delta.vmdk", "-sesparse.vmdk"].contains(&end)
        }
        Some((rest, extension @ ("vhd" | "vhdx"))) => {
            let id = rest.strip_prefix('_').and_then(|it| it.strip_suffix(&format!(".a{extension}")));
            id.is_some_and(|id| uuid::Uuid::try_parse(id).is_ok())
        }
        _ => false,
    }
}

/// Returns the error for a disk that has `child`.
pub(super) fn refusal(disk: &Part, child: &Path) -> String {
    let name = key_of(child);
    let advice = match name.rsplit('.').next() {
        _ if name.starts_with('{') => {
            "Export the VM from VirtualBox as an OVA, or delete its snapshots there"
        }
        Some("vmdk") => {
            "Delete all snapshots of the VM in VMware, which merges them, and copy it again. Or merge the newest one with \
             `qemu-img convert -O qcow2 SNAPSHOT.vmdk merged.qcow2`, and import the result"
        }
        Some("avhdx" | "avhd" | "vhdx" | "vhd") => {
            "Delete all checkpoints of the VM in Hyper-V, which merges them, or run Merge-VHD, and copy the disk again"
        }
        _ => {
            "Merge the newest overlay with `qemu-img convert -O qcow2 OVERLAY merged.qcow2`, and import the result"
        }
    };
    format!(
        "{disk} lacks the later changes in its snapshot or linked clone {}. {advice}. To import the disk without those \
         changes, such as the base of linked clones, pass --ignore-snapshots",
        child.display()
    )
}
