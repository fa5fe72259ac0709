//! A client with 64-bit xids, and the checks that run with it against each kind of server.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use zabra_proto::{OpCode, Put, Reader};
use zabra_testkit::RawRequest;

pub(crate) struct Xid64Client(TcpStream);

/// Returns ClickHouse's connect request, whose length prefix is one too small.
pub(crate) fn connect_request(compression: bool) -> Vec<u8> {
    let mut out = vec![0, 0, 0, 45, 0, 0, 0, 11, compression.into()];
    out.put_i64(0);
    out.put_i32(30_000);
    out.put_i64(0);
    out.put_buffer(Some(&[0; 16]));
    out.put_bool(true);
    out
}

pub(crate) fn frame(xid: i64, request: &RawRequest) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_buffer(Some(&[&xid.to_be_bytes()[..], &request.op.to_be_bytes(), &request.body].concat()));
    out
}

impl Xid64Client {
    pub(crate) fn open(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        Self(stream)
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).unwrap();
    }

    fn receive(&mut self) -> Vec<u8> {
        let mut len = [0; 4];
        self.0.read_exact(&mut len).unwrap();
        let mut payload = vec![0; u32::from_be_bytes(len) as usize];
        self.0.read_exact(&mut payload).unwrap();
        payload
    }

    /// Reads the connect response and returns its protocol version.
    pub(crate) fn granted_version(&mut self) -> i32 {
        let response = self.receive();
        assert_eq!(response.len(), 37);
        Reader::new(&response).i32("version").unwrap()
    }

    /// Checks the header of the next reply and returns its body.
    pub(crate) fn expect_reply(&mut self, xid: i64, error: i32) -> Vec<u8> {
        let reply = self.receive();
        assert_eq!((&reply[..8], &reply[16..20]), (&xid.to_be_bytes()[..], &error.to_be_bytes()[..]));
        reply[20..].to_vec()
    }

    fn call(&mut self, xid: i64, request: &RawRequest, error: i32) {
        self.send(&frame(xid, request));
        self.expect_reply(xid, error);
    }

    pub(crate) fn expect_close(&mut self) {
        assert_eq!(self.0.read(&mut [0]).unwrap(), 0);
    }
}

/// Runs a session that causes every kind of frame.
pub(crate) fn check_session(addr: SocketAddr) {
    const EPHEMERAL: i32 = 1;
    let mut client = Xid64Client::open(addr);
    client.send(&connect_request(false));
    assert_eq!(client.granted_version(), 11);
    client.call(-4, &RawRequest::auth("digest", Some(b"user:password")), 0);
    client.call(-2, &RawRequest::bare(OpCode::Ping), 0);
    let large: Vec<u8> = (0..=250).cycle().take(500_000).collect();
    client.call(1, &RawRequest::create("/large", &large, EPHEMERAL), 0);
    client.call(2, &RawRequest::create("/small", b"", EPHEMERAL), 0);
    client.call(1 << 40, &RawRequest::set_data("/large", Some(&vec![0; 2 << 20]), -1), -5);

    // Truncating these xids would give duplicates, and the xids of events, pings and auth packets.
    let xids = [(1 << 31) - 1, 1 << 31, (1 << 32) - 4, (1 << 32) - 2, (1 << 32) - 1, 1 << 32, 1 << 62];
    let (set, get) =
        (RawRequest::set_data("/small", None, -1), RawRequest::read(OpCode::GetData, "/large", false));
    client.send(&xids.map(|xid| [frame(xid, &set), frame(xid + (1 << 50), &get)].concat()).concat());
    for xid in xids {
        client.expect_reply(xid, 0);
        let body = client.expect_reply(xid + (1 << 50), 0);
        assert!(body[4..body.len() - 68] == large);
    }

    client.call(1 << 41, &RawRequest::path(OpCode::Sync, "/"), 0);
    client.call(1 << 42, &RawRequest::read(OpCode::Exists, "/small", true), 0);
    client.send(&frame(1 << 43, &set));
    assert!(client.expect_reply(-1, 0).ends_with(b"/small"));
    client.expect_reply(1 << 43, 0);
    client.call(i64::MAX, &RawRequest::bare(OpCode::CloseSession), 0);
    client.expect_close();
}
