//! Runs etcd with its default durability, and sends it the equivalents of the ZooKeeper workloads.

mod cluster;
mod grpc;

pub(crate) use cluster::{Cluster, command_line, version};
pub(crate) use grpc::{Connection, Progress};

use crate::filled::filled_node;
use grpc::{Calls, Count};
use std::io;
use std::net::SocketAddr;
use std::time::SystemTime;
use zabra_load::{Op, StopCondition, WorkloadSpec, node};

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
/// Field 7 of a `RangeRequest`, set to true. It asks for a read from the server's local data, as in ZooKeeper.
pub(crate) const SERIALIZABLE: [u8; 2] = [7 << 3, 1];
const PUTS_PER_TXN: usize = 100;

/// Appends a length-delimited Protocol Buffers field.
pub(crate) fn put_field(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    out.push(number << 3 | 2);
    let mut len = bytes.len();
    while len >= 0x80 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);
    out.extend_from_slice(bytes);
}

/// Appends a `PutRequest`.
fn put_request(out: &mut Vec<u8>, key: &str, value: &[u8]) {
    put_field(out, 1, key.as_bytes());
    put_field(out, 2, value);
}

/// Runs a workload on one connection to each of `addrs`. A create is a put of a new key.
pub(crate) fn drive(
    addrs: &[SocketAddr],
    depth: usize,
    spec: WorkloadSpec,
    until: StopCondition,
    on_measure: impl FnOnce(),
) -> io::Result<Count> {
    let keys: Vec<String> = (0..spec.nodes).map(node).collect();
    let value = vec![b'y'; spec.data_len];
    let mut rng = fastrand::Rng::with_seed(1);
    let mut created = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
    // A reply that is shorter than the value shows that the key was missing.
    let (method, reply_len_min) = if spec.op == Op::Get { (RANGE, spec.data_len) } else { (PUT, 1) };
    let next = |out: &mut Vec<u8>| {
        let key = &keys[rng.usize(..keys.len())];
        match spec.op {
            Op::Get => {
                put_field(out, 1, key.as_bytes());
                out.extend_from_slice(&SERIALIZABLE);
            }
            Op::Create => {
                created += 1;
                put_request(out, &format!("/bench/new/{created:x}"), &value);
            }
            _ => put_request(out, key, &value),
        }
        true
    };
    grpc::run(addrs, Calls { method, depth, reply_len_min, next }, until, on_measure)
}

/// Writes the keys that a workload reads and writes.
pub(crate) fn prepare(addr: SocketAddr, spec: WorkloadSpec) -> io::Result<()> {
    let value = vec![b'x'; spec.data_len];
    let mut keys = (0..spec.nodes).map(node);
    write_all(addr, PUT, |out| keys.next().map(|key| put_request(out, &key, &value)).is_some())
}

/// Writes `count` keys with the paths and the data of [`crate::filled::fill`].
pub(crate) fn fill(addr: SocketAddr, count: usize, data_len: usize) -> io::Result<()> {
    let value = vec![b'x'; data_len];
    let mut keys = (0..count).map(filled_node).peekable();
    write_all(addr, TXN, |out| {
        let more = keys.peek().is_some();
        for key in keys.by_ref().take(PUTS_PER_TXN) {
            let (mut put, mut operation) = (Vec::new(), Vec::new());
            put_request(&mut put, &key, &value);
            // These fields are `RequestOp.request_put` and `TxnRequest.success`.
            put_field(&mut operation, 2, &put);
            put_field(out, 2, &operation);
        }
        more
    })
}

fn write_all(addr: SocketAddr, method: &str, next: impl FnMut(&mut Vec<u8>) -> bool) -> io::Result<()> {
    let calls = Calls { method, depth: 32, reply_len_min: 1, next };
    match grpc::run(&[addr], calls, StopCondition::Done, || ())?.errors {
        0 => Ok(()),
        errors => Err(io::Error::other(format!("etcd refused {errors} writes"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn put_request_encodes_long_values_with_a_varint_length() {
        let mut out = Vec::new();
        put_request(&mut out, "k", &[7; 300]);
        assert_eq!(out[..7], [0x0a, 1, b'k', 0x12, 0xac, 0x02, 7]);
        assert_eq!(out.len(), 306);
    }
}
