use std::fs::{self, Permissions};
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, lchown, symlink};

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

const STRANGER: u32 = 4321;

/// A directory with the file `file`, which contains `old`.
struct Dir(TempDir);

impl Dir {
    fn new() -> Self {
        let dir = Self(tempfile::tempdir().unwrap());
        fs::write(dir.path("file"), "old").unwrap();
        dir.chmod(".", 0o755);
        dir
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn link(&self, name: &str, target: impl AsRef<Path>) {
        symlink(target, self.path(name)).unwrap();
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        write(&self.path(name), Contents::DEFAULT, text.as_bytes())
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Returns the mode, owner and group of `file`.
    fn access(&self) -> (u32, u32, u32) {
        let file = self.path("file").metadata().unwrap();
        (file.mode() & 0o7777, file.uid(), file.gid())
    }

    fn entries(&self) -> usize {
        fs::read_dir(&self.0).unwrap().count()
    }

    /// Starts an output as on a file system without unnamed files.
    fn create_named(&self, name: &str, existing: Existing) -> OutputFile {
        let file = Temporary::create_named(Location::find(&self.path(name)).unwrap(), Contents::Secret);
        OutputFile(Destination::File(file.unwrap(), existing))
    }

    fn create(&self, name: &str, existing: Existing) -> OutputFile {
        OutputFile::create(&self.path(name), Contents::Secret, existing).unwrap()
    }
}

#[test]
fn file_changes_only_on_commit() {
    for create in [Dir::create, Dir::create_named] {
        let dir = Dir::new();
        let mut file = create(&dir, "file", Existing::Replace);
        file.write_all(b"new").unwrap();
        assert_eq!(fs::read(file.draft().unwrap()).unwrap(), b"new");
        drop(file);
        assert_eq!((&*dir.read("file"), dir.entries()), ("old", 1));
        create(&dir, "file", Existing::Replace).finish(b"new").unwrap();
        assert_eq!((&*dir.read("file"), dir.entries()), ("new", 1));
    }
}

#[test]
fn overwritten_file_keeps_its_inode_and_changes_only_on_commit() {
    let dir = Dir::new();
    fs::hard_link(dir.path("file"), dir.path("same")).unwrap();
    let mut file = OutputFile::create(&dir.path("file"), Contents::DEFAULT, Existing::Overwrite).unwrap();
    file.write_all(b"new").unwrap();
    drop(file);
    assert_eq!(dir.read("file"), "old");
    for text in ["longer", "short", "", "new"] {
        dir.write("file", text).unwrap();
        assert_eq!((&*dir.read("same"), dir.entries()), (text, 2));
    }
}

#[test]
fn hard_link_gets_no_secret_and_nothing_from_a_shared_directory() {
    for (dir_mode, contents) in [(0o755, Contents::Secret), (0o775, Contents::DEFAULT)] {
        let dir = Dir::new();
        dir.chmod(".", dir_mode);
        fs::hard_link(dir.path("file"), dir.path("link")).unwrap();
        write(&dir.path("link"), contents, b"new").unwrap();
        assert_eq!([dir.read("file"), dir.read("link")], ["old", "new"]);
    }
}

#[test]
fn only_the_first_of_two_writers_creates_a_new_file() {
    for create in [Dir::create, Dir::create_named] {
        let dir = Dir::new();
        let [first, second] = [(); 2].map(|()| create(&dir, "key", Existing::Refuse));
        first.finish(b"first").unwrap();
        assert_eq!(second.finish(b"second").unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!((&*dir.read("key"), dir.entries()), ("first", 2));
    }
}

#[test]
fn own_links_lead_to_their_targets() {
    let dir = Dir::new();
    fs::create_dir_all(dir.path("a/b")).unwrap();
    dir.link("deep", "a/b/");
    dir.link("a/b/up", "../../file");
    dir.link("chain", dir.path("deep/up"));
    dir.link("dangling", "deep/../new");
    for (name, target) in [("deep/up", "file"), ("chain", "file"), ("dangling", "a/new")] {
        dir.write(name, name).unwrap();
        assert!(dir.path(name).is_symlink() && dir.read(target) == name, "{name}");
    }
    let refused = OutputFile::create(&dir.path("chain"), Contents::Secret, Existing::Refuse);
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::AlreadyExists);
    let resolved = resolve(&dir.path("deep/missing/too/")).unwrap();
    assert_eq!(resolved, dir.path("a/b").canonicalize().unwrap().join("missing/too"));
}

#[test]
fn unusable_paths_are_refused_with_the_reason() {
    let dir = Dir::new();
    dir.link("loop", "loop");
    let _socket = std::os::unix::net::UnixListener::bind(dir.path("socket")).unwrap();
    for (name, reason) in [
        (".", "is a directory"),
        ("file/", "Not a directory"),
        ("missing/", "does not exist"),
        ("missing/file", "does not exist"),
        ("loop", "symbolic link"),
        ("socket", "is a socket"),
    ] {
        let error = dir.write(name, "new").unwrap_err();
        assert!(error.to_string().contains(reason), "{name}: {error}");
    }
    assert!(write(Path::new(""), Contents::Secret, b"").unwrap_err().to_string().contains("empty"));
    assert_eq!((&*dir.read("file"), dir.entries()), ("old", 3));
}

#[test]
fn mode_is_kept_or_narrowed_before_the_first_write() {
    let dir = Dir::new();
    for (old, plain, secret) in [(0o600, 0o600, 0o600), (0o666, 0o666, 0o600), (0o4440, 0o440, 0o400)] {
        dir.chmod("file", old);
        let modes = [Contents::DEFAULT, Contents::Secret].map(|contents| {
            let file = OutputFile::create(&dir.path("file"), contents, Existing::Replace).unwrap();
            file.as_file().metadata().unwrap().mode() & 0o7777
        });
        assert_eq!(modes, [plain, secret], "{old:o}");
    }
}

#[test]
fn new_file_obeys_the_umask() {
    let dir = Dir::new();
    dir.write("new", "").unwrap();
    assert_eq!(dir.path("new").metadata().unwrap().mode() & 0o7777, dir.access().0);
}

#[cfg(target_os = "linux")]
#[test]
fn replaced_file_has_its_own_acl_and_not_the_directorys() {
    use rustix::fs::{XattrFlags, getxattr, setxattr};
    // The kernel's format for `user::rw-, user:UID:r--, group::---, mask::r--, other::---`.
    let acl = |uid: u32| {
        let entries = [(1_u16, 6_u16, !0), (2, 4, uid), (4, 0, !0), (0x10, 4, !0), (0x20, 0, !0)];
        let entries = entries
            .map(|(tag, mode, id)| [&tag.to_le_bytes()[..], &mode.to_le_bytes(), &id.to_le_bytes()].concat());
        [&2_u32.to_le_bytes()[..], &entries.concat()].concat()
    };
    let dir = Dir::new();
    let replace = |contents| {
        OutputFile::create(&dir.path("file"), contents, Existing::Replace).unwrap().finish(b"new").unwrap();
        let mut bytes = [0; 100];
        let len = getxattr(dir.path("file"), "system.posix_acl_access", &mut bytes[..]).ok();
        (dir.access().0, len.map(|len| bytes[..len].to_vec()))
    };
    dir.chmod("file", 0o640);
    setxattr(dir.path("."), "system.posix_acl_default", &acl(STRANGER), XattrFlags::empty()).unwrap();
    assert_eq!(replace(Contents::DEFAULT), (0o640, None));
    setxattr(dir.path("file"), "system.posix_acl_access", &acl(7), XattrFlags::empty()).unwrap();
    assert_eq!(replace(Contents::DEFAULT), (0o640, Some(acl(7))));
    assert_eq!(replace(Contents::Secret).0, 0o600);
}

#[cfg(target_os = "linux")]
#[test]
fn open_descriptors_are_written_only_in_their_own_direction() {
    let dir = Dir::new();
    let write_to = |descriptor: i32| {
        let path = format!("/proc/self/fd/{descriptor}");
        OutputFile::create(Path::new(&path), Contents::Secret, Existing::Refuse)?.finish(b"new")
    };
    let (mut reader, writer) = io::pipe().unwrap();
    write_to(writer.as_raw_fd()).unwrap();
    let mut received = [0; 3];
    reader.read_exact(&mut received).unwrap();
    assert_eq!(&received, b"new");

    let (input, log) = (File::open(dir.path("file")), File::options().append(true).open(dir.path("file")));
    assert!(write_to(input.unwrap().as_raw_fd()).unwrap_err().to_string().contains("not open for writing"));
    write_to(log.unwrap().as_raw_fd()).unwrap();
    assert_eq!(dir.read("file"), "oldnew");
}

#[test]
#[ignore = "needs root"]
fn links_of_other_users_are_refused_in_any_position() {
    let dir = Dir::new();
    for (name, target) in [("theirs", "file"), ("their-dir", "."), ("their-dangling", "new")] {
        dir.link(name, target);
        lchown(dir.path(name), Some(STRANGER), None).unwrap();
    }
    dir.link("ours", "theirs");
    for name in ["theirs", "their-dir/file", "their-dangling", "ours"] {
        assert!(dir.write(name, "new").unwrap_err().to_string().contains("UID 4321"), "{name}");
    }
    assert_eq!(resolve(&dir.path("their-dir/new/dir")).unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_eq!((&*dir.read("file"), dir.entries()), ("old", 5));
}

#[test]
#[ignore = "needs root"]
fn owner_is_kept_unless_the_file_may_be_planted() {
    let (plain, secret) = (Contents::DEFAULT, Contents::Secret);
    let cases = [
        (0, 0o755, plain, (0o664, STRANGER, 7)),
        (0, 0o777, plain, (0o664, STRANGER, 7)),
        (0, 0o1777, plain, (0o600, 0, 0)),
        (0, 0o755, secret, (0o600, STRANGER, 7)),
        (0, 0o775, secret, (0o600, 0, 0)),
        (STRANGER, 0o775, secret, (0o600, STRANGER, 7)),
    ];
    let cases = [Existing::Replace, Existing::Overwrite].map(|existing| cases.map(|case| (existing, case)));
    for (existing, (dir_owner, dir_mode, contents, expected)) in cases.concat() {
        let dir = Dir::new();
        chown(dir.path("."), Some(dir_owner), None).unwrap();
        chown(dir.path("file"), Some(STRANGER), Some(7)).unwrap();
        dir.chmod(".", dir_mode);
        dir.chmod("file", 0o664);
        OutputFile::create(&dir.path("file"), contents, existing).unwrap().finish(b"new").unwrap();
        assert_eq!(dir.access(), expected, "{dir_mode:o} {contents:?} {existing:?}");
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs root"]
fn block_devices_and_planted_pipes_are_refused() {
    use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
    let dir = Dir::new();
    // No driver has this number.
    mknodat(CWD, dir.path("disk"), FileType::BlockDevice, Mode::RWXU, makedev(0, 1)).unwrap();
    assert!(dir.write("disk", "new").unwrap_err().to_string().contains("block device"));

    mknodat(CWD, dir.path("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    chown(dir.path("pipe"), Some(STRANGER), None).unwrap();
    let _reader = File::options().read(true).write(true).open(dir.path("pipe")).unwrap();
    dir.write("pipe", "new").unwrap();
    dir.chmod(".", 0o1777);
    assert!(dir.write("pipe", "new").unwrap_err().to_string().contains("pipe of another user"));
}

proptest! {
    #[test]
    fn paths_lead_to_the_same_entry_as_in_the_kernel(
        targets in proptest::collection::vec("(a|d|file|x|\\.)(/(a|b|d|file|\\.|d/\\.\\.)){0,2}/?", 2),
        name in "(a|b|d)(//?(a|b|d|file|x|\\.|d/\\.\\.)){0,3}/?",
    ) {
        let dir = Dir::new();
        fs::create_dir_all(dir.path("d/d")).unwrap();
        for (link, target) in [("a", &targets[0]), ("b", &targets[1]), ("d/a", &targets[1])] {
            dir.link(link, target);
        }
        let found = Location::find(&dir.path(&name)).ok().and_then(|it| it.metadata);
        prop_assert_eq!(found.map(|it| it.ino()), dir.path(&name).metadata().ok().map(|it| it.ino()));
    }
}
