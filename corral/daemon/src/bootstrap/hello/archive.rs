//! Writes initramfs archives, in the cpio `newc` format.

use std::collections::BTreeMap;

const DIRECTORY: u32 = 0o040_755;
const FILE: u32 = 0o100_000;

/// Archive entries sorted by path, so that each directory precedes its contents, as the kernel requires.
#[derive(Debug, Default)]
pub(super) struct Archive {
    entries: BTreeMap<String, Entry>,
}

#[derive(Debug)]
struct Entry {
    mode: u32,
    bytes: Vec<u8>,
}

impl Archive {
    pub(super) fn directory(&mut self, path: &str) {
        self.entries.insert(path.into(), Entry { mode: DIRECTORY, bytes: Vec::new() });
    }

    /// Adds a file and its parent directories.
    pub(super) fn file(&mut self, path: &str, permissions: u32, bytes: Vec<u8>) {
        for (end, _) in path.match_indices('/') {
            self.directory(&path[..end]);
        }
        self.entries.insert(path.into(), Entry { mode: FILE | permissions, bytes });
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let mut archive = Vec::new();
        for (number, (path, entry)) in self.entries.iter().enumerate() {
            append(&mut archive, number + 1, path, entry);
        }
        append(&mut archive, 0, "TRAILER!!!", &Entry { mode: 0, bytes: Vec::new() });
        archive
    }
}

/// Appends an entry: a header of eight-digit hex numbers, then the path and the contents, each padded to a
/// multiple of four bytes.
fn append(archive: &mut Vec<u8>, number: usize, path: &str, entry: &Entry) {
    let [user, group, time, device, check] = [0; 5];
    let (size, links) = (entry.bytes.len(), 1);
    let fields = [
        number,
        entry.mode as usize,
        user,
        group,
        links,
        time,
        size,
        device,
        device,
        device,
        device,
        path.len() + 1,
        check,
    ];
    archive.extend_from_slice(b"070701");
    for field in fields {
        archive.extend_from_slice(format!("{field:08x}").as_bytes());
    }
    archive.extend_from_slice(path.as_bytes());
    archive.push(0);
    archive.resize(archive.len().next_multiple_of(4), 0);
    archive.extend_from_slice(&entry.bytes);
    archive.resize(archive.len().next_multiple_of(4), 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_lists_directories_before_their_contents() {
        let mut archive = Archive::default();
        archive.file("a/b/c", 0o755, b"12345".to_vec());
        archive.directory("a.d");
        let archive = archive.finish();
        let place = |text: &[u8]| archive.windows(text.len()).position(|part| part == text).unwrap();
        let places =
            [place(b"a\0"), place(b"a.d\0"), place(b"a/b\0"), place(b"a/b/c\0"), place(b"TRAILER!!!\0")];
        assert!(places.is_sorted(), "{places:?}");
        // Each path follows a 110-byte header. Headers and file contents are aligned to four bytes.
        assert!(places.iter().all(|place| (place - 110) % 4 == 0));
        assert_eq!(place(b"12345") % 4, 0);
    }
}
