//! Decides whether the server's user, who need not be the caller, may use a file.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use zabra_system::launch::Launch;

pub(super) const READ: u32 = 4;
pub(super) const WRITE: u32 = 2;
/// The permissions for listing a directory and creating files in it.
pub(super) const USE_DIRECTORY: u32 = 7;

/// Returns whether the user of `launch` has all the `wanted` permissions. A file with an ACL is given the benefit of
/// the doubt.
pub(super) fn allows(launch: &Launch, path: &Path, wanted: u32) -> bool {
    let Ok(file) = fs::metadata(path) else { return false };
    let shift = if file.uid() == launch.uid {
        6
    } else if file.gid() == launch.gid || launch.groups.contains(&file.gid()) {
        3
    } else {
        0
    };
    launch.uid == 0
        || (file.mode() >> shift) & wanted == wanted
        || rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 0][..]).is_ok()
}

/// Reads a file with the permissions of the user of `launch`. The server names its flag files, and receives their
/// contents in its start scripts, so root must not open them on its behalf.
pub(super) fn read_as(launch: &Launch, path: &Path) -> io::Result<Vec<u8>> {
    if launch.uid == 0 || !rustix::process::geteuid().is_root() {
        return fs::read(path);
    }
    // The child has no supplementary groups, so choose the one that matters.
    let group = Some(fs::metadata(path)?.gid()).filter(|group| launch.groups.contains(group));
    let output = Command::new("cat").arg(path).uid(launch.uid).gid(group.unwrap_or(launch.gid)).output()?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(io::Error::other("the server's user cannot read it"))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn root_reads_only_files_that_the_servers_user_can_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let other = Launch { uid: 65534, gid: 65534, ..Launch::default() };
        assert!(read_as(&other, file.path()).is_err());
        fs::set_permissions(file.path(), fs::Permissions::from_mode(0o644)).unwrap();
        assert!(read_as(&other, file.path()).is_ok());
    }

    #[test]
    fn permissions_of_the_group_apply_only_to_its_members() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o775)).unwrap();
        let owner = fs::metadata(dir.path()).unwrap();
        let mut other = Launch { uid: owner.uid() + 1, gid: owner.gid() + 1, ..Launch::default() };
        assert!(allows(&other, dir.path(), READ) && !allows(&other, dir.path(), USE_DIRECTORY));
        other.groups.push(owner.gid());
        assert!(allows(&other, dir.path(), USE_DIRECTORY));
    }
}
