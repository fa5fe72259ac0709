//! A workload that sends random requests to a benchmark tree of any size. The tree must have been created by
//! [`fill`](crate::fill).

use crate::engine::{RequestClass, Workload};
use crate::requests::{get, set};
use crate::wire::put_request;
use crate::workload::filled_node;
use fastrand::Rng;

/// A workload that reads and writes random znodes. Paths are generated on demand, so the load generator's
/// speed and memory use do not depend on the number of znodes.
#[derive(Clone, Debug)]
pub struct RandomAccess {
    nodes: usize,
    read_percent: usize,
    data: Vec<u8>,
    rng: Rng,
}

impl RandomAccess {
    /// Creates a workload over `nodes` znodes with `read_percent` percent reads. Each write stores `data_len`
    /// bytes.
    pub fn new(nodes: usize, read_percent: usize, data_len: usize) -> Self {
        Self { nodes, read_percent, data: vec![b'y'; data_len], rng: Rng::with_seed(1) }
    }
}

impl Workload for RandomAccess {
    fn next(&mut self, _: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        let path = filled_node(self.rng.usize(..self.nodes));
        if self.rng.usize(..100) < self.read_percent {
            put_request(out, xid, &get(path, false));
            Some(RequestClass::Read)
        } else {
            put_request(out, xid, &set(path, &self.data));
            Some(RequestClass::Write)
        }
    }
}
