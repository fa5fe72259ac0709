//! Base snapshots, from which a restore starts. Each is a snapshot in ZooKeeper's format, stored in chunks
//! and described by a signed manifest.
//!
//! Chunks bound the memory for a base of any size, and each is a create-only write. The manifest is written
//! last, so a base without one does not count.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use zabra_types::{Epoch, OwnerRules, WallTime, Zxid, hex};

use crate::codec::{random, to_base64, zxid_text};
use crate::encryption::{Identities, key_ids, pack, unpack};
use crate::error::{Error, Result};
use crate::layout::{MANIFEST_SUFFIX, Place, create_record, parse_record};
use crate::merkle::sha256;
use crate::note::Verifier;
use crate::piece::Keys;
use crate::store::{Object, Prefetch};

const CHUNK_LEN: usize = 4 << 20;

/// The description of a snapshot that a server has written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The tree's zxid when the snapshot started.
    pub zxid: Zxid,
    /// The tree's zxid when the snapshot ended.
    pub last_zxid: Zxid,
    /// The ensemble's dynamic configuration, or `None` for a standalone server.
    pub members: Option<String>,
    /// The server's rules for TTL nodes.
    pub owner_rules: OwnerRules,
}

#[derive(Serialize, Deserialize)]
struct Manifest {
    #[serde(with = "zxid_text")]
    zxid: Zxid,
    #[serde(with = "zxid_text")]
    last_zxid: Zxid,
    time: i64,
    members: Option<String>,
    extended_types: bool,
    emulate_353_ttl: bool,
    len: u64,
    log_len: u64,
    encrypted: bool,
    #[serde(default)]
    key_ids: Vec<String>,
    chunks: Vec<String>,
}

/// A snapshot in an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    /// The timeline (a branch of the ensemble's history) that this base snapshot belongs to.
    pub timeline: Epoch,
    /// The snapshot has all transactions up to this zxid. Replay starts after it.
    pub zxid: Zxid,
    /// The last zxid whose effects the fuzzy snapshot may contain. The snapshot can only be used to restore
    /// this zxid or a later one.
    pub last_zxid: Zxid,
    /// The time when the snapshot ended.
    pub time: WallTime,
    /// The ensemble's dynamic configuration, or `None` for a standalone server.
    pub members: Option<String>,
    /// The rules for TTL nodes with which the snapshot must be loaded.
    pub owner_rules: OwnerRules,
    /// The snapshot's uncompressed length.
    pub len: u64,
    /// Whether the snapshot is encrypted.
    pub encrypted: bool,
    /// The last characters of each public key to which the snapshot is encrypted. Empty if the manifest does
    /// not record them.
    pub key_ids: Vec<String>,
    /// The total uncompressed size in bytes of the timeline's archived log when the snapshot started.
    pub(crate) log_len: u64,
    pub(crate) signer: Verifier,
    /// The common prefix of the keys of the manifest and the chunks.
    pub(crate) prefix: String,
    /// The hashes of the stored chunks, in base64.
    chunks: Vec<String>,
}

impl Base {
    fn new(timeline: Epoch, prefix: &str, manifest: Manifest, signer: Verifier) -> Self {
        let Manifest {
            zxid,
            last_zxid,
            members,
            extended_types,
            emulate_353_ttl,
            len,
            log_len,
            encrypted,
            key_ids,
            chunks,
            time,
        } = manifest;
        let (time, owner_rules) =
            (WallTime::from_millis(time), OwnerRules { extended_types, emulate_353_ttl });
        let prefix = prefix.to_owned();
        Self {
            timeline,
            zxid,
            last_zxid,
            time,
            members,
            owner_rules,
            len,
            encrypted,
            key_ids,
            log_len,
            signer,
            prefix,
            chunks,
        }
    }

    pub(crate) fn manifest_key(&self) -> String {
        format!("{}{MANIFEST_SUFFIX}", self.prefix)
    }
}

fn chunk_key(prefix: &str, index: usize) -> String {
    format!("{prefix}.{index:06}")
}

/// Returns the key prefix shared by all stored objects of one base snapshot.
pub(crate) fn prefix_of(key: &str) -> &str {
    key.rsplit_once('.').map_or(key, |(prefix, _)| prefix)
}

/// A listing of the base snapshots in one timeline of the archive.
pub(crate) struct Bases {
    /// The completely uploaded base snapshots, oldest first.
    pub(crate) bases: Vec<Base>,
    /// All stored manifests and chunks, including those of base snapshots whose upload has not finished.
    pub(crate) objects: Vec<Object>,
    /// One error for each base snapshot whose manifest is damaged. The other snapshots remain usable.
    pub(crate) damaged: Vec<Error>,
}

impl Bases {
    pub(crate) fn list(place: &Place) -> Result<Self> {
        let objects = place.store.list(&place.key("base"), None)?;
        let manifests = || objects.iter().filter(|object| object.key.ends_with(MANIFEST_SUFFIX));
        let contents = place.store.get_each(manifests().map(|object| (object.key.clone(), object.len)));
        let (mut bases, mut damaged) = (Vec::new(), Vec::new());
        for (Object { key, .. }, contents) in manifests().zip(contents) {
            // A base that vanished since the listing has expired.
            match contents?.map(|contents| parse_record(place, key, &contents)) {
                Some(Ok((manifest, signer))) => {
                    bases.push(Base::new(place.timeline, prefix_of(key), manifest, signer))
                }
                Some(Err(error)) => damaged.push(error),
                None => {}
            }
        }
        bases.sort_by_key(|base| (base.zxid, base.last_zxid, base.time));
        Ok(Self { bases, objects, damaged })
    }
}

/// Uploads a base snapshot to the archive while the server is still writing it.
pub(crate) struct BaseWriter<'a> {
    place: &'a Place,
    keys: Keys<'a>,
    prefix: String,
    buffer: Vec<u8>,
    chunks: Vec<String>,
    len: u64,
    /// The number of bytes uploaded.
    pub(crate) stored: u64,
    /// The store's error, if it caused a write to fail.
    pub(crate) failure: Option<Error>,
}

impl<'a> BaseWriter<'a> {
    /// Creates a writer for a base snapshot. `zxid` is only used in object names, so that they sort by age;
    /// the manifest records the exact zxids.
    pub(crate) fn new(place: &'a Place, zxid: Zxid, keys: Keys<'a>) -> Self {
        let prefix = place.key(&format!("base/{:016x}-{}", zxid.raw(), hex(&random::<6>())));
        Self { place, keys, prefix, buffer: Vec::new(), chunks: Vec::new(), len: 0, stored: 0, failure: None }
    }

    fn upload(&mut self) -> Result<()> {
        let packed = pack(&self.buffer, self.keys.recipients)?;
        let (key, hash, stored) =
            (chunk_key(&self.prefix, self.chunks.len()), sha256(&[&packed]), packed.len());
        if !self.place.store.create(&key, packed.into())? {
            return Err(Error::damaged(
                self.place.store.name(&key),
                "another server has already stored different data in the archive under this object name",
            ));
        }
        self.chunks.push(to_base64(&hash));
        self.len += self.buffer.len() as u64;
        self.stored += stored as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Uploads the rest of the snapshot and then the manifest.
    pub(crate) fn finish(&mut self, meta: SnapshotMeta, time: WallTime, log_len: u64) -> Result<Base> {
        self.upload()?;
        let manifest = Manifest {
            zxid: meta.zxid,
            last_zxid: meta.last_zxid,
            time: time.millis(),
            members: meta.members,
            extended_types: meta.owner_rules.extended_types,
            emulate_353_ttl: meta.owner_rules.emulate_353_ttl,
            len: self.len,
            log_len,
            encrypted: !self.keys.recipients.is_empty(),
            key_ids: key_ids(self.keys.recipients),
            chunks: std::mem::take(&mut self.chunks),
        };
        create_record(self.place, &format!("{}{MANIFEST_SUFFIX}", self.prefix), &manifest, self.keys.signer)?;
        Ok(Base::new(self.place.timeline, &self.prefix, manifest, self.keys.signer.verifier()))
    }

    /// Deletes the uploaded chunks of an unfinished base snapshot. Chunks that cannot be deleted now are
    /// removed by a later cleanup.
    pub(crate) fn abandon(self) {
        let keys: Vec<_> = (0..self.chunks.len()).map(|index| chunk_key(&self.prefix, index)).collect();
        let _ = self.place.store.delete(&keys);
    }
}

impl Write for BaseWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == CHUNK_LEN
            && let Err(error) = self.upload()
        {
            return Err(io::Error::other(self.failure.insert(error).to_string()));
        }
        let len = bytes.len().min(CHUNK_LEN - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An iterator that reads the stored chunks of a base snapshot and verifies their hashes. Yields each chunk
/// with its name.
pub(crate) struct Chunks {
    place: Place,
    base: Base,
    contents: Prefetch,
    index: usize,
}

impl Chunks {
    pub(crate) fn new(place: &Place, base: &Base) -> Self {
        let keys = (0..base.chunks.len()).map(|index| (chunk_key(&base.prefix, index), CHUNK_LEN as u64));
        Self { contents: place.store.get_each(keys), place: place.clone(), base: base.clone(), index: 0 }
    }
}

impl Iterator for Chunks {
    type Item = Result<(bytes::Bytes, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        let (contents, hash) = (self.contents.next()?, self.base.chunks.get(self.index)?);
        let name = self.place.store.name(&chunk_key(&self.base.prefix, self.index));
        self.index += 1;
        Some(contents.and_then(|contents| match contents {
            Some(chunk) if to_base64(&sha256(&[&chunk])) == *hash => Ok((chunk, name)),
            Some(_) => Err(Error::damaged(name, "its content does not match its signed hash")),
            None => Err(Error::damaged(name, "it is missing")),
        }))
    }
}

/// A reader for the uncompressed contents of a base snapshot. Its I/O errors wrap an [`Error`].
pub struct BaseReader {
    chunks: Chunks,
    keys: Identities,
    current: io::Cursor<Vec<u8>>,
    has_failed: bool,
}

impl BaseReader {
    /// Opens a base snapshot and reads its first chunk immediately, so that a missing or wrong decryption key
    /// is reported here.
    pub(crate) fn open(place: &Place, base: &Base, keys: &Identities) -> Result<Self> {
        let chunks = Chunks::new(place, base);
        let mut reader =
            Self { chunks, keys: keys.clone(), current: io::Cursor::default(), has_failed: false };
        reader.load().map(|_| reader)
    }

    /// Loads the next chunk. Returns `false` at the end of the base snapshot.
    fn load(&mut self) -> Result<bool> {
        let Some((chunk, name)) = self.chunks.next().transpose()? else { return Ok(false) };
        self.current = io::Cursor::new(unpack(&chunk, self.chunks.base.encrypted, &self.keys, &name)?);
        Ok(true)
    }
}

impl Read for BaseReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let len = self.current.read(buffer)?;
            if len > 0 || buffer.is_empty() {
                return Ok(len);
            }
            if self.has_failed {
                return Err(io::Error::other("an earlier chunk of the base snapshot could not be read"));
            }
            if !self.load().inspect_err(|_| self.has_failed = true).map_err(io::Error::other)? {
                return Ok(0);
            }
        }
    }
}
