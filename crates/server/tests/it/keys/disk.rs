//! A disk that can be made to hang, so that requests stay under way for as long as a test likes.

use std::io;
use std::sync::{Arc, Condvar, Mutex};

use zabra_storage::{Disk, DiskGate, GatedDisk};

/// The real disk, whose syncs hang when a test wants it.
#[derive(Debug, Default)]
pub(crate) struct HangingDisk(Arc<Hold>);

#[derive(Debug, Default)]
struct Hold {
    held: Mutex<bool>,
    changed: Condvar,
}

impl Hold {
    fn set(&self, held: bool) {
        *self.held.lock().expect("no panic under this lock") = held;
        self.changed.notify_all();
    }
}

impl DiskGate for Hold {
    type Pass<'a> = ();

    fn change(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<Option<()>> {
        let held = self.held.lock().expect("no panic under this lock");
        drop(self.changed.wait_while(held, |held| *held).expect("no panic under this lock"));
        Ok(Some(()))
    }
}

/// The disk hangs while this lives.
pub(crate) struct Hung(Arc<Hold>);

impl Drop for Hung {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

impl HangingDisk {
    /// The disk for a server.
    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(GatedDisk::new(Arc::clone(&self.0)))
    }

    /// Lets every sync from now on hang.
    pub(crate) fn hang(&self) -> Hung {
        self.0.set(true);
        Hung(Arc::clone(&self.0))
    }
}
