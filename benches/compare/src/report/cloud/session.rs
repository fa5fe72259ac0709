//! The requests of a mix in ZooKeeper's protocol, and their equivalents in etcd's.

use super::mix::{GUARD, Op, Shape};
use crate::etcd::{self, Connection, Progress, put_field};
use std::collections::HashMap;
use std::io;
use zabra_load::put_request;
use zabra_load::requests::{create, delete, get, set};
use zabra_proto::{Check, MultiOp, PathWatch, Request};

const NOTIFICATION: u32 = u32::MAX;
/// An event's path follows the reply header, the event type, the state and the path's length.
const EVENT_PATH_AT: usize = 28;
/// Field 8 of a `RangeRequest`, set to true.
const KEYS_ONLY: [u8; 2] = [8 << 3, 1];

/// A message from the server.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    Reply { id: u32, is_expected: bool },
    Changed(String),
}

/// The protocol state of a connection, without its socket.
pub(super) trait Session: Send {
    /// Queues a request, and returns the id that its reply will have.
    fn send(&mut self, shape: Shape, path: &str) -> io::Result<u32>;
    fn receive(&mut self, bytes: &[u8]) -> io::Result<Vec<Message>>;
    /// Takes the bytes to write to the socket.
    fn output(&mut self) -> Vec<u8>;
}

#[derive(Default)]
pub(super) struct ZooKeeperSession {
    last_xid: u32,
    in_flight: HashMap<u32, Shape>,
    inbox: Vec<u8>,
    out: Vec<u8>,
}

impl Session for ZooKeeperSession {
    fn send(&mut self, shape: Shape, path: &str) -> io::Result<u32> {
        let data = vec![b'y'; shape.size];
        let read = PathWatch { path: path.into(), watch: shape.watch };
        let request = match shape.op {
            Op::Get => Request::GetData(read),
            Op::Exists => Request::Exists(read),
            Op::Children => Request::GetChildren2(read),
            Op::Subscribe => get(path, true),
            Op::Set => set(path, &data),
            Op::Create => create(path, &data, 0),
            Op::Delete => delete(path),
        };
        let check = MultiOp::Check(Check { path: Some(GUARD.into()), version: -1 });
        let request = match request {
            Request::SetData(write) if shape.checked => Request::Multi(vec![check, MultiOp::SetData(write)]),
            Request::Create(write) if shape.checked => Request::Multi(vec![check, MultiOp::Create(write)]),
            Request::Delete(write) if shape.checked => Request::Multi(vec![check, MultiOp::Delete(write)]),
            single => single,
        };
        self.last_xid += 1;
        put_request(&mut self.out, self.last_xid as i32, &request);
        self.in_flight.insert(self.last_xid, shape);
        Ok(self.last_xid)
    }

    fn receive(&mut self, bytes: &[u8]) -> io::Result<Vec<Message>> {
        let word = |bytes: &[u8], at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let invalid = || io::Error::other("received a frame that is neither a reply nor a watch event");
        self.inbox.extend_from_slice(bytes);
        let mut messages = Vec::new();
        while let Some(frame) = word(&self.inbox, 0).and_then(|len| self.inbox[4..].get(..len as usize)) {
            let (id, error) = word(frame, 0).zip(word(frame, 12)).ok_or_else(invalid)?;
            messages.push(if id == NOTIFICATION {
                Message::Changed(
                    String::from_utf8_lossy(frame.get(EVENT_PATH_AT..).ok_or_else(invalid)?).into(),
                )
            } else {
                let shape = self.in_flight.remove(&id).ok_or_else(invalid)?;
                // Every result of a failed multi has the type -1.
                let has_failed = error != 0 || shape.checked && word(frame, 16) == Some(u32::MAX);
                Message::Reply { id, is_expected: has_failed == shape.fails }
            });
            let len = 4 + frame.len();
            self.inbox.drain(..len);
        }
        Ok(messages)
    }

    fn output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }
}

pub(super) struct EtcdSession {
    connection: Connection,
    in_flight: HashMap<u32, Shape>,
    /// The key of each watch stream.
    watches: HashMap<u32, String>,
}

impl EtcdSession {
    pub(super) fn new() -> Self {
        Self { connection: Connection::new(), in_flight: HashMap::new(), watches: HashMap::new() }
    }
}

impl Session for EtcdSession {
    fn send(&mut self, shape: Shape, path: &str) -> io::Result<u32> {
        let (method, message) = etcd_request(shape, path);
        let id = self.connection.call(method, &message, shape.op != Op::Subscribe)?;
        self.in_flight.insert(id, shape);
        if shape.op == Op::Subscribe {
            self.watches.insert(id, path.to_owned());
        }
        Ok(id)
    }

    fn receive(&mut self, bytes: &[u8]) -> io::Result<Vec<Message>> {
        self.connection.inbox.extend_from_slice(bytes);
        let mut messages = Vec::new();
        self.connection.receive_with(|id, progress| match (progress, self.watches.get(&id)) {
            (Progress::Data, None) => {}
            // The first message of a watch stream confirms the watch.
            (Progress::Data, Some(key)) => messages.push(match self.in_flight.remove(&id) {
                Some(_) => Message::Reply { id, is_expected: true },
                None => Message::Changed(key.clone()),
            }),
            (Progress::End { reply_len }, _) => {
                let is_complete = |shape: Shape| reply_len > if shape.is_write() { 0 } else { shape.size };
                messages.push(Message::Reply {
                    id,
                    is_expected: self.in_flight.remove(&id).is_some_and(is_complete),
                });
            }
        })?;
        Ok(messages)
    }

    fn output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.connection.out)
    }
}

fn etcd_request(shape: Shape, path: &str) -> (&'static str, Vec<u8>) {
    let field = |number, bytes: &[u8]| {
        let mut out = Vec::new();
        put_field(&mut out, number, bytes);
        out
    };
    let range = |keys: &[u8], options: &[u8]| (etcd::RANGE, [keys, &etcd::SERIALIZABLE, options].concat());
    let key = field(1, path.as_bytes());
    // The numbers are the fields of a `RequestOp`.
    let (method, number, write) = match shape.op {
        Op::Get => return range(&key, &[]),
        Op::Exists => return range(&key, &KEYS_ONLY),
        Op::Children => {
            // In ASCII, 0 follows the slash.
            let bounds = [field(1, format!("{path}/").as_bytes()), field(2, format!("{path}0").as_bytes())];
            return range(&bounds.concat(), &KEYS_ONLY);
        }
        Op::Subscribe => return (etcd::WATCH, field(1, &key)),
        Op::Set | Op::Create => (etcd::PUT, 2, [key, field(2, &vec![b'y'; shape.size])].concat()),
        Op::Delete => (etcd::DELETE, 3, key),
    };
    if !shape.checked && !shape.fails {
        return (method, write);
    }
    // This `Compare` tests whether the guard's version is greater than 0 or, to fail, equal to 0.
    let compare = [&[1 << 3, u8::from(!shape.fails)], &field(3, GUARD.as_bytes())[..], &[4 << 3, 0]].concat();
    (etcd::TXN, [field(1, &compare), field(2, &field(number, &write))].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_multi_and_watch_event_are_recognized_in_a_split_stream() {
        let mut session = ZooKeeperSession::default();
        let id = session.send(Shape { checked: true, ..Shape::of(Op::Set, 1) }, "/a").unwrap();
        let words = [20, id, 0, 0, 0, u32::MAX, 30, NOTIFICATION, 0, 0, 0, 3, 3, 2];
        let bytes = words.into_iter().flat_map(u32::to_be_bytes).chain(*b"/a");
        let messages: Vec<_> = bytes.flat_map(|byte| session.receive(&[byte]).unwrap()).collect();
        assert_eq!(messages, [Message::Reply { id, is_expected: false }, Message::Changed("/a".into())]);
    }
}
