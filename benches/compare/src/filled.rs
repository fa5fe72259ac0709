//! Fills a server with a benchmark tree of any size, and sends random requests to that tree.

use fastrand::Rng;
use std::io;
use std::net::SocketAddr;
use zabra_load::requests::{create, get, multi_create, set};
use zabra_load::{
    Engine, Op, Queue, ROOT, RequestClass, StopCondition, Workload, WorkloadSpec, prepare, put_request,
};
use zabra_proto::Request;

/// The number of znodes per parent in the large benchmark tree that `fill` creates.
const DIRECTORY_LEN: usize = 1000;
/// The number of creates per multi request when populating the benchmark tree.
const FILL_MULTI_LEN: usize = 100;

/// Creates `count` empty znodes directly under `/bench`, for the built-in workloads to read and write.
pub(crate) fn fill_flat(addr: SocketAddr, count: usize) -> io::Result<()> {
    prepare(addr, WorkloadSpec { nodes: count, data_len: 0, ..WorkloadSpec::of(Op::Get) })
}

/// Returns the path of znode `n` in a tree created by [`fill`]. It has at least 27 bytes: `/bench/fill/d00000/n0000000`.
pub(crate) fn filled_node(n: usize) -> String {
    format!("{}/n{n:07}", filled_directory(n / DIRECTORY_LEN))
}

fn filled_directory(n: usize) -> String {
    format!("{ROOT}/fill/d{n:05}")
}

/// Returns the ancestors of the first `count` znodes of the benchmark tree. Each parent comes before its children.
fn filled_parents(count: usize) -> impl Iterator<Item = String> {
    let directories = (0..count.div_ceil(DIRECTORY_LEN)).map(filled_directory);
    [ROOT.to_owned(), format!("{ROOT}/fill")].into_iter().chain(directories)
}

/// Creates `count` znodes of `data_len` bytes, 1,000 per parent.
pub(crate) fn fill(addr: SocketAddr, count: usize, data_len: usize) -> io::Result<()> {
    let mut engine = Engine::connect(addr, 1, 8)?;
    let parents = filled_parents(count).map(|path| create(path, b"", 0));
    engine.run(&mut Queue { requests: parents }, StopCondition::Done, || ())?;
    let data = vec![b'x'; data_len];
    let multis = (0..count).step_by(FILL_MULTI_LEN).map(|from| {
        let nodes = from..(from + FILL_MULTI_LEN).min(count);
        Request::Multi(nodes.map(|n| multi_create(filled_node(n), &data)).collect())
    });
    let sample = engine.run(&mut Queue { requests: multis }, StopCondition::Done, || ())?;
    if sample.errors > 0 {
        return Err(io::Error::other(format!(
            "{} requests failed while filling the tree with the benchmark's znodes",
            sample.errors
        )));
    }
    Ok(())
}

/// A workload that reads and writes random znodes. Paths are generated on demand, so the load generator's
/// speed and memory use do not depend on the number of znodes.
#[derive(Clone, Debug)]
pub(crate) struct RandomAccess {
    nodes: usize,
    read_percent: usize,
    data: Vec<u8>,
    rng: Rng,
}

impl RandomAccess {
    /// Creates a workload over `nodes` znodes with `read_percent` percent reads. Each write stores `data_len`
    /// bytes.
    pub(crate) fn new(nodes: usize, read_percent: usize, data_len: usize) -> Self {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_tree_lists_parents_before_their_children() {
        let parents: Vec<String> = filled_parents(1001).collect();
        assert_eq!(parents, ["/bench", "/bench/fill", "/bench/fill/d00000", "/bench/fill/d00001"]);
        let mut made = std::collections::HashSet::from([String::new()]);
        for path in filled_parents(3000).chain((0..3000).map(filled_node)) {
            let parent = path.rsplit_once('/').unwrap().0.to_owned();
            assert!(made.contains(&parent), "{path} has no parent");
            assert!(made.insert(path), "duplicate path below {parent}");
        }
    }
}
