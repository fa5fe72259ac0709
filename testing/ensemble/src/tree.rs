//! Reads and compares the full trees of servers.

use std::collections::BTreeMap;

use zabra_proto::OpCode;
use zabra_testkit::{AclRow, Blob, Body, RawRequest};
use zabra_types::Stat;

use crate::Failure;
use crate::client::{Client, expect};

/// Number of znodes read per pipelined batch.
const BATCH: usize = 200;

/// A znode's data, `Stat` and ACL.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    data: Blob,
    stat: Stat,
    acl: Option<Vec<AclRow>>,
}

/// All znodes by path, except the `/zookeeper` subtree, which is specific to each server.
pub(crate) type Tree = BTreeMap<String, Node>;

/// Reads the whole tree through `client`.
pub(crate) fn read(client: &mut Client) -> Result<Tree, Failure> {
    let mut tree = Tree::new();
    let mut ahead = vec!["/".to_owned()];
    while !ahead.is_empty() {
        let batch: Vec<String> = ahead.drain(ahead.len().saturating_sub(BATCH)..).collect();
        let requests: Vec<RawRequest> = batch.iter().flat_map(|path| read_requests(path)).collect();
        let replies = client.call_all(&requests)?;
        for (path, replies) in batch.into_iter().zip(replies.chunks(3)) {
            let [data, acl, names] = replies else { return Err("expected three replies per node".into()) };
            let (Body::DataStat(data, stat), Body::AclStat(acl, _), Body::Names(Some(names))) =
                (&data.body, &acl.body, &names.body)
            else {
                return Err(format!("{path} cannot be read: {replies:?}").into());
            };
            for name in names {
                let name = String::from_utf8_lossy(name.0.as_deref().unwrap_or_default());
                let child = format!("{}/{name}", path.trim_end_matches('/'));
                if child != "/zookeeper" {
                    ahead.push(child);
                }
            }
            tree.insert(path, Node { data: data.clone(), stat: *stat, acl: acl.clone() });
        }
    }
    Ok(tree)
}

fn read_requests(path: &str) -> [RawRequest; 3] {
    [
        RawRequest::read(OpCode::GetData, path, false),
        RawRequest::path(OpCode::GetAcl, path),
        RawRequest::read(OpCode::GetChildren, path, false),
    ]
}

/// Checks that two data trees are equal, and fails at the first znode that differs. Each tree is paired with
/// a name for the error message.
pub(crate) fn expect_same(here: (&str, &Tree), there: (&str, &Tree)) -> Result<(), Failure> {
    for path in here.1.keys().chain(there.1.keys()) {
        let (one, other) = (here.1.get(path), there.1.get(path));
        expect(one == other, || format!("{path} is {one:?} at {}, but {other:?} at {}", here.0, there.0))?;
    }
    Ok(())
}
