//! Parsers for the output of Ceph's programs. Each returns `None` for output that it does not understand.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use corral_model::PoolSpace;
use corral_planner::register::{Address, Register};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The number of bytes in a MiB.
const MIB: u64 = 1 << 20;

/// The number of years for which a blocklist entry must last to count as permanent.
const LASTING_YEARS: u32 = 10;

/// The maximum number of characters in the summary of an error.
const SUMMARY_CHARS_MAX: usize = 300;

fn json<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}

/// Parses `rados listomapkeys`. A key that this version does not know could name a writer, so it is an error.
pub(super) fn register(text: &str) -> Option<Register> {
    text.lines().map(|line| line.parse().ok()).collect()
}

#[derive(Deserialize)]
struct WithAddress {
    address: String,
}

fn addresses(clients: &[WithAddress]) -> BTreeSet<Address> {
    // An address that cannot be parsed cannot be registered either, so an open with it fails.
    clients.iter().filter_map(|client| client.address.parse().ok()).collect()
}

/// Parses `rbd status --format=json`.
pub(super) fn watchers(text: &str) -> Option<BTreeSet<Address>> {
    #[derive(Deserialize)]
    struct Status {
        watchers: Vec<WithAddress>,
    }
    json(text).map(|status: Status| addresses(&status.watchers))
}

/// Parses `rbd lock ls --format=json`.
pub(super) fn lock_owners(text: &str) -> Option<BTreeSet<Address>> {
    json(text).map(|locks: Vec<WithAddress>| addresses(&locks))
}

/// The blocklist of a Ceph cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Blocklist {
    /// The number of entries, including those for whole hosts.
    pub(super) entries: usize,
    /// The entries that last for decades.
    pub(super) lasting: BTreeSet<Address>,
    /// The other entries, each with the time at which it expires.
    pub(super) expiring: BTreeMap<Address, String>,
}

/// Parses `ceph osd dump --format=json`. Expiry times are compared with the time of the map's last change, so
/// that this host's clock does not matter.
pub(super) fn blocklist(text: &str) -> Option<Blocklist> {
    #[derive(Deserialize)]
    struct Map {
        modified: String,
        blocklist: BTreeMap<String, String>,
    }
    let year = |time: &str| time.split_once('-')?.0.parse::<u32>().ok();
    // Some releases of Ceph 18 print a pool's balance score as `inf`, which is not JSON.
    let text =
        [":inf", ":-inf", ":nan", ":-nan"].iter().fold(text.to_owned(), |text, it| text.replace(it, ":null"));
    let map: Map = json(&text)?;
    let horizon = year(&map.modified)?.checked_add(LASTING_YEARS)?;
    let mut list =
        Blocklist { entries: map.blocklist.len(), lasting: BTreeSet::new(), expiring: BTreeMap::new() };
    for (address, until) in map.blocklist {
        match address.parse() {
            Ok(address) if year(&until).is_some_and(|year| year > horizon) => list.lasting.extend([address]),
            Ok(address) => list.expiring.extend([(address, until)]),
            Err(_) => {}
        }
    }
    Some(list)
}

/// The identity and size of an image or snapshot.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Info {
    /// An id that stays the same when the image is renamed.
    pub(super) id: String,
    size: u64,
}

impl Info {
    pub(super) const fn size_mib(&self) -> u64 {
        self.size.div_ceil(MIB)
    }
}

/// Parses `rbd info --format=json`.
pub(super) fn info(text: &str) -> Option<Info> {
    json(text)
}

/// Parses `rbd ls --format=json`.
pub(super) fn names(text: &str) -> Option<Vec<String>> {
    json(text)
}

/// Parses `rbd snap ls --format=json`.
pub(super) fn snapshots(text: &str) -> Option<Vec<String>> {
    #[derive(Deserialize)]
    struct Snapshot {
        name: String,
    }
    json(text).map(|all: Vec<Snapshot>| all.into_iter().map(|snapshot| snapshot.name).collect())
}

/// A range of an image that has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) bytes: Range<u64>,
    /// Whether Ceph has removed the range's data. Other ranges may hold zeros too.
    pub(crate) is_hole: bool,
}

/// Parses `rbd diff --format=json`.
pub(super) fn changes(text: &str) -> Option<Vec<Change>> {
    #[derive(Deserialize)]
    struct Extent {
        offset: u64,
        length: u64,
        #[serde(default)]
        exists: serde_json::Value,
    }
    let change = |Extent { offset, length, exists }| {
        let end = offset.checked_add(length).filter(|end| *end < 1 << 63)?;
        Some(Change { bytes: offset..end, is_hole: exists == "false" })
    };
    json::<Vec<Extent>>(text)?.into_iter().map(change).collect()
}

/// An image in Ceph's trash.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Trashed {
    pub(super) id: String,
    pub(super) name: String,
    source: String,
}

/// Parses `rbd trash ls --long --format=json`, and returns the images that `rbd rm` moved to the trash because
/// they had clones. An administrator may want to restore any other image.
pub(super) fn trashed_parents(text: &str) -> Option<Vec<Trashed>> {
    let is_id = |id: &str| !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
    let all: Vec<Trashed> = json(text)?;
    Some(all.into_iter().filter(|it| it.source == "USER_PARENT" && is_id(&it.id)).collect())
}

/// Returns a pool's stored plus available MiB from `ceph df --format=json`. Without a manager daemon, Ceph
/// lists no pools.
pub(super) fn capacity_mib(text: &str, pool: &str) -> Option<u64> {
    let report: serde_json::Value = json(text)?;
    let stats = &report["pools"].as_array()?.iter().find(|it| it["name"] == pool)?["stats"];
    let bytes = stats["stored"].as_u64()?.checked_add(stats["max_avail"].as_u64()?)?;
    Some(bytes / MIB).filter(|mib| *mib > 0)
}

/// Returns the space of a pool from `ceph df detail --format=json`. `max_avail` ignores the pool's quota.
pub(super) fn space(text: &str, pool: &str) -> Option<PoolSpace> {
    let report: serde_json::Value = json(text)?;
    let stats = &report["pools"].as_array()?.iter().find(|it| it["name"] == pool)?["stats"];
    let (stored, available) = (stats["stored"].as_u64()?, stats["max_avail"].as_u64()?);
    let quota = stats["quota_bytes"].as_u64().filter(|bytes| *bytes > 0);
    let free = quota.map_or(available, |quota| available.min(quota.saturating_sub(stored)));
    let size = stored.saturating_add(free);
    (size > 0).then_some(PoolSpace { size_mib: size / MIB, free_mib: free / MIB })
}

/// Returns the last progress in the stderr of `rbd`, such as `Image flatten: 12% complete...`.
pub(super) fn percent(text: &str) -> Option<u8> {
    let (before, _) = text.rsplit_once("% complete")?;
    before.rsplit(' ').next()?.parse().ok().filter(|percent| *percent <= 100)
}

/// Returns the lines of a program's stderr without progress, and without the log lines that start with a time.
fn messages(text: &str) -> impl Iterator<Item = &str> {
    let is_message =
        |line: &&str| !line.contains("% complete") && line.starts_with(|it: char| !it.is_ascii_digit());
    text.split(['\n', '\r']).map(str::trim).filter(is_message)
}

/// Returns the last error number in a program's stderr, written `(2)` or `[errno 2]`.
pub(super) fn errno(text: &str) -> Option<i32> {
    let between =
        |line: &str, open: &str, close: char| line.split_once(open)?.1.split_once(close)?.0.parse().ok();
    messages(text)
        .filter_map(|line| between(line, "[errno ", ']').or_else(|| between(line, ": (", ')')))
        .last()
}

/// Returns a program's error messages as one line that is the same for each repetition of the error.
pub(super) fn summary(text: &str) -> Option<String> {
    let lines: Vec<_> = messages(text).map(|line| line.trim_start_matches("rbd: ")).collect();
    (!lines.is_empty()).then(|| lines.join("; ").chars().take(SUMMARY_CHARS_MAX).collect())
}

/// Runs all parsers of Ceph's output on `bytes`. This is the entry point of the fuzz target.
#[doc(hidden)]
pub fn fuzz_ceph_output(bytes: &[u8]) {
    let text = &*String::from_utf8_lossy(bytes);
    for key in register(text).unwrap_or_default() {
        assert_eq!(key.to_string().parse(), Ok(key));
    }
    let clients = watchers(text).into_iter().chain(lock_owners(text)).flatten();
    for address in clients.chain(blocklist(text).into_iter().flat_map(|list| list.lasting)) {
        assert_ne!(address.nonce, 0);
    }
    let _ = (info(text).map(|info| info.size_mib()), names(text), capacity_mib(text, "corral"));
    let _ = space(text, "corral").map(PoolSpace::free_percent);
    assert!(changes(text).iter().flatten().all(|change| change.bytes.start <= change.bytes.end));
    let _ = (snapshots(text), percent(text), errno(text), summary(text), trashed_parents(text));
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr};

    use corral_model::{Epoch, HostId};
    use corral_planner::register::{Holder, Key};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    const STATUS: &str = r#"{"watchers":[{"address":"10.99.0.9:0/3894774082","client":4140,"cookie":1397}]}"#;
    const LOCKS: &str = r#"[{"id":"auto 139660","locker":"client.4220","address":"[fd00::1]:0/24628"}]"#;
    const MAP: &str = r#"
{"epoch":15,"modified":"2026-12-31T23:40:11.446049+0000","blocklist":{"10.0.0.1:0/1":"2027-01-01T00:40:11.818266+0000","10.0.0.1:0/2":"2058-09-04T01:26:49.365370+0000","10.0.0.7:0/0":"2058-09-04T01:26:49.365370+0000"},"range_blocklist":{}}"#;
    const INFO: &str = r#"{"name":"a","id":"102634522e7e","size":67108865,"objects":17,"order":22}"#;
    const TRASH: &str =
        r#"[{"id":"10a1","name":"a","source":"USER"},{"id":"10b2","name":"b","source":"USER_PARENT"}]"#;
    const USAGE: &str =
        r#"{"pools":[{"name":"corral","id":1,"stats":{"stored":1048576,"max_avail":3145728}}]}"#;
    const ERROR: &str = "\rRemoving image: 0% complete...failed.\n2026-12-26T23:40:16.866+0000 7f21 -1 librbd: (5) x\n\
                         rbd: delete error: (2) No such file or directory\n";

    fn address(text: &str) -> Address {
        text.parse().unwrap()
    }

    #[test]
    fn output_of_ceph_16_is_understood() {
        assert_eq!(watchers(STATUS), Some([address("10.99.0.9:0/3894774082")].into()));
        assert_eq!(lock_owners(LOCKS), Some([address("[fd00::1]:0/24628")].into()));
        assert_eq!(info(INFO).map(|info| info.size_mib()), Some(65));
        assert_eq!((capacity_mib(USAGE, "corral"), capacity_mib(USAGE, "other")), (Some(4), None));
        for (quota, percent) in [(0, 75), (1 << 30, 75), (2 << 20, 50), (1000, 0)] {
            let usage = USAGE.replace("3145728", &format!(r#"3145728,"quota_bytes":{quota}"#));
            assert_eq!(space(&usage, "corral").map(PoolSpace::free_percent), Some(percent));
        }
        assert_eq!(percent("\rImage flatten: 6% complete...\rImage flatten: 12% complete...\rIma"), Some(12));
        assert_eq!(errno(ERROR), Some(2));
        assert_eq!(errno("[errno 110] RADOS timed out (error connecting to the cluster)"), Some(110));
        assert_eq!(summary(ERROR).unwrap(), "delete error: (2) No such file or directory");
    }

    #[test]
    fn image_that_an_administrator_moved_to_the_trash_is_not_listed_for_removal() {
        let ids: Vec<_> = trashed_parents(TRASH).unwrap().into_iter().map(|it| it.id).collect();
        assert_eq!(ids, ["10b2"]);
    }

    #[test]
    fn blocklist_entry_for_an_hour_does_not_count_as_lasting_even_across_new_year() {
        let list = blocklist(MAP).unwrap();
        assert_eq!((list.entries, list.lasting), (3, [address("10.0.0.1:0/2")].into()));
        assert_eq!(list.expiring.into_keys().collect::<Vec<_>>(), [address("10.0.0.1:0/1")]);
    }

    #[test]
    fn blocklist_is_found_in_a_map_with_numbers_that_are_not_json() {
        let pools = r#""pools":[{"read_balance":{"score_acting":inf,"score_stable":-nan}}],"epoch""#;
        assert_eq!(blocklist(&MAP.replace(r#""epoch""#, pools)).unwrap(), blocklist(MAP).unwrap());
    }

    #[test]
    fn unknown_output_is_never_read_as_an_empty_list() {
        assert_eq!(register("1 closed\n2 somebody\n"), None);
        assert_eq!((watchers("{}"), watchers(""), lock_owners("{}")), (None, None, None));
        assert_eq!(blocklist(r#"{"modified":"2026-01-01"}"#), None);
    }

    fn any_address() -> impl Strategy<Value = Address> {
        (any::<IpAddr>(), any::<u16>(), 1..=u32::MAX)
            .prop_map(|(ip, port, nonce)| Address { socket: SocketAddr::new(ip, port), nonce })
    }

    fn any_key() -> impl Strategy<Value = Key> {
        let host = any::<[u8; 16]>().prop_map(|bytes| Holder::Host(HostId::from_bytes(bytes)));
        let holder = prop_oneof![host, Just(Holder::Closed), any_address().prop_map(Holder::Writer)];
        (any::<u64>(), holder).prop_map(|(epoch, holder)| Key { epoch: Epoch(epoch), holder })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn register_round_trips(keys in prop::collection::btree_set(any_key(), 0..8)) {
            let text: String = keys.iter().map(|key| format!("{key}\n")).collect();
            prop_assert_eq!(register(&text), Some(keys));
        }

        #[test]
        fn watchers_round_trip(addresses in prop::collection::btree_set(any_address(), 0..8)) {
            let list: Vec<_> = addresses.iter().map(|it| json!({ "address": it.to_string() })).collect();
            prop_assert_eq!(watchers(&json!({ "watchers": list }).to_string()), Some(addresses));
        }

        #[test]
        fn damaged_output_causes_no_panic(
            sample in prop::sample::select(&[STATUS, LOCKS, MAP, INFO, TRASH, USAGE, ERROR, "7 10.0.0.1:0/5\n8 closed\n"][..]),
            changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4),
            length: prop::sample::Index,
        ) {
            let mut bytes = sample.as_bytes().to_vec();
            for (at, byte) in changes {
                *at.get_mut(&mut bytes) = byte;
            }
            fuzz_ceph_output(&bytes);
            fuzz_ceph_output(&bytes[..length.index(bytes.len())]);
        }
    }
}
