//! The archiver with changing leaders, faulty stores, gaps, restores and foreign archives.

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use zabra_proto::FieldLimit;
use zabra_storage::{TimelineOptions, begin_timeline, read_snapshot};
use zabra_testkit::eventually;
use zabra_tree::{Tree, TreeOptions};
use zabra_types::{Epoch, WallTime, Zxid};

use super::support::{Server, Site, encrypt, five_pieces, zxid};
use crate::testing::Fault;
use crate::{Archive, Error, Identities, Role, State, Store, StoreOptions, generate_identity};

/// Returns an empty tree whose epoch is far above `known_epoch`, as after a restore.
pub(crate) fn restored_tree(known_epoch: Epoch) -> Tree {
    let mut tree = Tree::new(TreeOptions::default());
    let time = WallTime::from_millis(0);
    let options = TimelineOptions { known_epoch, jitter: 0, time, replaced: None, keep_sessions: false };
    begin_timeline(&mut tree, options).unwrap();
    tree
}

fn follower(site: &Site, name: &str) -> Server {
    let server = site.server(name);
    server.source.set_role(Role::Follower);
    server
}

#[test]
fn ranges_of_archived_transactions_can_be_read_back() {
    let site = Site::new();
    let mut server = site.server("one");
    server.begin();
    let written: Vec<_> = (0..4).flat_map(|_| server.write_piece(3)).collect();
    let archive = site.open();
    for after in 0..=12 {
        for through in [after, after + 1, after + 3, 13] {
            let entries = archive.entries(Epoch::new(0), zxid(0, after), Some(zxid(0, through))).unwrap();
            let entries: Vec<_> = entries.map(Result::unwrap).collect();
            assert_eq!(entries, written[after as usize..through.min(12) as usize]);
        }
    }
    let verified = &site.assert_intact().timelines[0];
    assert_eq!((verified.transactions, verified.digests, verified.bases), (12, 12, 1));
    assert_eq!(fs::metadata(site.path("")).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn encrypted_pieces_of_several_chunks_are_intact() {
    let mut site = Site::new();
    let mut server = site.server("one");
    encrypt(&mut site, &mut server);
    server.begin();
    let write = |number: u32| {
        let mut data = vec![0; 140_000];
        fastrand::Rng::with_seed(number.into()).fill(&mut data);
        let entry = server.source.set(zxid(0, number), "/large", &data, None);
        server.wait_archived();
        entry
    };
    let written: Vec<_> = (1..=2).map(write).collect();
    assert!(site.entries(0, Zxid::ZERO) == written);
    site.assert_intact();
}

#[test]
fn base_snapshot_with_several_chunks_can_be_read_back() {
    let site = Site::new();
    let mut server = site.server("one");
    for number in 1..=5 {
        server.source.set(zxid(0, number), &format!("/large{number}"), &vec![7; 1_000_000], None);
    }
    server.begin();
    assert_eq!(site.files("0000000000/base").len(), 3);
    let archive = site.open();
    let timeline = archive.timelines().unwrap().remove(0);
    assert!(timeline.base_for(zxid(0, 4)).is_none());
    let base = timeline.base_for(zxid(0, 5)).unwrap();
    let reader = archive.read_base(base).unwrap();
    let loaded =
        read_snapshot(reader, Some(base.zxid), TreeOptions::default(), FieldLimit::default()).unwrap();
    assert_eq!((loaded.tree.digest(), loaded.len), (server.source.digest(), base.len));

    fs::remove_file(&site.files("0000000000/base")[1]).unwrap();
    let error = archive.read_base(base).unwrap().read_to_end(&mut Vec::new()).unwrap_err();
    assert!(error.to_string().contains("it is missing"), "{error}");
}

#[test]
fn archiver_writes_all_pending_transactions_before_it_stops() {
    let site = Site::new();
    let mut server = site.server("one");
    (server.options.interval, server.options.piece_len) = (Duration::from_secs(3600), 500);
    server.begin();
    let written = server.write(50);
    assert_eq!(server.stop().archived, Some(zxid(0, 50)));
    assert_eq!(site.entries(0, Zxid::ZERO), written);
    assert!(site.files("0000000000/log").len() > 5);
}

#[test]
fn full_piece_is_uploaded_before_the_interval_has_passed() {
    let site = Site::new();
    let mut server = site.server("one");
    (server.options.interval, server.options.piece_len) = (Duration::from_secs(3600), 500);
    server.begin();
    // The first upload is due at once, and starts the interval.
    server.write(1);
    server.wait_archived();
    server.write(50);
    server.wait("the full pieces are archived", |status| status.archived > Some(zxid(0, 30)));
    assert_eq!(server.stop().archived, Some(zxid(0, 51)));
    site.assert_intact();
}

#[test]
fn encrypted_archive_cannot_be_read_without_its_key() {
    let (site, _) = five_pieces(encrypt);
    assert_eq!(site.entries(0, Zxid::ZERO).len(), 15);
    assert_eq!(site.assert_intact().timelines[0].digests, 15);
    for file in [site.files("0000000000/log"), site.files("0000000000/base")].concat() {
        let text = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
        assert!(
            !["secret", "/node", "digest:", "zookeeper"].iter().any(|word| text.contains(word)),
            "{file:?}"
        );
    }

    let first_error = |identities| {
        let archive = Archive::open(site.store.clone(), identities).unwrap();
        assert!(archive.timelines().unwrap()[0].encrypted);
        archive.entries(Epoch::new(0), Zxid::ZERO, None).unwrap().next().unwrap().unwrap_err()
    };
    assert!(matches!(first_error(Identities::default()), Error::KeyNeeded));
    assert!(matches!(first_error(Identities::parse(&generate_identity().0).unwrap()), Error::WrongKey));
}

#[test]
fn new_leader_continues_archiving_where_the_previous_leader_stopped() {
    let site = Site::new();
    let (mut first, mut second) = (site.server("one"), follower(&site, "two"));
    first.begin();
    second.start();
    let mut written = first.write(5);
    second.replicate(&written);
    // A follower learns how far it may purge, and writes nothing.
    second.wait_archived();
    assert_eq!(second.wait("it stands by", |status| status.state == State::Standby).pieces, 0);

    first.source.set_role(Role::Inactive);
    second.source.set_role(Role::Leader);
    written.push(second.write_at(zxid(1, 1)));
    assert_eq!(second.wait_archived().bases, 0);
    assert_eq!(site.entries(0, Zxid::ZERO), written);
    assert_eq!(site.assert_intact().signers.len(), 2);
}

#[test]
fn new_member_without_a_log_reports_no_transactions_waiting_to_be_archived() {
    let (site, _) = five_pieces(|_, _| {});
    let mut member = follower(&site, "new");
    member.replicate(&site.entries(0, Zxid::ZERO));
    member.source.purge();
    member.start();
    assert_eq!(member.wait_archived().oldest_pending, None);
}

#[test]
fn member_archives_nothing_while_it_has_no_leader() {
    let site = Site::new();
    let mut server = site.server("one");
    server.source.set_role(Role::Inactive);
    server.write(3);
    server.start();
    server.wait("it stands by", |status| status.state == State::Standby);
    server.stop();
    assert!(!site.path("").exists());
}

#[test]
fn follower_takes_over_archiving_until_the_leader_resumes() {
    let site = Site::new();
    let (mut leader, mut second) = (site.server("one"), follower(&site, "two"));
    second.options.takeover = Duration::from_millis(200);
    second.begin();
    let mut written = leader.write(4);
    second.replicate(&written);
    second.wait_archived();

    leader.start();
    eventually("the follower yields", || {
        let entries = leader.write(1);
        leader.wait_archived();
        second.replicate(&entries);
        written.extend(entries);
        second.status().state == State::Standby
    });
    assert_eq!(site.entries(0, Zxid::ZERO), written);
    site.assert_intact();
}

#[test]
fn competing_writers_on_a_faulty_store_neither_lose_nor_duplicate_transactions() {
    let mut site = Site::new();
    let options = StoreOptions { timeout: Some(Duration::from_millis(250)), ..StoreOptions::default() };
    let patient = site.store.clone();
    site.store = Store::open(&patient.to_string(), &options).unwrap();
    let mut servers = ["one", "two", "three"].map(|name| site.server(name));
    servers[0].begin();
    servers[1..].iter_mut().for_each(Server::start);

    let (mut random, mut written) = (fastrand::Rng::with_seed(1), Vec::new());
    for _ in 0..120 {
        let entries = servers[0].write(random.usize(1..5));
        servers[1..].iter().for_each(|server| server.replicate(&entries));
        written.extend(entries);
        let faults = [Fault::None, Fault::None, Fault::None, Fault::Fail, Fault::Hang, Fault::LoseReplies];
        servers[random.usize(..3)].faults.set(random.choice(faults).unwrap());
        std::thread::sleep(Duration::from_millis(10));
    }
    for server in &mut servers {
        server.faults.set(Fault::None);
        assert_eq!(server.wait_archived().gaps, 0);
        server.stop();
    }
    site.store = patient;
    assert_eq!(site.entries(0, Zxid::ZERO), written);
    site.assert_intact();
}

#[test]
fn archiver_reports_a_store_outage_and_catches_up_afterwards() {
    for fault in [Fault::Fail, Fault::Hang, Fault::LoseReplies] {
        let mut site = Site::new();
        let patient = site.store.clone();
        let options = StoreOptions { timeout: Some(Duration::from_millis(200)), ..StoreOptions::default() };
        site.store = Store::open(&patient.to_string(), &options).unwrap();
        let mut server = site.server("one");
        server.begin();
        server.faults.set(fault);
        let written = server.write(3);
        let status = server.wait("it fails", |status| {
            status.state == State::Failing && status.error.is_some() && status.oldest_pending.is_some()
        });
        assert_eq!(status.archived, Some(Zxid::ZERO), "{fault:?}");
        assert_eq!(status.oldest_pending, Some(written[0].time));

        server.faults.set(Fault::None);
        server.wait_archived();
        server.wait("it recovers", |status| status.error.is_none() && status.oldest_pending.is_none());
        site.store = patient;
        assert_eq!(site.entries(0, Zxid::ZERO), written);
    }
}

#[test]
fn store_without_conditional_writes_is_refused() {
    let site = Site::new();
    let mut server = site.server("one");
    server.faults.set(Fault::Overwrite);
    server.start();
    let status = server.wait("it refuses", |status| status.state == State::Refused && status.error.is_some());
    assert!(status.error.unwrap().contains("conditional writes"));
    assert!(site.open().timelines().unwrap().is_empty());
}

#[test]
fn purging_unarchived_logs_causes_a_gap_and_a_new_base_snapshot() {
    let (site, mut server) = five_pieces(|_, _| {});
    server.write(5);
    server.source.purge();
    server.start();
    server.wait("there is a new base", |status| status.bases == 1 && status.gaps == 1);
    server.write_piece(2);

    let timeline = site.open().timelines().unwrap().remove(0);
    let spans: Vec<_> =
        timeline.spans.iter().map(|span| (span.after.counter(), span.last.counter())).collect();
    assert_eq!(spans, [(0, 15), (20, 22)]);
    let base_for = |counter| timeline.base_for(zxid(0, counter)).map(|base| base.zxid.counter());
    assert_eq!([15, 17, 21].map(base_for), [Some(0), None, Some(20)]);

    let items: Vec<_> = site.open().entries(Epoch::new(0), zxid(0, 14), None).unwrap().collect();
    let is_gap = matches!(items[1], Err(Error::Gap { after, resumes }) if (after, resumes) == (zxid(0, 15), zxid(0, 20)));
    assert!(is_gap && items.len() == 4 && items[3].is_ok(), "{items:?}");
    assert_eq!(site.assert_intact().timelines[0].gaps, [(zxid(0, 15), zxid(0, 20))]);
}

#[test]
fn follower_archives_the_transactions_that_are_missing_from_the_log_of_a_new_leader() {
    let site = Site::new();
    let (mut leader, mut second) = (site.server("one"), follower(&site, "two"));
    leader.source.set_role(Role::Leader);
    second.options.takeover = Duration::from_millis(100);
    leader.begin();
    let mut written = leader.write_piece(2);
    leader.stop();
    written.extend(leader.write(3));
    leader.source.purge();
    second.replicate(&written);

    leader.start();
    leader.wait("it waits", |status| status.state == State::Archiving);
    second.start();
    assert_eq!(leader.wait_archived().gaps, 0);
    assert_eq!(site.entries(0, Zxid::ZERO), written);
}

#[test]
fn leader_records_a_gap_in_the_archive_if_no_follower_supplies_the_missing_transactions() {
    let (_site, mut leader) = five_pieces(|_, server| server.source.set_role(Role::Leader));
    leader.options.takeover = Duration::from_millis(100);
    leader.write(1);
    leader.source.purge();
    leader.start();
    let status = leader.wait("there is a gap", |status| status.gaps == 1);
    assert_eq!(status.archived, Some(zxid(0, 16)));
}

#[test]
fn archiver_refuses_to_write_to_the_archive_of_another_ensemble() {
    let (site, _) = five_pieces(|_, _| {});
    let before = site.open().checkpoint().unwrap();
    type Prepare = fn(&Server);
    let cases: [(&str, Prepare); 4] = [
        ("but this server is at", |server| drop(server.write(3))),
        ("different transaction histories", |server| {
            // The fingerprint includes the time, which must differ from the first ensemble's.
            std::thread::sleep(Duration::from_millis(2));
            server.write(20);
        }),
        ("cannot tell", |server| {
            server.write(20);
            server.source.purge();
        }),
        ("cannot tell", |server| server.source.replace(restored_tree(Epoch::new(0)))),
    ];
    for (expected, prepare) in cases {
        let mut stranger = site.server("stranger");
        prepare(&stranger);
        stranger.start();
        let status =
            stranger.wait("it refuses", |status| status.state == State::Refused && status.error.is_some());
        assert_eq!(status.archived, None);
        assert!(status.error.as_ref().unwrap().contains(expected), "{status:?}");
        stranger.stop();
    }
    assert_eq!(site.open().checkpoint().unwrap(), before);
}

#[test]
fn server_resumes_archiving_after_an_operator_runs_the_command_in_its_error() {
    let (site, mut server) = five_pieces(|_, _| {});
    fs::remove_file(&server.options.state_file).unwrap();
    server.options.state_file.set_file_name(crate::STATE_FILE);
    server.write(1);
    server.source.purge();
    server.start();
    let error = server.wait("it refuses", |status| status.error.is_some()).error.unwrap();
    let command: Vec<_> = error.split_once("zabra archive adopt ").unwrap().1.split(' ').collect();
    let timeline = Epoch::new(command[2].parse().unwrap());
    crate::adopt(command[0].as_ref(), command[1], timeline).unwrap();
    server.wait_archived();
    assert_eq!(site.open().timelines().unwrap()[0].spans.len(), 2);
}

#[test]
fn restoring_a_running_server_starts_a_new_timeline_in_the_archive() {
    let site = Site::new();
    let mut server = site.server("one");
    server.begin();
    server.write_piece(3);
    let tree = restored_tree(Epoch::new(0));
    let start = tree.last_zxid();
    server.source.replace(tree);
    server.wait("there is a new base", |status| status.last_base.is_some_and(|(zxid, _)| zxid == start));
    let written = server.write_piece(2);

    let timelines = site.open().timelines().unwrap();
    assert_eq!((timelines[0].last_zxid(), timelines[0].spans.len()), (Some(zxid(0, 3)), 1));
    assert_eq!((timelines[1].epoch, timelines[1].parent), (start.epoch(), Some((Epoch::new(0), Zxid::NONE))));
    assert_eq!(site.entries(start.epoch().get(), start), written);
    site.assert_intact();
}

#[test]
fn server_archives_its_remaining_old_transactions_when_recovery_starts_a_new_timeline() {
    let (site, mut server) = five_pieces(|_, _| {});
    server.write(2);
    server.write_at(zxid(70_000, 1));
    server.begin();
    let timelines = site.open().timelines().unwrap();
    assert_eq!(timelines[0].last_zxid(), Some(zxid(0, 17)));
    assert_eq!(timelines[1].parent, Some((Epoch::new(0), zxid(0, 17))));
}

#[test]
fn new_archive_timeline_is_written_by_the_restored_server_and_old_servers_stop_archiving() {
    let (site, mut old) = five_pieces(|_, _| {});
    let archive = site.open();
    let tree = restored_tree(archive.highest_epoch().unwrap());
    let epoch = tree.last_zxid().epoch();
    archive.claim_timeline(epoch, Some((Epoch::new(0), zxid(0, 4))), "a test").unwrap();
    assert!(matches!(archive.claim_timeline(epoch, None, "again"), Err(Error::Superseded { .. })));

    old.write(1);
    old.start();
    old.wait("it is superseded", |status| status.state == State::Superseded);
    let mut new = site.server("new");
    new.source.replace(tree);
    new.begin();
    assert_eq!(new.status().timeline, Some(epoch));
    let timelines = archive.timelines().unwrap();
    assert_eq!((timelines[0].last_zxid(), timelines[1].reason.as_str()), (Some(zxid(0, 15)), "a test"));
}

#[test]
fn opening_an_archive_fails_with_a_reason_if_it_is_missing_or_its_format_is_too_new() {
    let site = Site::new();
    let open = || Archive::open(site.store.clone(), Identities::default()).unwrap_err();
    assert!(matches!(open(), Error::NotAnArchive { .. }));
    fs::create_dir(site.path("")).unwrap();
    fs::write(site.path("archive.json"), r#"{"format": 2}"#).unwrap();
    assert!(matches!(open(), Error::Version { found: 2, .. }));

    let mut server = site.server("one");
    server.start();
    server.wait("it refuses", |status| status.state == State::Refused);
    assert_eq!(site.files("").len(), 1);
}
