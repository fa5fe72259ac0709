//! Idle connections cannot exhaust the admin port.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::{TIMEOUT, TestServer};

/// An HTTP request whose headers declare a body that is never sent.
const STALLED: &str = "PUT /api/v1/node HTTP/1.1\r\nHost: localhost\r\nAuthorization: digest a:b\r\n\
                       Content-Length: 10\r\n\r\n";

#[test]
fn stalled_request_body_triggers_idle_timeout() {
    let running = TestServer::start_with(|config| config.admin.idle_timeout = Duration::from_millis(500));
    running.send(STALLED).read_to_end(&mut Vec::new()).expect("the server closes the connection");
}

#[test]
fn admin_port_accepts_new_requests_despite_many_idle_connections() {
    for request in ["", "GET /commands/ru", STALLED] {
        let running = TestServer::start_with(|config| config.admin.idle_timeout = TIMEOUT * 10);
        let _idle: Vec<_> = (0..205).map(|_| running.send(request)).collect();
        assert_eq!(running.request("GET", "/commands/ruok", &[], &Value::Null).0, 200, "{request:?}");
    }
}

impl TestServer {
    /// Opens a connection to the admin port and sends `text`.
    pub(crate) fn send(&self, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.server().admin_address().unwrap()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        stream
    }
}

#[test]
fn traffic_names_the_identities_of_a_connected_client() {
    let running = TestServer::start(zabra_config::ConsoleMode::Full);
    let builder = zabra_client::Client::builder().auth("digest", "ann:secret");
    let client = running.runtime.block_on(builder.connect(&running.clients().to_string())).unwrap();
    running.runtime.block_on(async { client.exists("/").await }).unwrap();
    assert_eq!(
        running.get("traffic?server=all")["clients"][0]["identities"],
        serde_json::json!(["digest:ann"])
    );
}
