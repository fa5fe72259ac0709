//! Tests a leader with a scripted follower that speaks like a release before 0.1.5.
//!
//! Test tags: slow

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use zabra_proto::{
    AckEpochData, FieldLimit, LearnerInfo, PROTOCOL_VERSION_EXTENDED, PacketKind, QuorumPacket,
    ReceivedPacket, SessionTouch, split_packet,
};
use zabra_types::{ServerId, Zxid};

use super::helpers::{has, voters, wait_until, write};

/// Follows a leader without storing anything, until the leader closes the link.
fn follow(mut link: TcpStream, id: u8, last: Zxid) {
    let info = LearnerInfo {
        server: Some(ServerId::new(id.into())),
        protocol_version: PROTOCOL_VERSION_EXTENDED,
        config_version: 0,
    };
    let mut reply = Some(QuorumPacket::learner_info(PacketKind::FollowerInfo, last.epoch(), &info));
    let (limit, mut inbox, mut chunk) = (FieldLimit::default(), Vec::new(), [0; 4096]);
    loop {
        let mut bytes = Vec::new();
        reply.take().inspect(|packet| packet.encode(&mut bytes));
        if link.write_all(&bytes).is_err() {
            return;
        }
        let Some(len) = split_packet(&inbox, limit).unwrap() else {
            match link.read(&mut chunk) {
                Ok(len @ 1..) => inbox.extend_from_slice(&chunk[..len]),
                _ => return,
            }
            continue;
        };
        let bytes: Vec<u8> = inbox.drain(..len).collect();
        let ReceivedPacket::Known(packet) = QuorumPacket::decode(&bytes.into(), limit).unwrap() else {
            continue;
        };
        reply = match packet.kind {
            PacketKind::LeaderInfo => Some(QuorumPacket::ack_epoch(last, AckEpochData(None))),
            PacketKind::NewLeader | PacketKind::Proposal => {
                Some(QuorumPacket::bare(PacketKind::Ack, packet.zxid))
            }
            PacketKind::Ping => Some(SessionTouch::ping_reply(packet.zxid, [])),
            _ => None,
        };
    }
}

#[test]
fn outdated_follower_is_refused_until_the_quorum_needs_it() {
    let mut ensemble = voters(3).with("initLimit", "120").with("failover.timeout", "30s").start().unwrap();
    let leader = ensemble.wait_leader().unwrap();
    let (outdated, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    ensemble.server_mut(outdated).stop().unwrap();
    write(ensemble.server(leader), "/before");
    let srvr =
        zabra_testkit::four_letter(ensemble.server(leader).addr(), "srvr", Duration::from_secs(30)).unwrap();
    let zxid = srvr.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).unwrap();
    let epoch = Zxid::from_raw(i64::from_str_radix(zxid, 16).unwrap()).epoch();

    let link = TcpStream::connect(("127.0.0.1", ensemble.member(leader).quorum_port())).unwrap();
    let follower = std::thread::spawn(move || follow(link, outdated, Zxid::new(epoch, 1)));
    let wait_for_log =
        |server, text: &str| wait_until(server, text, |it| it.log_tail(usize::MAX).contains(text));
    wait_for_log(
        ensemble.server(leader),
        "refusing a member that runs a release of Zabra before 0.1.5; upgrade it to 0.1.5 first, or stop everything",
    );

    ensemble.server(other).pause().unwrap();
    wait_for_log(ensemble.server(leader), "but the quorum depends on such members");
    write(ensemble.server(leader), "/after");
    assert!(has(ensemble.server(leader), "/after"));
    drop(ensemble);
    follower.join().unwrap();
}
