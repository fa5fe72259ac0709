//! A minimal HTTP/1.0 client for loopback servers. Using it instead of an HTTP library keeps this crate quick
//! to compile.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::Result;

/// A client for one port on 127.0.0.1.
pub(crate) struct Client {
    pub(crate) port: u16,
    /// The value of the `Authorization` header.
    pub(crate) authorization: Option<String>,
}

#[derive(PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Client {
    pub(crate) fn get(&self, path: &str) -> Result<Response> {
        self.request("GET", path)
    }

    /// Sends an HTTP request. For methods other than GET, the request body is an empty JSON object.
    pub(crate) fn request(&self, method: &str, path: &str) -> Result<Response> {
        Ok(self.exchange(method, path).map_err(|error| format!("{method} {path} failed: {error}"))?)
    }

    fn exchange(&self, method: &str, path: &str) -> Result<Response> {
        let body = if method == "GET" { "" } else { "{}" };
        let authorization = self.authorization.as_ref().map(|value| format!("Authorization: {value}\r\n"));
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: 127.0.0.1:{}\r\n{}Content-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            self.port,
            authorization.unwrap_or_default(),
            body.len()
        );
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        stream.write_all(request.as_bytes())?;
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").ok_or("the response has no header")?;
        let status = head.split(' ').nth(1).ok_or("the response has no status")?.parse()?;
        Ok(Response { status, body: body.to_owned() })
    }
}

impl Response {
    /// Returns the body as JSON, or `null` if the body is not JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}
