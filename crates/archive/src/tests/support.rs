//! An archive in a temporary directory, and servers that write to it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use zabra_testkit::eventually;
use zabra_types::{Epoch, Zxid};

use crate::testing::{Faults, MemorySource};
use crate::{
    Actor, Archive, Archiver, ArchiverOptions, Entry, Identities, Report, Signer, Source, Status, Store,
    StoreOptions, Verifier, VerifyOptions,
};

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) fn zxid(epoch: u32, counter: u32) -> Zxid {
    Zxid::new(Epoch::new(epoch), counter)
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

pub(crate) struct Site {
    dir: TempDir,
    pub(crate) store: Store,
    pub(crate) identities: Identities,
}

impl Site {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store =
            Store::open(dir.path().join("archive").to_str().unwrap(), &StoreOptions::default()).unwrap();
        Self { dir, store, identities: Identities::default() }
    }

    pub(crate) fn with_store(store: Store) -> Self {
        Self { store, ..Self::new() }
    }

    pub(crate) fn copy(&self) -> Self {
        let copy = Self { identities: self.identities.clone(), ..Self::new() };
        copy_dir(self.dir.path(), copy.dir.path());
        copy
    }

    pub(crate) fn path(&self, key: &str) -> PathBuf {
        self.dir.path().join("archive").join(key)
    }

    /// Returns the path of the file that stores a single log piece of timeline 0, before it is merged with
    /// other pieces.
    pub(crate) fn piece(&self, number: u64) -> PathBuf {
        self.path(&format!("0000000000/log/{number:012}"))
    }

    pub(crate) fn files(&self, dir: &str) -> Vec<PathBuf> {
        let mut files: Vec<_> =
            fs::read_dir(self.path(dir)).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files
    }

    /// Returns a test server that archives at short intervals, and never merges or expires log pieces.
    pub(crate) fn server(&self, name: &str) -> Server {
        let signer = Signer::read_or_create(&self.dir.path().join(format!("{name}.key")), name).unwrap();
        let mut options = ArchiverOptions::new(signer, self.dir.path().join(format!("{name}.state")));
        options.interval = Duration::from_millis(10);
        options.poll = Duration::from_millis(20);
        options.takeover = Duration::from_secs(3600);
        options.verify_interval = None;
        let faults = Faults::default();
        Server {
            source: Arc::default(),
            store: self.store.with_faults(&faults),
            faults,
            options,
            archiver: None,
        }
    }

    pub(crate) fn open(&self) -> Archive {
        Archive::open(self.store.clone(), self.identities.clone()).unwrap()
    }

    pub(crate) fn entries(&self, timeline: u32, after: Zxid) -> Vec<Entry> {
        self.open().entries(Epoch::new(timeline), after, None).unwrap().map(Result::unwrap).collect()
    }

    pub(crate) fn verify(&self, options: &VerifyOptions) -> Report {
        self.open().verify(options, |_| {}).unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_intact(&self) -> Report {
        let report = self.verify(&VerifyOptions::default());
        assert_eq!(report.findings, []);
        report
    }
}

pub(crate) struct Server {
    pub(crate) source: Arc<MemorySource>,
    pub(crate) faults: Faults,
    pub(crate) options: ArchiverOptions,
    store: Store,
    archiver: Option<Archiver>,
}

impl Server {
    pub(crate) fn start(&mut self) {
        let source = Arc::clone(&self.source);
        self.archiver = Some(Archiver::start(self.store.clone(), source, self.options.clone()).unwrap());
    }

    /// Starts the archiver and waits until it has uploaded a base snapshot.
    pub(crate) fn begin(&mut self) {
        self.start();
        self.wait("there is a base", |status| status.last_base.is_some());
    }

    pub(crate) fn stop(&mut self) -> Status {
        self.archiver.take().unwrap().stop(PATIENCE)
    }

    pub(crate) fn status(&self) -> Status {
        self.archiver.as_ref().unwrap().status()
    }

    pub(crate) fn key(&self) -> Verifier {
        self.options.signer.verifier()
    }

    #[track_caller]
    pub(crate) fn wait(&self, what: &str, holds: impl Fn(&Status) -> bool) -> Status {
        eventually(what, || {
            let status = self.status();
            if holds(&status) { Ok(status) } else { Err(format!("{status:#?}")) }
        })
    }

    #[track_caller]
    pub(crate) fn wait_archived(&self) -> Status {
        let applied = self.source.position().applied;
        self.wait("everything is archived", |status| status.archived == Some(applied))
    }

    /// Commits transactions with the next zxids.
    pub(crate) fn write(&self, count: usize) -> Vec<Entry> {
        (0..count).map(|_| self.write_at(self.source.position().applied.next().unwrap())).collect()
    }

    pub(crate) fn write_at(&self, zxid: Zxid) -> Entry {
        let number = zxid.counter();
        let actor = Actor {
            address: Some("10.0.0.1".into()),
            identities: vec![format!("digest:user{}", number % 3)],
        };
        let actor = (!number.is_multiple_of(4)).then(|| Arc::new(actor));
        self.source.set(zxid, &format!("/node{}", number % 7), format!("secret {number}").as_bytes(), actor)
    }

    /// Commits transactions while the archiver is stopped, so that they form exactly one piece.
    pub(crate) fn write_piece(&mut self, count: usize) -> Vec<Entry> {
        self.archiver.take().map(|archiver| archiver.stop(PATIENCE));
        let entries = self.write(count);
        self.start();
        self.wait_archived();
        entries
    }

    pub(crate) fn replicate(&self, entries: &[Entry]) {
        for entry in entries {
            self.source.commit(entry.payload.clone(), entry.actor.clone());
        }
    }
}

/// Returns an archive and the stopped server that wrote it. Log pieces 1 to 5 contain the zxids 1 to 15,
/// three per piece.
pub(crate) fn five_pieces(prepare: impl FnOnce(&mut Site, &mut Server)) -> (Site, Server) {
    let mut site = Site::new();
    let mut server = site.server("one");
    prepare(&mut site, &mut server);
    server.begin();
    for _ in 0..5 {
        server.write_piece(3);
    }
    server.stop();
    (site, server)
}

pub(crate) fn encrypt(site: &mut Site, server: &mut Server) {
    let (key, recipient) = crate::generate_identity();
    site.identities = Identities::parse(&key).unwrap();
    server.options.recipients = vec![recipient];
}
