//! Intercepts a server's disk operations, so that a test can make them fail (kill) or block (pause).

use std::io;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use zabra_storage::DiskGate;

/// A switch that cuts off an embedded server's disk access to simulate killing the server. After
/// [`DiskSwitch::sever`], all writes fail. The switch also skips fsync unless the server is configured as
/// durable; a restarted server still sees all written data.
#[derive(Debug)]
pub(crate) struct DiskSwitch {
    severed: RwLock<bool>,
    durable: bool,
}

impl DiskSwitch {
    pub(crate) const fn new(durable: bool) -> Self {
        Self { severed: RwLock::new(false), durable }
    }

    /// Makes all further disk operations fail. Waits for those in progress to finish.
    pub(crate) fn sever(&self) {
        *self.hold() = true;
    }

    /// Blocks all disk operations until the guard is dropped.
    pub(crate) fn hold(&self) -> RwLockWriteGuard<'_, bool> {
        self.severed.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskGate for DiskSwitch {
    type Pass<'a> = RwLockReadGuard<'a, bool>;

    fn change(&self) -> io::Result<Self::Pass<'_>> {
        let severed = self.severed.read().unwrap_or_else(PoisonError::into_inner);
        if *severed { Err(io::Error::other("this server was killed by its test")) } else { Ok(severed) }
    }

    fn sync(&self) -> io::Result<Option<Self::Pass<'_>>> {
        // Check even if fsync is disabled, so that a killed server does not believe its data is on disk.
        let pass = self.change()?;
        Ok(self.durable.then_some(pass))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use zabra_storage::{Disk, GatedDisk};

    use super::*;

    #[test]
    fn disk_operations_fail_after_disk_access_is_cut_off() {
        let dir = tempfile::tempdir().unwrap();
        let switch = Arc::new(DiskSwitch::new(false));
        let disk = GatedDisk::new(Arc::clone(&switch));
        let path = dir.path().join("file");
        let mut file = disk.create(&path).unwrap();
        file.write_all_at(b"before", 0).unwrap();
        file.sync_data().unwrap();
        switch.sever();
        assert!(file.write_all_at(b"after", 0).is_err());
        assert!(file.set_len(0).is_err() && file.sync_data().is_err());
        assert!(disk.create(&path).is_err() && disk.open_read_write(&path).is_err());
        assert!(disk.remove(&path).is_err() && disk.rename(&path, &dir.path().join("other")).is_err());
        assert!(disk.create_dir_all(&dir.path().join("dir")).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"before");
    }
}
