//! Tests of the archiver's own checks that the archive can be restored.

use std::fs;
use std::time::Duration;

use super::support::{Server, Site, encrypt, five_pieces, zxid};
use crate::Method;

const HOUR: Option<Duration> = Some(Duration::from_secs(3600));

type Prepare = fn(&mut Site, &mut Server);

const CASES: [(Prepare, Method); 3] = [
    (|_, _| {}, Method::Replay),
    (|_, server| server.options.replay_len_max = 100, Method::Decoding),
    (encrypt, Method::Hashes),
];

#[test]
fn intact_archive_is_verified_as_far_as_its_size_and_encryption_allow() {
    for (prepare, method) in CASES {
        let (_site, mut server) = five_pieces(prepare);
        server.options.verify_interval = HOUR;
        server.start();
        let status = server.wait("it is verified", |status| status.verified.is_some());
        let verified = status.verified.unwrap();
        assert_eq!((verified.zxid, verified.method, status.damages), (zxid(0, 15), method, 0));
    }
}

#[test]
fn verification_replaces_damaged_or_missing_data_with_a_new_base() {
    let damages: [fn(&Site); 4] = [
        |site| fs::remove_file(&site.files("0000000000/base")[0]).unwrap(),
        |site| fs::write(&site.files("0000000000/base")[0], "damage").unwrap(),
        |site| fs::remove_file(site.piece(2)).unwrap(),
        |site| {
            let mut bytes = fs::read(site.piece(3)).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            fs::write(site.piece(3), bytes).unwrap();
        },
    ];
    for (prepare, _) in CASES {
        let (original, stopped) = five_pieces(prepare);
        for damage in damages {
            let site = original.copy();
            damage(&site);
            let mut server = site.server("one");
            (server.source, server.options) = (stopped.source.clone(), stopped.options.clone());
            server.options.verify_interval = HOUR;
            server.start();
            let status = server.wait("it is verified", |status| status.verified.is_some());
            assert_eq!((status.damages, status.bases), (1, 1));
        }
    }
}

#[test]
fn verification_finds_a_transaction_that_does_not_match_the_base() {
    let (_site, mut server) = five_pieces(|_, _| {});
    // This transaction was prepared against another tree.
    server.replicate(&[crate::testing::MemorySource::new().set(zxid(0, 16), "/stray", b"", None)]);
    server.write_piece(1);
    server.stop();
    server.options.verify_interval = HOUR;
    server.start();
    server.wait("the damage is found", |status| status.damages == 1);
}
