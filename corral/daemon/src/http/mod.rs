//! The HTTP and HTTPS server, the API's listener, and the routes for downloads and the web console.

pub(crate) mod download;
pub(crate) mod host_port;
pub(crate) mod listen;
pub(crate) mod novnc;
pub(crate) mod restore_gate;
pub(crate) mod server;
pub mod web_console;
