//! Sends requests from many sessions, one small group of sessions (a wave) at a time.

use hdrhistogram::Histogram;
use std::io;
use std::ops::Range;
use zabra_load::{Engine, RequestClass, StopCondition, Workload, put_request};
use zabra_proto::Request;

/// The number of sessions that send requests at the same time, each with up to `WAVE_DEPTH` requests in
/// flight. The total stays below 1,000, because at that many outstanding requests ZooKeeper stops reading
/// from clients and sometimes fails to resume.
const WAVE: usize = 100;
pub(crate) const WAVE_DEPTH: usize = 8;

/// Runs a workload on one small group of sessions at a time, and returns the response latencies.
///
/// # Errors
/// Fails if a connection fails or a request returns an error.
pub(crate) fn in_waves<W: Workload>(
    held: &mut Engine,
    sessions: usize,
    workload: &mut W,
) -> io::Result<Histogram<u64>> {
    let mut latencies: Option<Histogram<u64>> = None;
    for from in (0..sessions).step_by(WAVE) {
        let mut wave = Wave { sessions: from..from + WAVE, workload };
        let sample = held.run(&mut wave, StopCondition::Done, || ())?;
        if sample.errors > 0 {
            return Err(io::Error::other(format!("{} requests failed", sample.errors)));
        }
        let sample = sample.latencies();
        match &mut latencies {
            Some(all) => all.add(&sample).map_err(io::Error::other)?,
            None => latencies = Some(sample),
        }
    }
    latencies.ok_or_else(|| io::Error::other("there are no sessions"))
}

/// A workload restricted to a range of connections.
struct Wave<'a, W> {
    sessions: Range<usize>,
    workload: &'a mut W,
}

impl<W: Workload> Workload for Wave<'_, W> {
    fn next(&mut self, connection: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        if self.sessions.contains(&connection) { self.workload.next(connection, xid, out) } else { None }
    }
}

/// A workload that sends the same requests once from each session.
pub(crate) struct Once {
    requests: Vec<Request<'static>>,
    sent: Vec<usize>,
}

impl Once {
    pub(crate) fn new(sessions: usize, requests: Vec<Request<'static>>) -> Self {
        Self { requests, sent: vec![0; sessions] }
    }
}

impl Workload for Once {
    fn next(&mut self, connection: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        let sent = &mut self.sent[connection];
        put_request(out, xid, self.requests.get(*sent)?);
        *sent += 1;
        Some(RequestClass::Read)
    }
}
