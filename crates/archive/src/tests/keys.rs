//! Tests of members whose encryption settings differ.

use zabra_types::{Epoch, Zxid};

use super::archiver::restored_tree;
use super::support::{encrypt, five_pieces, zxid};
use crate::{Encryption, Role, State, generate_identity};

#[test]
fn member_without_recipients_refuses_an_encrypted_archive_in_every_role() {
    let (site, _) = five_pieces(encrypt);
    let before = site.open().checkpoint().unwrap();
    for role in [Role::Follower, Role::Leader] {
        let mut member = site.server("two");
        member.source.set_role(role);
        member.replicate(&site.entries(0, Zxid::ZERO));
        member.write(1);
        member.start();
        let status =
            member.wait("it refuses", |status| status.state == State::Refused && status.error.is_some());
        assert!(status.error.unwrap().contains("archive.endEncryption"));
        member.stop();
    }
    assert_eq!(site.open().checkpoint().unwrap(), before);
}

#[test]
fn restored_server_without_recipients_refuses_an_encrypted_archive() {
    let (site, _) = five_pieces(encrypt);
    let tree = restored_tree(Epoch::new(0));
    site.open()
        .claim_timeline(tree.last_zxid().epoch(), Some((Epoch::new(0), zxid(0, 4))), "a test")
        .unwrap();
    let mut server = site.server("new");
    server.source.replace(tree);
    server.start();
    assert_eq!(server.wait("it refuses", |status| status.state == State::Refused).pieces, 0);
}

#[test]
fn encrypted_base_alone_makes_the_archive_encrypted() {
    let (mut site, mut server) = five_pieces(|_, _| {});
    encrypt(&mut site, &mut server);
    server.start();
    server.wait("there is an encrypted base", |status| status.bases == 1);
    server.stop();
    server.options.recipients.clear();
    server.start();
    server.wait("it refuses", |status| status.state == State::Refused);
}

#[test]
fn pieces_that_another_member_wrote_with_other_keys_cause_a_new_base() {
    for recipients in [Vec::new(), vec![generate_identity().1]] {
        let (site, mut first) = five_pieces(encrypt);
        let mut second = site.server("two");
        second.replicate(&site.entries(0, Zxid::ZERO));
        let expected = if recipients.is_empty() { Encryption::Partial } else { Encryption::Full };
        (second.options.recipients, second.options.ends_encryption) = (recipients, true);
        let bases = site.files("0000000000/base");
        let written = second.write(2);
        second.start();
        second.wait("there is a base", |status| status.bases == 1);
        second.wait_archived();
        second.stop();
        // A member that crashed uploads no base.
        let added = site.files("0000000000/base").into_iter().filter(|file| !bases.contains(file));
        added.for_each(|file| std::fs::remove_file(file).unwrap());

        first.replicate(&written);
        first.write_piece(1);
        first.wait("there is a new base", |status| status.bases == 1);
        let (archive, end) = (site.open(), zxid(0, 18));
        let timeline = archive.timelines().unwrap().remove(0);
        assert_eq!(timeline.base_for(end).unwrap().zxid, end);
        assert_eq!(archive.encryption(&timeline).unwrap(), expected);
    }
}
