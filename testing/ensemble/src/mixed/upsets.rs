//! Failure cases mixed into normal traffic: rejected requests, and requests whose outcome the client never
//! learns.

use zabra_proto::OpCode;
use zabra_testkit::{Body, MultiBuilder, RawRequest, Reply, open_acl};

use super::stage::MixedEnsemble;
use crate::Failure;
use crate::client::expect;

/// Returns two requests that the server rejects, with paths below the existing znode `root`. Both are still
/// written to the transaction log: one as a rolled-back multi with every kind of operation, and one as an
/// error transaction.
pub(super) fn refused(root: &str) -> [RawRequest; 2] {
    let create = |op, name: &str, flags, ttl_ms| {
        RawRequest::create_with(
            op,
            format!("{root}/{name}").as_str(),
            Some(b"undone"),
            Some(&open_acl()),
            flags,
            ttl_ms,
        )
    };
    let mut multi = MultiBuilder::new();
    multi
        .push(&create(OpCode::Create, "undone", 0, 0))
        .push(&create(OpCode::Create2, "undone-ephemeral-", 3, 0))
        .push(&create(OpCode::CreateContainer, "undone-container", 4, 0))
        .push(&create(OpCode::CreateTtl, "undone-ttl", 5, 1_000_000))
        .push(&RawRequest::path_and_number(OpCode::Check, root, -1))
        .push(&RawRequest::set_data(root, Some(b"undone"), -1))
        .push(&RawRequest::delete(format!("{root}/undone").as_str(), -1))
        .push(&RawRequest::delete(format!("{root}/missing").as_str(), -1))
        .push(&create(OpCode::Create, "never-tried", 0, 0));
    [multi.finish(OpCode::Multi), create(OpCode::Create, "missing/child", 0, 0)]
}

/// Checks that `replies` carry the error codes expected for the two failing requests built by [`refused`].
pub(super) fn expect_refused(replies: &[Reply]) -> Result<(), Failure> {
    const WANT: [i32; 9] = [0, 0, 0, 0, 0, 0, 0, -101, -2];
    let [multi, create] = replies else { return Err("expected exactly two replies".into()) };
    let errors: Vec<i32> = match &multi.body {
        Body::Results(results) => results.iter().filter(|r| r.done == 0).map(|result| result.err).collect(),
        other => return Err(format!("not the results of a multi: {other:?}").into()),
    };
    expect(errors == WANT && create.err == -101, || format!("refused with {errors:?} and {}", create.err))
}

impl MixedEnsemble {
    /// Kills the servers in `ids` while clients' write requests to those servers are still in flight.
    pub(super) fn kill_amid_writes(&mut self, ids: &[u8], root: &str) -> Result<(), Failure> {
        let mut clients = Vec::new();
        for id in ids {
            let mut client = self.connect(*id)?;
            let top = format!("{root}-amid-{id}");
            client.ok(&RawRequest::create(top.as_str(), b"", 0))?;
            clients.push((client, top));
        }
        for (client, top) in &mut clients {
            for number in 0..20 {
                client.send(&RawRequest::create(format!("{top}/{number}").as_str(), b"data", 0))?;
                refused(top).iter().try_for_each(|request| client.send(request))?;
            }
        }
        self.kill(ids)
    }
}
