//! The final comparison: every znode's `Stat`, data and ACL, and the servers' metrics.

use crate::plan::{Call, Handshake, Request};
use crate::run::{Pair, StopReason};
use crate::side::{DUMP_SLOT, ServerMessage, Side};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use zabra_proto::OpCode;
use zabra_testkit::{Blob, Body, four_letter};

/// The `mntr` metrics that must be equal on both servers after the same requests. The approximate data size
/// is excluded because ZooKeeper's value is inaccurate: it ignores updates to quota usage znodes, but
/// subtracts their full size when they are deleted.
const COMPARED_METRICS: &[&str] = &[
    "zk_znode_count",
    "zk_ephemerals_count",
    "zk_watch_count",
    "zk_global_sessions",
    "zk_num_alive_connections",
];

/// How long to wait for the two servers' `mntr` metrics to become equal. They can differ until both servers
/// have noticed dropped connections.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLE_INTERVAL: Duration = Duration::from_millis(20);

/// Compares the trees node by node.
pub(crate) fn compare_trees(pair: &mut Pair) -> Result<(), StopReason> {
    pair.connect(DUMP_SLOT, &Handshake::ordinary())?;
    let auth = Request::Auth(Blob(Some(b"digest".to_vec())), Blob(Some(b"super:secret".to_vec())));
    pair.batch(DUMP_SLOT, &[Call::plain(auth)])?;
    let mut open: BTreeSet<Vec<u8>> = BTreeSet::from([b"/".to_vec()]);
    while let Some(path) = open.pop_first() {
        let some = Blob(Some(path.clone()));
        let calls = [
            Call::plain(Request::Read(OpCode::GetChildren2, some.clone(), false)),
            Call::plain(Request::Read(OpCode::GetData, some.clone(), false)),
            Call::plain(Request::Path(OpCode::GetAcl, some.clone())),
            Call::plain(Request::Path(OpCode::GetAllChildrenNumber, some)),
        ];
        let responses = pair.batch(DUMP_SLOT, &calls)?;
        let Some(ServerMessage::Reply(reply)) = responses[0].messages.first() else { continue };
        let Body::NamesStat(Some(names), _) = &reply.body else { continue };
        for name in names.iter().filter_map(|name| name.0.as_deref()) {
            let parent = if path == b"/" { &[][..] } else { &path[..] };
            open.insert([parent, b"/", name].concat());
        }
    }
    Ok(())
}

/// Compares the servers' `mntr` metrics.
pub(crate) fn compare_metrics(pair: &Pair) -> Result<(), StopReason> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let [left, right] = pair.sides().each_ref().map(read_metrics);
        if left == right {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(pair.mismatch("mntr at the end".into(), format!("{left:?}"), format!("{right:?}")));
        }
        std::thread::sleep(SETTLE_INTERVAL);
    }
}

fn read_metrics(side: &Side) -> BTreeMap<String, String> {
    let answer = four_letter(side.addr(), "mntr", Duration::from_secs(10)).unwrap_or_default();
    answer
        .lines()
        .filter_map(|line| line.split_once('\t'))
        .filter(|(key, _)| COMPARED_METRICS.contains(key))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}
