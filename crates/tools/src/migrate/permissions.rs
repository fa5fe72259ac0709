//! Decides whether the server's user, who need not be the caller, may use a file.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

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
