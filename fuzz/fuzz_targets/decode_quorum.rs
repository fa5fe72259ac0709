#![no_main]

use zabra_proto::{
    AckEpochData, FieldLimit, ForwardedRequest, Heartbeat, LearnerInfo, QuorumPacket, ReceivedPacket,
    RevalidateReply, RevalidateRequest, read_touches, split_packet,
};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let limit = FieldLimit(4096);
    let Ok(Some(len)) = split_packet(bytes, limit) else { return };
    let received = QuorumPacket::decode(&bytes[..len].to_vec().into(), limit)
        .expect("a packet that was split off can be decoded");
    let ReceivedPacket::Known(packet) = received else { return };
    let _ = Heartbeat::decode(&packet);
    let data = packet.data.as_deref();
    let _ = (LearnerInfo::decode(data), AckEpochData::decode(data), ForwardedRequest::decode(data));
    let _ = (RevalidateRequest::decode(data), RevalidateReply::decode(data), read_touches(data).count());
});
