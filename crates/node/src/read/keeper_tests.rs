//! Tests the listings and the multi-read that ZooKeeper does not have.

use super::tests::{CONN, Fixture, frames, reads, request};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use proptest::prelude::*;
use zabra_proto::{
    Check, Children, KeeperRead, List, ListFilter, Listing, MultiHeader, OpCode, Page, PageRequest,
    PathWatch, Reader, Subtree, Txn, TxnType, read_names,
};
use zabra_types::{Acl, KeeperError, Perms, WatcherType};

const PAGE_LEN_MAX: usize = 140;

fn send(fixture: &mut Fixture, op: OpCode, body: &[u8]) -> Result<Vec<u8>, KeeperError> {
    let (request, mut out, mut inserts) = (request(&fixture.identities, op, body), Vec::new(), Vec::new());
    let reads = reads(&fixture.tree);
    let error = reads
        .answer_extension(CONN, &request, PAGE_LEN_MAX, &mut fixture.watches, &mut out, &mut inserts)
        .error;
    assert!(inserts.iter().all(|insert| insert.at < out.len()), "the reply ends with shared data");
    for insert in inserts.iter().rev() {
        out.splice(insert.at..insert.at, insert.data.iter().copied());
    }
    let [(header, body)] = frames(&out).try_into().unwrap();
    assert_eq!(header.err, error.map_or(0, KeeperError::code));
    error.map_or(Ok(body), Err)
}

fn ask(fixture: &mut Fixture, read: &KeeperRead<'_>) -> Result<Vec<u8>, KeeperError> {
    let mut body = Vec::new();
    read.encode(&mut body);
    send(fixture, read.op(), &body)
}

fn ask_many(fixture: &mut Fixture, parts: &[KeeperRead<'_>]) -> Result<Vec<u8>, KeeperError> {
    let mut body = Vec::new();
    KeeperRead::encode_multi(parts, &mut body);
    send(fixture, OpCode::KeeperMultiRead, &body)
}

fn watched(path: &str) -> PathWatch<'_> {
    PathWatch { path: path.into(), watch: true }
}

fn list(path: &str, filter: ListFilter) -> List<'_> {
    List { parent: watched(path), filter, with_stat: false, with_data: false }
}

fn with_data(path: &str) -> KeeperRead<'_> {
    KeeperRead::ListWithData(List { with_stat: true, with_data: true, ..list(path, ListFilter::All) })
}

#[test]
fn filter_selects_children_but_the_stat_counts_all() {
    let mut fixture = Fixture::new();
    for (filter, name) in [(ListFilter::Persistent, "b"), (ListFilter::Ephemeral, "eph")] {
        let body = ask(&mut fixture, &KeeperRead::FilteredList(list("/open", filter))).unwrap();
        let children = Children::decode(&mut Reader::new(&body)).unwrap();
        assert_eq!((children.names, children.stat.num_children), (vec![name.into()], 2));
    }
    assert!(fixture.watches("/open", WatcherType::Children));
}

#[test]
fn listing_has_the_stat_and_data_of_each_name() {
    let mut fixture = Fixture::new();
    for n in 0..200 {
        let data = vec![n; if n % 50 == 49 { 20_000 } else { usize::from(n) }];
        fixture.create(&format!("/open/{n}"), Some(&data), &[Acl::world(Perms::ALL)], n % 2 == 0);
    }
    for (filter, count) in
        [(ListFilter::All, 202), (ListFilter::Persistent, 101), (ListFilter::Ephemeral, 101)]
    {
        let read =
            KeeperRead::ListWithData(List { with_stat: true, with_data: true, ..list("/open", filter) });
        let body = ask(&mut fixture, &read).unwrap();
        let listing = Listing::decode(&mut Reader::new(&body)).unwrap();
        assert_eq!(listing.children.names.len(), count);
        for (at, name) in listing.children.names.iter().enumerate() {
            let node = fixture.tree.get(&format!("/open/{name}")).unwrap();
            assert_eq!((listing.stats[at], listing.data[at]), (node.stat(), node.data()));
        }
    }
}

#[test]
fn listing_that_fails_halfway_leaves_the_other_parts_of_a_multi_read_intact() {
    let mut fixture = Fixture::new();
    fixture.create("/open/large", Some(&[7; 20_000]), &[Acl::world(Perms::ALL)], false);
    fixture.create("/open/secret", None, &[Acl::world(Perms::WRITE)], false);
    let get = KeeperRead::GetData(watched("/open/large"));
    let failing = ask_many(&mut fixture, &[get.clone(), with_data("/open"), get.clone()]).unwrap();
    let refused_at_once = ask_many(&mut fixture, &[get.clone(), with_data("/open/secret"), get]).unwrap();
    assert_eq!(failing, refused_at_once);
}

#[test]
fn unreadable_child_fails_a_listing_that_would_reveal_more_than_its_name() {
    let mut fixture = Fixture::new();
    assert_eq!(ask(&mut fixture, &with_data("/")), Err(KeeperError::NoAuth));
    let filtered = |filter| KeeperRead::FilteredList(list("/", filter));
    assert_eq!(ask(&mut fixture, &filtered(ListFilter::Ephemeral)), Err(KeeperError::NoAuth));
    assert!(!fixture.watches("/", WatcherType::Children));
    assert!(ask(&mut fixture, &filtered(ListFilter::All)).is_ok());
}

#[test]
fn recursive_listing_is_breadth_first_and_omits_unreadable_subtrees() {
    let mut fixture = Fixture::new();
    for path in ["/secret/hidden", "/open/b/deep"] {
        fixture.create(path, None, &[Acl::world(Perms::ALL)], false);
    }
    let mut paths = |path: &str, limit| -> Vec<String> {
        let body =
            ask(&mut fixture, &KeeperRead::ListRecursive(Subtree { path: path.into(), limit })).unwrap();
        read_names(&mut Reader::new(&body)).unwrap().iter().map(ToString::to_string).collect()
    };
    let all = paths("/", u32::MAX);
    assert_eq!(all.last().unwrap(), "/open/b/deep");
    assert!(all.contains(&"/open".into()) && !all.iter().any(|path| path.starts_with("/secret")));
    assert_eq!(paths("/", 3), all[..3]);
    assert_eq!(paths("/open/b", 9), ["/open/b/deep"]);
}

#[test]
fn failed_part_of_a_multi_read_keeps_its_type_and_has_no_body() {
    let mut fixture = Fixture::new();
    let parts = [
        KeeperRead::Exists(watched("/missing")),
        KeeperRead::GetData(watched("/secret")),
        KeeperRead::CheckNotExists(Check { path: Some("/open".into()), version: -1 }),
        KeeperRead::Exists(watched("/open")),
    ];
    let mut expected = Vec::new();
    for (op, err) in [(3, -101), (4, -102), (501, -110), (3, 0)] {
        MultiHeader { op, done: false, err }.encode(&mut expected);
    }
    expected.extend(fixture.stat("/open"));
    MultiHeader::END.encode(&mut expected);
    assert_eq!(ask_many(&mut fixture, &parts), Ok(expected));
    assert!(fixture.watches("/missing", WatcherType::Data) && !fixture.watches("/secret", WatcherType::Data));
}

#[test]
fn data_copied_by_failed_listings_counts_towards_the_limit() {
    let mut fixture = Fixture::new();
    for n in 0..20 {
        fixture.create(&format!("/null/{n}"), Some(&[7; 16_000]), &[Acl::world(Perms::ALL)], false);
    }
    fixture.create("/null/secret", None, &[Acl::world(Perms::WRITE)], false);
    assert!(ask_many(&mut fixture, &vec![with_data("/null"); 100]).is_ok());
    assert_eq!(ask_many(&mut fixture, &vec![with_data("/null"); 1000]), Err(KeeperError::BadArguments));
}

#[test]
fn check_not_exists_does_not_reveal_the_version_of_an_unreadable_node() {
    let check = |version| KeeperRead::CheckNotExists(Check { path: Some("/secret".into()), version });
    for (version, error) in
        [(-1, KeeperError::NodeExists), (0, KeeperError::NoAuth), (1, KeeperError::NoAuth)]
    {
        assert_eq!(ask(&mut Fixture::new(), &check(version)), Err(error));
    }
}

#[test]
fn reply_above_the_limit_is_an_error() {
    let mut fixture = Fixture::new();
    fixture.create("/open/large", Some(&vec![7; 1 << 20]), &[Acl::world(Perms::ALL)], false);
    for part in [with_data("/open"), KeeperRead::GetData(watched("/open/large"))] {
        assert_eq!(ask_many(&mut fixture, &vec![part; 1025]), Err(KeeperError::BadArguments));
    }
    assert!(!fixture.watches("/open", WatcherType::Children));
    for n in 0..65 {
        fixture.create(&format!("/null/{n}"), Some(&vec![7; 1 << 20]), &[Acl::world(Perms::ALL)], false);
    }
    assert_eq!(ask(&mut fixture, &with_data("/null")), Err(KeeperError::BadArguments));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(50))]

    #[test]
    fn pages_list_each_child_once_in_order_and_only_the_last_sets_the_watch(
        names in prop::collection::btree_map("[a-z]{1,60}", 0..4_usize, 0..30),
        max_returned in -1..6,
    ) {
        let mut fixture = Fixture::new();
        let mut expected: Vec<_> = names.iter().map(|(name, group)| (*group, name.as_str())).collect();
        expected.sort_unstable();
        // The children of one group are created by one transaction, so they have the same `czxid`.
        for group in expected.chunk_by(|a, b| a.0 == b.0) {
            let create = |(_, name): &(usize, &str)| {
                let (path, acl) = (format!("/null/{name}").into(), zabra_proto::AclList::OPEN);
                let record = zabra_proto::CreateTxn { path, data: None, acl, ephemeral: false, parent_cversion: -1 };
                zabra_proto::SubTxn { kind: TxnType::Create.code(), txn: Txn::Create(record) }
            };
            fixture.apply(TxnType::Multi, &Txn::Multi(group.iter().rev().map(create).collect()));
        }
        let (mut listed, mut next) = (Vec::new(), Some((-1, 0)));
        while let Some((min_czxid, czxid_offset)) = next {
            prop_assert!(!fixture.watches("/null", WatcherType::Children));
            let request = PageRequest { parent: watched("/null"), max_returned, min_czxid, czxid_offset };
            let body = ask(&mut fixture, &KeeperRead::Page(request)).unwrap();
            let page = Page::decode(&mut Reader::new(&body)).unwrap();
            let count = page.children.names.len();
            prop_assert!(count > 0 || names.is_empty());
            prop_assert!(count <= 1 || (count as i32 <= max_returned && 16 + body.len() < PAGE_LEN_MAX));
            listed.extend(page.children.names.iter().map(ToString::to_string));
            next = page.next;
        }
        prop_assert!(listed.iter().eq(expected.iter().map(|(_, name)| name)));
        prop_assert!(fixture.watches("/null", WatcherType::Children));
    }
}
