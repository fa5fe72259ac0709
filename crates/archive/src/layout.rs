//! The archive's metadata objects: `archive.json`, the `timeline.json` file that creates each timeline, and
//! signed records.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::warn;
use zabra_system::Clock;
use zabra_types::{Epoch, Zxid, hex};

use crate::codec::{decimal, random, zxid_text};
use crate::error::{Error, Result};
use crate::merkle::{Hash, sha256};
use crate::note::{Note, Signer, Verifier};
use crate::store::Store;

/// The version of the archive format.
pub const FORMAT: u64 = 1;

const ROOT_KEY: &str = "archive.json";
pub(crate) const MANIFEST_SUFFIX: &str = ".manifest";
const RECORD_PREFIX: &str = "zabra-archive-record/";

/// One timeline of one archive.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) store: Store,
    /// The archive's id.
    pub(crate) archive: String,
    pub(crate) timeline: Epoch,
}

impl Place {
    /// Returns the key of an object in this timeline.
    pub(crate) fn key(&self, name: &str) -> String {
        timeline_key(self.timeline, name)
    }
}

fn timeline_key(timeline: Epoch, name: &str) -> String {
    format!("{:010}/{name}", timeline.get())
}

fn to_json(value: &impl Serialize) -> Bytes {
    let text = serde_json::to_string_pretty(value).expect("records should serialize");
    (text + "\n").into()
}

pub(crate) fn is_id(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn parse_root(store: &Store, contents: &[u8]) -> Result<String> {
    let damaged = |problem: &dyn std::fmt::Display| Error::damaged(store.name(ROOT_KEY), problem);
    let root: serde_json::Value = serde_json::from_slice(contents).map_err(|error| damaged(&error))?;
    match root["format"].as_u64() {
        Some(FORMAT) => {}
        Some(found) => return Err(Error::Version { location: store.to_string(), found }),
        None => return Err(damaged(&"the archive's metadata has no format version")),
    }
    let id = root["id"].as_str().filter(|id| is_id(id));
    id.map(str::to_owned).ok_or_else(|| damaged(&"the archive's metadata has no valid id"))
}

/// Returns the archive's id, or `None` if the store holds no archive.
pub(crate) fn read_id(store: &Store) -> Result<Option<String>> {
    store.get(ROOT_KEY)?.map(|contents| parse_root(store, &contents)).transpose()
}

/// Reads the archive's id from the newest manifest of a base. A lifecycle rule that expires old objects removes
/// `archive.json` first, because it is the oldest.
pub(crate) fn recover_id(store: &Store) -> Result<Option<String>> {
    for timeline in timelines(store)?.into_iter().rev() {
        let objects = store.list(&timeline_key(timeline, "base"), None)?;
        for object in objects.iter().rev().filter(|object| object.key.ends_with(MANIFEST_SUFFIX)) {
            let contents = store.get(&object.key)?.unwrap_or_default();
            let origin = str::from_utf8(&contents).ok().and_then(|text| text.strip_prefix(RECORD_PREFIX));
            let Some(id) = origin.and_then(|text| text.split('/').next()).filter(|id| is_id(id)) else {
                continue;
            };
            let place = Place { store: store.clone(), archive: id.to_owned(), timeline };
            if parse_record::<serde_json::Value>(&place, &object.key, &contents).is_ok() {
                return Ok(Some(place.archive));
            }
        }
    }
    Ok(None)
}

/// Creates `archive.json`, unless another server has just done so. An archive that has lost the file keeps its id.
pub(crate) fn create_archive(store: &Store) -> Result<()> {
    store.prepare()?;
    let id = if timelines(store)?.is_empty() {
        hex(&random::<16>())
    } else {
        let problem =
            "this location contains archived data (timelines), but its archive.json file is missing";
        let id = recover_id(store)?.ok_or_else(|| Error::damaged(store, problem))?;
        warn!(
            "{} was deleted, and is created again; check the bucket's lifecycle rules",
            store.name(ROOT_KEY)
        );
        id
    };
    let root = serde_json::json!({ "format": FORMAT, "id": id, "created": Clock::wall().millis() });
    store.create(ROOT_KEY, to_json(&root)).map(drop)
}

/// Checks that the object store supports create-only writes, which never overwrite an existing object.
pub(crate) fn check_store(store: &Store) -> Result<()> {
    let contents = store.get(ROOT_KEY)?.ok_or_else(|| Error::NotAnArchive { location: store.to_string() })?;
    store.check_create_only(ROOT_KEY, contents)
}

/// Returns the starting epochs of the timelines that have a directory in the store, in ascending order.
pub(crate) fn timelines(store: &Store) -> Result<Vec<Epoch>> {
    let names = store.directories()?;
    let numbers = names.iter().filter(|name| name.len() == 10).filter_map(|name| decimal(name));
    let mut epochs: Vec<_> = numbers.filter_map(|number| number.try_into().ok()).map(Epoch::new).collect();
    epochs.sort_unstable();
    Ok(epochs)
}

/// The contents of `timeline.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    epoch: u32,
    parent: Option<Parent>,
    pub(crate) reason: String,
    pub(crate) created: i64,
    /// The hash of `timeline.json`, which is the first link of the timeline's hash chain.
    #[serde(skip)]
    pub(crate) hash: Hash,
    /// Whether the file has been deleted, so that only the epoch is known.
    #[serde(skip)]
    pub(crate) is_missing: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Parent {
    timeline: u32,
    #[serde(with = "zxid_text")]
    zxid: Zxid,
}

impl Claim {
    /// Creates a timeline by writing its `timeline.json`. Returns `false` if the timeline already exists.
    pub(crate) fn create(
        store: &Store,
        epoch: Epoch,
        parent: Option<(Epoch, Zxid)>,
        reason: &str,
    ) -> Result<bool> {
        let claim = Self {
            epoch: epoch.get(),
            parent: parent.map(|(timeline, zxid)| Parent { timeline: timeline.get(), zxid }),
            reason: reason.to_owned(),
            created: Clock::wall().millis(),
            hash: Hash::default(),
            is_missing: false,
        };
        store.create(&timeline_key(epoch, "timeline.json"), to_json(&claim))
    }

    /// Reads a timeline's `timeline.json`. Returns `None` if the timeline has no objects, since an
    /// interrupted attempt to create one can leave an empty directory. A timeline that has lost only this file
    /// can still be restored and continued.
    pub(crate) fn read(store: &Store, epoch: Epoch) -> Result<Option<Self>> {
        let key = timeline_key(epoch, "timeline.json");
        let Some(contents) = store.get(&key)? else {
            let others = store.list(timeline_key(epoch, "").trim_end_matches('/'), None)?;
            // If the listing has the claim, it was made just now.
            let is_unclaimed = others.is_empty() || others.iter().any(|object| object.key == key);
            return Ok((!is_unclaimed).then(|| Self {
                epoch: epoch.get(),
                parent: None,
                reason: "unknown, because timeline.json is missing".into(),
                created: others.iter().map(|object| object.modified.millis()).min().unwrap_or(0),
                hash: Hash::default(),
                is_missing: true,
            }));
        };
        let claim: Self =
            serde_json::from_slice(&contents).map_err(|e| Error::damaged(store.name(&key), e))?;
        if claim.epoch != epoch.get() {
            return Err(Error::damaged(store.name(&key), format!("it belongs to timeline {}", claim.epoch)));
        }
        Ok(Some(Self { hash: sha256(&[&contents]), ..claim }))
    }

    /// Returns the `timeline.json` of the timeline with the highest epoch.
    pub(crate) fn newest(store: &Store) -> Result<Option<Self>> {
        timelines(store)?.into_iter().rev().find_map(|epoch| Self::read(store, epoch).transpose()).transpose()
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Epoch::new(self.epoch)
    }

    pub(crate) fn parent(&self) -> Option<(Epoch, Zxid)> {
        self.parent.as_ref().map(|parent| (Epoch::new(parent.timeline), parent.zxid))
    }
}

/// Returns the first line of a signed record. The line includes the name of the stored object, so a record
/// copied to another name is invalid. The line never equals a checkpoint's first line, so a record cannot be
/// mistaken for a checkpoint.
fn record_origin(place: &Place, key: &str) -> String {
    format!("{RECORD_PREFIX}{}/{key}", place.archive)
}

/// Stores a signed record as a new object. The signed text has three lines: the object's name, the signer's
/// public key, and `value` as JSON.
pub(crate) fn create_record(place: &Place, key: &str, value: &impl Serialize, signer: &Signer) -> Result<()> {
    let json = serde_json::to_string(value).expect("records should serialize");
    let note = signer.sign(&format!("{}\n{}\n{json}\n", record_origin(place, key), signer.verifier()));
    place.store.create(key, note.into()).map(drop)
}

/// Parses a signed record and verifies the signature with the public key embedded in the record. The caller
/// decides whether to trust that key.
pub(crate) fn parse_record<T: DeserializeOwned>(
    place: &Place,
    key: &str,
    bytes: &[u8],
) -> Result<(T, Verifier)> {
    let parse = || {
        let note = Note::parse(str::from_utf8(bytes).ok()?)?;
        let mut lines = note.text.lines();
        let (origin, signer, json) = (lines.next()?, lines.next()?.parse().ok()?, lines.next()?);
        let is_valid = origin == record_origin(place, key) && note.is_signed_by(&signer);
        is_valid.then_some((serde_json::from_str(json).ok()?, signer))
    };
    parse().ok_or_else(|| Error::damaged(place.store.name(key), "its content does not match its signature"))
}
